// A pool on disk, and the records of its flows with another pool.

import ArgumentParser
import Foundation
import Glibc
import Identity
import Primitives
import SidecarProtocol
import Testing
import Workloads

@testable import HostClient
@testable import HostSupport
@testable import MeshCommand

extension FakeMesh {
    /// Creates a domain that is the pool `eu`, with a signed policy that links it to the pool `hq`.
    static func linkedPool() throws -> FakeMesh {
        let mesh = FakeMesh()
        let own: TrustBundle = try mesh.makeRoot("eu.example.org")
        let other: TrustBundle = try mesh.makeRoot("hq.example.org")
        for directory in ["state", "state/trust"] { mkdir("\(mesh.directory)/\(directory)", 0o700) }
        try Data(own.encoded).write(to: URL(fileURLWithPath: mesh.paths.trustBundleFile))
        try FileManager.default.copyItem(
            atPath: mesh.directory + "/eu.example.org/root.key", toPath: mesh.paths.rootKeyFile)
        _ = try mesh.answer("trust", "policy-key")
        var draft = try PolicyDraft(following: mesh.paths)
        draft.document.poolName = PoolName(parsing: "eu")
        let id: PoolLinkID = try #require(PoolLinkID([UInt8](repeating: 1, count: 16)))
        let pool: PoolName = try #require(PoolName(parsing: "hq"))
        let anchor = PoolAnchor(
            bundle: other, ownBundle: own, key: [UInt8](repeating: 2, count: 32), seeds: [])
        draft.document.links = [
            PoolLink(id: id, pool: pool, anchor: anchor, policyEpoch: 1, allowsPrivateAddresses: false)
        ]
        try mesh.write(
            bytes: try draft.signed().encoded,
            to: String(mesh.paths.policyFile.dropFirst(mesh.directory.count + 1)))
        return mesh
    }

    private func makeRoot(_ domain: String) throws -> TrustBundle {
        let root: String = "\(directory)/\(domain)"
        let command = try #require(Mesh.parseAsRoot(["trust", "init", domain, "--root", root]) as? TrustInit)
        _ = try command.makeOutput()
        return try RootKeyDirectory(path: root).readTrustBundle()
    }

    /// Returns the error of a command that is expected to fail, as text.
    func failure(_ arguments: String...) -> String {
        do { return "no error: \(try answer(arguments).text)" } catch { return "\(error)" }
    }
}

extension RecordFixture {
    /// Returns the record's line as a sidecar of the pool `eu` writes it if `end` is in the pool `hq`. The SPIFFE ID stays that of
    /// the local namesake, so only the member `pool` tells the two apart.
    func line(withForeign end: String) -> String {
        let start: String = #""\#(end)":{"identity":"\#(end == "src" ? source : destination)""#
        return body.replacing(start, with: start + #","pool":"hq""#) + #","own_pool":"eu"}"# + "\n"
    }
}
