// The key that signs a domain's policies, if this host has one.

import Glibc
import HostClient
import HostSupport
import Identity
import Primitives
import Workloads

struct PolicyKey {
    let key: SigningKeyPair
    /// The key's certificate, signed by a root of the domain.
    let certificate: Certificate
    let bundle: TrustBundle

    /// Loads this host's policy key, and verifies its certificate against the domain's trust bundle.
    static func loadInstalled(_ paths: MeshPaths) throws(CommandError) -> PolicyKey {
        guard let files = try StoredTrustState(paths) else {
            throw CommandError(
                "there is no trust domain in \(paths.trustDirectory) yet", fix: "the first launch creates one"
            )
        }
        let revoked = StoredPolicyReader.revokedKeyIDs(paths)
        var problem: String?
        for directory in paths.keyDirectories {
            do throws(CommandError) { return try PolicyKey(directory, files, revoked) } catch {
                problem = problem ?? error.what
            }
        }
        // If this host has the root key, certify an existing policy key again automatically.
        if files.hasRootKey, FileStatus(paths.policyCertificateFile) != nil,
            (try? TrustPolicyKey.renewPolicyKeyCertificate(files, paths)) != nil
        {
            return try PolicyKey(paths.policyKeyDirectory, files, revoked)
        }
        let subcommand = "mesh trust policy-key"
        throw CommandError(
            problem ?? "this host has no policy key",
            fix: files.hasRootKey
                ? "create one with \(subcommand)"
                : OperatorRoleDiagnostics.adviceForMissingSigningKey(paths, keyCommand: subcommand)
        )
    }

    /// Creates a policy key if this host has a root key but no usable policy key, which is normal in a domain of one host.
    static func createIfMissingAndRootIsLocal(_ paths: MeshPaths) throws {
        guard (try? loadInstalled(paths)) == nil, let files = try StoredTrustState(paths), files.hasRootKey
        else { return }
        try TrustPolicyKey.renewPolicyKeyCertificate(files, paths)
    }

    private init(_ directory: String, _ files: StoredTrustState, _ revoked: Set<[UInt8]>) throws(CommandError)
    {
        let keyFile = directory + "/policy.key"
        let certificateFile = directory + "/policy.cert"
        guard FileStatus(keyFile) != nil else {
            throw CommandError("this host has no policy key (\(keyFile))", fix: "")
        }
        key = SigningKeyPair(seed: try KeyFiles.readKey(keyFile))
        guard FileStatus(certificateFile) != nil else {
            throw CommandError(
                "the policy key of this host isn't certified yet: have its request signed, and install "
                    + "the result with --install", fix: "")
        }
        let bytes = try FileContent.read(certificateFile, atMost: Limits.certificateBytesMaximum + 1)
        do { certificate = try Certificate(canonical: bytes) } catch {
            throw CommandError("\(certificateFile) isn't a certificate: \(error)", fix: "")
        }
        if let objection = PolicyKey.validationError(certificate, key.publicKey, files.bundle, revoked) {
            throw CommandError("cannot use \(certificateFile): \(objection)", fix: "")
        }
        bundle = files.bundle
    }

    /// Returns this host's policy key pair, creating it if it is missing or was revoked.
    static func loadOrCreateKeyPair(_ paths: MeshPaths) throws(CommandError) -> SigningKeyPair {
        try KeyFiles.loadOrCreateSigningKey(at: paths.policyKeyFile, paths)
    }

    /// Returns why `certificate` isn't a valid policy key certificate for `key` in this domain, or nil if it is valid.
    static func validationError(
        _ certificate: Certificate, _ key: SigningPublicKey, _ bundle: TrustBundle,
        _ revoked: Set<[UInt8]> = []
    ) -> String? {
        if certificate.kind != .policy { return "it is not a policy key certificate" }
        if certificate.signingKey != key { return "it is for a different key" }
        if certificate.trustDomain != bundle.trustDomain {
            return "it is for the trust domain \(certificate.trustDomain), not \(bundle.trustDomain)"
        }
        guard bundle.signingRoot(of: certificate) != nil else {
            return "no root of the trust bundle signed it"
        }
        if certificate.revocableKeyIDs.contains(where: { revoked.contains($0) }) {
            return "the policy revokes it"
        }
        let now = KeyFiles.nowInWholeSeconds()
        if now >= certificate.notAfter { return "it has expired" }
        return now < certificate.notBefore ? "it isn't valid yet: check the clock" : nil
    }
}
