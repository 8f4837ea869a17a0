import ArgumentParser
import HostClient
import HostSupport
import Identity
import Primitives

struct TrustSign: Command {
    static let configuration = CommandConfiguration(
        commandName: "sign", abstract: "Sign a host's request with the domain's root.",
        discussion: """
            Run this command on the machine that has the root's directory, after verifying the key that the \
            host printed. It also signs policy key requests (mesh trust policy-key).

            Exit codes: 0 signed; 1 invalid request, or the root cannot be used.
            """)

    @Argument(help: "The request file.") var request: String
    @Option(name: .customLong("root"), help: "The root's directory.") var directory: String
    @Option(help: "How long the certificate is valid, in days.") var days: UInt64 = 90
    @Option(
        name: .customLong("name"),
        help: """
            Workloads that the host may issue certificates for: NAMESPACE/NAME, with * as a wildcard. May be \
            repeated.
            """)
    var names: [String] = ["*/*"]
    @Flag(help: "Sign an operator key, which may deploy the workloads given by --name.")
    var `operator` = false
    @Option(help: "The file to write.") var out = "mesh-trust.grant"
    @Flag(help: "Print the output as JSON.") var json = false

    func validate() throws {
        guard (1...3_650).contains(days) else { throw ValidationError("--days must be 1 to 3650") }
    }

    func makeOutput() throws -> CommandOutput {
        let root = RootKeyDirectory(path: directory)
        let bundle = try root.readTrustBundle()
        let key = SigningKeyPair(seed: try KeyFiles.readKey(root.signingKeyFile))
        guard bundle.roster.isRootActive(key.publicKey.keyID) else {
            throw CommandError(
                "\(root.signingKeyFile) isn't a root key in use by the trust bundle \(root.bundleFile)",
                fix: "restore the directory")
        }
        let bytes = try FileContent.read(request, atMost: Limits.certificateBytesMaximum + 1)
        if let spec = try? PolicyOrOperatorKeyRequest(canonical: bytes) {
            return try signKeyRequest(spec, bundle, key)
        }
        let spec: IssuerCertificateRequest
        do { spec = try IssuerCertificateRequest(canonical: bytes) } catch {
            throw CommandError(
                "\(request) isn't a trust request: \(error)", fix: "create it with mesh trust request")
        }
        let now = KeyFiles.nowInWholeSeconds()
        var contents = CertificateContents(
            kind: .issuer, trustDomain: bundle.trustDomain, subject: .host(spec.host),
            signingKey: spec.issuerKey, notBefore: now - Limits.certificateBackdating,
            notAfter: now + .seconds(days * 86_400), serial: try KeyFiles.randomSerial())
        for name in names {
            contents.names.append(
                try IdentityPattern(parsing: name, namespace: "default", trustDomain: bundle.trustDomain))
        }
        guard
            let discoveryKey = DiscoveryKey(
                try KeyFiles.readKey(root.discoveryKeyFile).withUnsafeBytes { Array($0) })
        else { throw CommandError("\(root.discoveryKeyFile) isn't a key", fix: "restore the directory") }
        let grant = IssuerCertificateGrant(
            bundle: bundle, discoveryKey: discoveryKey, issuer: try contents.signed(by: key))
        try KeyFiles.create(out, grant.encoded())
        if json {
            let facts: JSON = .object([
                "grant": .text(out), "host": .text(spec.host), "key_id": .text(spec.issuerKey.keyID.hex),
                "names": .list(contents.names.map { .text($0.description) }),
            ])
            return CommandOutput(text: "\(facts)\n")
        }
        let patterns = contents.names.map(\.description).joined(separator: ", ")
        return CommandOutput(
            text: """
                Wrote \(out), which lets host \(spec.host) (key \(spec.issuerKey.keyID.hex)) \
                issue certificates for \(patterns) for \(days) days
                On that host: mesh trust install \(out)

                """)
    }

    private func signKeyRequest(
        _ spec: PolicyOrOperatorKeyRequest, _ bundle: TrustBundle, _ root: SigningKeyPair
    ) throws -> CommandOutput {
        guard spec.domain == bundle.id else {
            throw CommandError(
                "\(request) is for the domain \(spec.domain), but this root belongs to \(bundle.id)",
                fix: "specify that domain's directory with --root")
        }
        let patterns = try names.map {
            try IdentityPattern(parsing: $0, namespace: "default", trustDomain: bundle.trustDomain)
        }
        let certificate = try KeyFiles.issueCertificate(
            kind: `operator` ? .placement : .policy, key: spec.key, bundle: bundle, signedBy: root,
            workloads: patterns,
            host: spec.host?.keyID, days: days)
        try KeyFiles.create(out, certificate.encoded)
        let keyID = spec.key.keyID.hex
        return CommandOutput(
            text: json
                ? "\(JSON.object(["grant": .text(out), "key_id": .text(keyID)]))\n"
                : """
                Wrote \(out), which lets the key \(keyID) sign \(`operator` ? "deployments" : "policies") \
                of \(bundle.trustDomain) for \(days) days
                On its host: mesh trust \(`operator` ? "operator" : "policy")-key --install \(out)

                """)
    }
}
