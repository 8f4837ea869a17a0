import ArgumentParser
import Glibc
import HostClient
import HostSupport
import Identity
import Primitives
import Workloads

struct TrustPolicyKey: Command {
    static let configuration = CommandConfiguration(
        commandName: "policy-key",
        abstract: "Create this host's policy signing key, and certify it with a root.",
        discussion: """
            In a local domain, whose root key is on this host, or with --root, the key is certified \
            immediately. Otherwise, this command writes a request for the root's holder to sign with mesh \
            trust sign. Install the result with --install. The private key never leaves this host. Repeating \
            the command reuses the key.

            Exit codes: 0 success; 1 failed.
            """)

    @Option(name: .customLong("root"), help: "The root's directory, if available on this host.")
    var directory: String?
    @Option(help: "Install the certificate that the root's holder signed.") var install: String?
    @Option(help: "Certificate lifetime in days, if the key is certified immediately.")
    var days: UInt64 = 365
    @Option(help: "The request file to write.") var out = "mesh-policy-key.request"
    @OptionGroup var options: ReportOptions

    func validate() throws {
        guard (1...3_650).contains(days) else { throw ValidationError("--days must be 1 to 3650") }
        guard directory == nil || install == nil else {
            throw ValidationError("--root can't be combined with --install")
        }
    }

    func makeOutput() throws -> CommandOutput {
        let paths = options.directories.paths
        guard let files = try StoredTrustState(paths) else {
            throw CommandError(
                "there is no trust domain in \(paths.trustDirectory) yet",
                fix: "launch a workload to create a local domain, or join a domain with mesh trust install")
        }
        if let install { return try installCertificate(install, files.bundle, paths) }
        let key = try PolicyKey.loadOrCreateKeyPair(paths)
        guard let root = try rootKey(files, paths) else {
            return try writeSigningRequest(key, files.bundle, paths)
        }
        let certificate = try KeyFiles.issueCertificate(
            kind: .policy, key: key.publicKey, bundle: files.bundle, signedBy: root,
            host: files.issuer?.signingKey.keyID, days: days
        )
        return try savePolicyKeyCertificate(certificate, files.bundle, paths)
    }

    /// Signs a certificate for this host's policy key, valid for 365 days, with the root key on this host. A new policy key is
    /// created if the old one is missing or was revoked.
    static func renewPolicyKeyCertificate(_ files: StoredTrustState, _ paths: MeshPaths) throws {
        let root = SigningKeyPair(seed: try KeyFiles.readKey(paths.rootKeyFile))
        let certificate = try KeyFiles.issueCertificate(
            kind: .policy, key: try PolicyKey.loadOrCreateKeyPair(paths).publicKey, bundle: files.bundle,
            signedBy: root,
            host: files.issuer?.signingKey.keyID, days: 365)
        try KeyFiles.writeAtomically(paths.policyCertificateFile, certificate.encoded)
    }

    /// Returns the domain's root signing key from the `--root` directory, or else from this host. Returns nil if `--root` isn't
    /// given and this host has no root key.
    private func rootKey(_ files: StoredTrustState, _ paths: MeshPaths) throws(CommandError)
        -> SigningKeyPair?
    {
        let path: String
        if let directory {
            path = RootKeyDirectory(path: directory).signingKeyFile
        } else if files.hasRootKey {
            path = paths.rootKeyFile
        } else {
            return nil
        }
        let key = SigningKeyPair(seed: try KeyFiles.readKey(path))
        guard files.bundle.roster.isRootActive(key.publicKey.keyID) else {
            throw CommandError(
                "\(path) isn't a root of \(files.bundle.trustDomain)",
                fix: "specify that domain's root directory")
        }
        return key
    }

    private func writeSigningRequest(_ key: SigningKeyPair, _ bundle: TrustBundle, _ paths: MeshPaths) throws
        -> CommandOutput
    {
        try KeyFiles.create(out, KeyFiles.certificateRequest(.policy, key, bundle, paths))
        let keyID = key.publicKey.keyID.hex
        return CommandOutput(
            text: options.json
                ? "\(JSON.object(["request": .text(out), "key_id": .text(keyID)]))\n"
                : """
                Wrote \(out), a signing request for the policy key \(keyID) of \(bundle.trustDomain)
                Next, the owner of the root key checks this key ID, and runs: mesh trust sign \(out) --root DIR
                Then, here: mesh trust policy-key --install mesh-trust.grant

                """)
    }

    private func installCertificate(_ file: String, _ bundle: TrustBundle, _ paths: MeshPaths) throws
        -> CommandOutput
    {
        guard FileStatus(paths.policyKeyFile) != nil else {
            throw CommandError("this host has no policy key", fix: "run mesh trust policy-key first")
        }
        let key = SigningKeyPair(seed: try KeyFiles.readKey(paths.policyKeyFile))
        let bytes = try FileContent.read(file, atMost: Limits.certificateBytesMaximum + 1)
        let certificate: Certificate
        do { certificate = try Certificate(canonical: bytes) } catch {
            throw CommandError("\(file) isn't a certificate: \(error)", fix: "create it with mesh trust sign")
        }
        let revoked = StoredPolicyReader.revokedKeyIDs(paths)
        if let objection = PolicyKey.validationError(certificate, key.publicKey, bundle, revoked) {
            throw CommandError("cannot install \(file): \(objection)", fix: "create and sign a new request")
        }
        return try savePolicyKeyCertificate(certificate, bundle, paths)
    }

    private func savePolicyKeyCertificate(
        _ certificate: Certificate, _ bundle: TrustBundle, _ paths: MeshPaths
    ) throws(CommandError) -> CommandOutput {
        try KeyFiles.writeAtomically(paths.policyCertificateFile, certificate.encoded)
        let keyID = certificate.signingKey.keyID.hex
        let end = WallTime.rfc3339(seconds: Int(certificate.notAfter.seconds))
        let facts: JSON = .object([
            "key_id": .text(keyID), "public_key": .text(certificate.signingKey.bytes.hex),
            "not_after": .text(end), "trust_domain": .text(bundle.trustDomain),
        ])
        return CommandOutput(
            text: options.json
                ? "\(facts)\n"
                : """
                Installed the certificate: this host can now sign the access policies of \(bundle.trustDomain) with its key \(keyID), until \(end)
                Test a policy with mesh policy test FILE, and apply it with mesh policy apply FILE.

                """)
    }
}
