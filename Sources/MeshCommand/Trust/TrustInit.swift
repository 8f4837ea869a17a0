import ArgumentParser
import HostClient
import HostSupport
import Identity
import Primitives

struct TrustInit: Command {
    static let configuration = CommandConfiguration(
        commandName: "init", abstract: "Create a trust domain, with its root in a separate directory.",
        discussion: """
            The directory contains the root's private key: keep it offline. Hosts join using mesh trust \
            request, sign and install.

            Exit codes: 0 created; 1 the directory already contains a root, or is not writable.
            """)

    @Argument(help: "The domain's name, such as mesh.example.org.") var domain: String
    @Option(name: .customLong("root"), help: "The directory to create.") var directory: String
    @Option(help: "How long the root is valid, in days.") var days: UInt64 = 3650
    @Flag(help: "Print the output as JSON.") var json = false

    func validate() throws {
        guard TrustDomain.isValidName(domain) else {
            throw ValidationError(
                "\(domain) is not a valid domain name; use labels of a-z, 0-9 and -, separated by dots")
        }
        guard (1...36_500).contains(days) else { throw ValidationError("--days must be 1 to 36500") }
    }

    func makeOutput() throws -> CommandOutput {
        let root = RootKeyDirectory(path: directory)
        try KeyFiles.makeDirectory(directory)
        let secret = try KeyFiles.randomKey()
        let key = SigningKeyPair(seed: secret)
        let now = KeyFiles.nowInWholeSeconds()
        let contents = CertificateContents(
            kind: .root, trustDomain: domain, subject: nil, signingKey: key.publicKey,
            notBefore: now - Limits.certificateBackdating, notAfter: now + .seconds(days * 86_400),
            serial: try KeyFiles.randomSerial())
        let bundle = try TrustBundle(firstOf: domain, roots: [try contents.signed(by: key)])
        try KeyFiles.create(root.rootKeyFile, secret.withUnsafeBytes { Array($0) })
        try KeyFiles.create(root.discoveryKeyFile, try KeyFiles.randomKey().withUnsafeBytes { Array($0) })
        try KeyFiles.create(root.bundleFile, bundle.encoded)
        return CommandOutput(
            text: json
                ? "\(JSON.object(["trust_domain": .text(domain), "id": .text(bundle.id.description)]))\n"
                : """
                \(domain) created, with the id \(bundle.id)
                The root key is \(root.rootKeyFile): keep this directory offline.
                To add a host, run mesh trust request there, mesh trust sign here, then mesh trust install \
                there.

                """)
    }
}
