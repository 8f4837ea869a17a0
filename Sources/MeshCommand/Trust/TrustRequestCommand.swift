import ArgumentParser
import Glibc
import HostClient
import HostSupport
import Identity
import Primitives
import Workloads

struct TrustRequestCommand: Command {
    static let configuration = CommandConfiguration(
        commandName: "request", abstract: "Ask for this host's issuer certificate in a trust domain.",
        discussion: """
            Makes the issuer's key, which stays here, and writes the request that the root's holder signs. Asked \
            again, it repeats the request with the same key; so does a host that is in a domain already.

            Exit codes: 0 written; 1 failed.
            """)

    @OptionGroup var options: ReportOptions
    @Option(help: "This host's name in the domain: one label.") var host: String?
    @Option(help: "The file to write.") var out = "mesh-trust.request"

    func answer() throws -> CommandOutput {
        let paths = options.directories.paths
        let name = host ?? TrustRequestCommand.hostName()
        guard WorkloadName.isLabel(name) else {
            throw CommandError("\(name) isn't one label of a-z, 0-9 and -", fix: "name the host by --host")
        }
        try KeyFiles.makeDirectory(paths.state)
        if FileStatus(paths.requestedKeyFile) == nil {
            let key = try TrustRequestCommand.ownKey(paths) ?? KeyFiles.random()
            try KeyFiles.create(paths.requestedKeyFile, key.withUnsafeBytes { Array($0) })
        }
        let key = SigningKeyPair(seed: try KeyFiles.key(paths.requestedKeyFile))
        let request = TrustRequest(host: name, issuerKey: key.publicKey)
        try KeyFiles.create(out, request.signed(by: key))
        let keyID = key.publicKey.keyID.hex
        if options.json {
            let facts: JSON = .object(["request": .text(out), "host": .text(name), "key_id": .text(keyID)])
            return CommandOutput(text: "\(facts)\n")
        }
        return CommandOutput(
            text: """
                \(out) asks for host \(name), with the key \(keyID)
                The root's holder compares that key and runs: mesh trust sign \(out) --root DIR

                """)
    }

    /// This host's issuer key, by which the root's host recognizes it and keeps renewing it. A removed host needs a new key.
    private static func ownKey(_ paths: MeshPaths) throws(CommandError) -> SecretBytes? {
        guard let files = try TrustFiles(paths), !files.hasRootKey, let issuer = files.issuer,
            FileStatus(paths.issuerKeyFile) != nil,
            !HeldPolicy.revokedKeyIDs(paths).contains(issuer.signingKey.keyID)
        else { return nil }
        return try KeyFiles.key(paths.issuerKeyFile)
    }

    private static func hostName() -> String {
        ownHostName().lowercased().split(separator: ".").first.map(String.init) ?? ""
    }
}
