import ArgumentParser
import Glibc
import HostClient
import HostSupport
import Identity
import Primitives
import Workloads

struct TrustRequestCommand: Command {
    static let configuration = CommandConfiguration(
        commandName: "request", abstract: "Request an issuer certificate for this host.",
        discussion: """
            Creates the issuer key, which stays on this host, and writes a request for the root's holder to \
            sign. The existing key is reused if you repeat the command, or if the host is already in a \
            domain.

            Exit codes: 0 written; 1 failed.
            """)

    @OptionGroup var options: ReportOptions
    @Option(help: "This host's name in the domain, as a single DNS label.") var host: String?
    @Option(help: "The file to write.") var out = "mesh-trust.request"

    func makeOutput() throws -> CommandOutput {
        let paths = options.directories.paths
        let name = host ?? TrustRequestCommand.defaultHostName()
        guard WorkloadName.isDNSLabel(name) else {
            throw CommandError(
                "\(name) is not a single label of a-z, 0-9 and -", fix: "specify a host name with --host")
        }
        try KeyFiles.makeDirectory(paths.state)
        if FileStatus(paths.requestedKeyFile) == nil {
            let key = try TrustRequestCommand.reusableIssuerKey(paths) ?? KeyFiles.randomKey()
            try KeyFiles.create(paths.requestedKeyFile, key.withUnsafeBytes { Array($0) })
        }
        let key = SigningKeyPair(seed: try KeyFiles.readKey(paths.requestedKeyFile))
        let request = IssuerCertificateRequest(host: name, issuerKey: key.publicKey)
        try KeyFiles.create(out, request.signed(by: key))
        let keyID = key.publicKey.keyID.hex
        if options.json {
            let facts: JSON = .object(["request": .text(out), "host": .text(name), "key_id": .text(keyID)])
            return CommandOutput(text: "\(facts)\n")
        }
        return CommandOutput(
            text: """
                Wrote \(out), a signing request for host \(name) with the key \(keyID)
                Next, the owner of the root key checks this key ID, and runs: mesh trust sign \(out) --root DIR

                """)
    }

    /// Returns this host's existing issuer key, or nil if a new key is needed, as for a removed host. Reusing the key lets the
    /// host with the root recognize this host and keep renewing its certificate.
    private static func reusableIssuerKey(_ paths: MeshPaths) throws(CommandError) -> SecretBytes? {
        guard let files = try StoredTrustState(paths), !files.hasRootKey, let issuer = files.issuer,
            FileStatus(paths.issuerKeyFile) != nil,
            !StoredPolicyReader.revokedKeyIDs(paths).contains(issuer.signingKey.keyID)
        else { return nil }
        return try KeyFiles.readKey(paths.issuerKeyFile)
    }

    private static func defaultHostName() -> String {
        ownHostName().lowercased().split(separator: ".").first.map(String.init) ?? ""
    }
}
