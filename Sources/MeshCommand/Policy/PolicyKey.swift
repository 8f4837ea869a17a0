// The key that signs a domain's policies, where an operator keeps one on this host.

import Glibc
import HostClient
import HostSupport
import Identity
import Primitives
import Workloads

struct PolicyKey {
    let key: SigningKeyPair
    /// By a root of the domain.
    let certificate: Certificate
    let bundle: TrustBundle

    /// The key of this host, its certificate checked against the domain's bundle.
    static func installed(_ paths: MeshPaths) throws(Complaint) -> PolicyKey {
        guard let files = try TrustFiles(paths) else {
            throw Complaint(
                "there is no trust domain in \(paths.trustFolder) yet", fix: "the first launch makes one")
        }
        let revoked = HeldPolicy.revokedKeyIDs(paths)
        var problem: String?
        for folder in paths.keyFolders {
            do throws(Complaint) { return try PolicyKey(folder, files, revoked) } catch {
                problem = problem ?? error.what
            }
        }
        // A key that an operator has made here once is certified anew where the root is.
        if files.hasRootKey, FileStatus(paths.policyCertificateFile) != nil,
            (try? TrustPolicyKey.certifyAnew(files, paths)) != nil
        {
            return try PolicyKey(paths.policyKeyFolder, files, revoked)
        }
        let verb = "mesh trust policy-key"
        throw Complaint(
            problem ?? "this host has no policy key",
            fix: files.hasRootKey ? "make one by \(verb)" : OperatingHosts.advice(paths, or: verb))
    }

    private init(_ folder: String, _ files: TrustFiles, _ revoked: Set<[UInt8]>) throws(Complaint) {
        let (keyFile, certificateFile) = (folder + "/policy.key", folder + "/policy.cert")
        guard FileStatus(keyFile) != nil else {
            throw Complaint("this host has no policy key (\(keyFile))", fix: "")
        }
        key = SigningKeyPair(seed: try KeyFiles.key(keyFile))
        guard FileStatus(certificateFile) != nil else {
            throw Complaint(
                "the policy key of this host isn't certified yet: have its request signed, and install the result by"
                    + " --install", fix: "")
        }
        let bytes = try FileContent.read(certificateFile, atMost: Limits.certificateBytesMaximum + 1)
        do { certificate = try Certificate(canonical: bytes) } catch {
            throw Complaint("\(certificateFile) isn't a certificate: \(error)", fix: "")
        }
        if let objection = PolicyKey.objection(certificate, key.publicKey, files.bundle, revoked) {
            throw Complaint("\(certificateFile) can't be used: \(objection)", fix: "")
        }
        bundle = files.bundle
    }

    /// This host's, made where it is missing or was revoked.
    static func pair(_ paths: MeshPaths) throws(Complaint) -> SigningKeyPair {
        try KeyFiles.makeFolder(paths.policyKeyFolder)
        if FileStatus(paths.policyKeyFile) != nil {
            let pair = SigningKeyPair(seed: try KeyFiles.key(paths.policyKeyFile))
            if !HeldPolicy.revokedKeyIDs(paths).contains(pair.publicKey.keyID) { return pair }
        }
        try KeyFiles.replace(paths.policyKeyFile, try KeyFiles.random().withUnsafeBytes { Array($0) })
        return SigningKeyPair(seed: try KeyFiles.key(paths.policyKeyFile))
    }

    /// Why the certificate doesn't make this key one of the domain's policy keys; nil where it does.
    static func objection(
        _ certificate: Certificate, _ key: SigningPublicKey, _ bundle: TrustBundle,
        _ revoked: Set<[UInt8]> = []
    ) -> String? {
        if certificate.kind != .policy { return "it is no policy key's certificate" }
        if certificate.signingKey != key { return "it is another key's" }
        if certificate.trustDomain != bundle.trustDomain {
            return "it is of the trust domain \(certificate.trustDomain), not of \(bundle.trustDomain)"
        }
        guard bundle.root(of: certificate) != nil else {
            return "no root of the trust bundle signed it"
        }
        if certificate.revocableKeyIDs.contains(where: { revoked.contains($0) }) {
            return "the policy revokes it"
        }
        let now = KeyFiles.now()
        if now >= certificate.notAfter { return "it has ended" }
        return now < certificate.notBefore ? "it isn't valid yet: check the clock" : nil
    }
}
