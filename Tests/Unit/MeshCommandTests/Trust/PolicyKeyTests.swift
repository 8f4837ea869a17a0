import ArgumentParser
import Foundation
import Glibc
import Identity
import Primitives
import Testing
import Workloads

@testable import HostClient
@testable import HostSupport
@testable import MeshCommand

@Suite struct PolicyKeyTests {
    /// A domain on a disk, with or without its root's key.
    private func domain(_ mesh: FakeMesh, rootHere: Bool) throws -> (bundle: TrustBundle, root: String) {
        let root = mesh.directory + "/root"
        // `trust init` works in the root's directory, and uses none of mesh's own.
        let make = try #require(
            Mesh.parseAsRoot(["trust", "init", "example.org", "--root", root]) as? TrustInit)
        _ = try make.makeOutput()
        let bundle = try RootKeyDirectory(path: root).readTrustBundle()
        for directory in ["state", "state/trust"] { mkdir("\(mesh.directory)/\(directory)", 0o700) }
        try Data(bundle.encoded).write(to: URL(fileURLWithPath: mesh.paths.trustBundleFile))
        if rootHere {
            try FileManager.default.copyItem(atPath: root + "/root.key", toPath: mesh.paths.rootKeyFile)
        }
        return (bundle, root)
    }

    private func keyID(_ answer: CommandOutput) -> String? {
        JSON(parsing: Array(answer.text.utf8))?["key_id"].text
    }

    @Test("callers that need the first operator's key at the same time all get the same key")
    func concurrentFirstUse() async throws {
        for _ in 0..<5 {
            let mesh = FakeMesh()
            _ = try domain(mesh, rootHere: true)
            let paths = mesh.paths
            async let first = OperatorKey.loadOrCreate(paths)?.certificate.signingKey
            async let second = OperatorKey.loadOrCreate(paths)?.certificate.signingKey
            let keys = try await [first, second]
            let stored = try OperatorKey.loadOrCreateKeyPair(mesh.paths).publicKey
            #expect(keys == [stored, stored])
        }
    }

    @Test("a local domain certifies its own policy key at once, and the same one again")
    func local() throws {
        let mesh = FakeMesh()
        let (bundle, _) = try domain(mesh, rootHere: true)
        let first = try mesh.answer("trust", "policy-key", "--json")
        let key = try PolicyKey.loadInstalled(mesh.paths)
        #expect(keyID(first) == key.key.publicKey.keyID.hex && key.bundle.id == bundle.id)
        #expect(key.certificate.kind == .policy)
        for path in [mesh.paths.policyKeyFile, mesh.paths.policyCertificateFile] {
            #expect(FileStatus(path)?.permissions == 0o600)
        }
        #expect(FileStatus(mesh.paths.policyDirectory)?.permissions == 0o700)
        #expect(try keyID(mesh.answer("trust", "policy-key", "--days", "2", "--json")) == keyID(first))
    }

    @Test("an offline root certifies by request, and nobody else's certificate is taken")
    func offline() throws {
        let mesh = FakeMesh()
        let (_, root) = try domain(mesh, rootHere: false)
        let request = mesh.directory + "/request"
        let grant = mesh.directory + "/grant"
        let asked = try mesh.answer("trust", "policy-key", "--out", request, "--json")
        let early = #expect(throws: CommandError.self) { try PolicyKey.loadInstalled(mesh.paths) }
        #expect(early?.what.contains("isn't certified yet") == true)
        var sign = try #require(
            Mesh.parseAsRoot(["trust", "sign", request, "--root", root, "--out", grant, "--json"])
                as? TrustSign)
        #expect(try keyID(sign.makeOutput()) == keyID(asked))
        _ = try mesh.answer("trust", "policy-key", "--install", grant)
        #expect(try PolicyKey.loadInstalled(mesh.paths).key.publicKey.keyID.hex == keyID(asked))

        let other = FakeMesh()
        let (_, otherRoot) = try domain(other, rootHere: false)
        _ = try other.answer("trust", "policy-key", "--out", other.directory + "/request")
        let wrongKey = #expect(throws: CommandError.self) {
            try other.answer("trust", "policy-key", "--install", grant)
        }
        #expect(wrongKey?.what.contains("it is for a different key") == true)
        // The name is the same, the domain isn't.
        sign.directory = otherRoot
        sign.out = mesh.directory + "/other"
        let wrongRoot = #expect(throws: CommandError.self) { try sign.makeOutput() }
        #expect(wrongRoot?.what.contains("is for the domain") == true)
    }

    @Test("a root at hand certifies at once; another domain's doesn't")
    func atHand() throws {
        let mesh = FakeMesh()
        let (_, root) = try domain(mesh, rootHere: false)
        _ = try mesh.answer("trust", "policy-key", "--root", root)
        _ = try PolicyKey.loadInstalled(mesh.paths)
        let other = FakeMesh()
        let (_, otherRoot) = try domain(other, rootHere: false)
        #expect(throws: CommandError.self) { try mesh.answer("trust", "policy-key", "--root", otherRoot) }
    }

    @Test("a missing domain, a missing key and a key that others can read are errors")
    func refused() throws {
        let mesh = FakeMesh()
        #expect(throws: CommandError.self) { try mesh.answer("trust", "policy-key") }
        _ = try domain(mesh, rootHere: true)
        #expect(throws: CommandError.self) { try PolicyKey.loadInstalled(mesh.paths) }
        _ = try mesh.answer("trust", "policy-key")
        chmod(mesh.paths.policyKeyFile, 0o644)
        let open = #expect(throws: CommandError.self) { try PolicyKey.loadInstalled(mesh.paths) }
        #expect(open?.what.contains("can be read by others") == true)
    }
}
