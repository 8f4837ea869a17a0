// The operator key, which signs the deployment orders for other hosts. Only some hosts have one.

import Glibc
import HostSupport
import Identity
import Orders
import Primitives
import SystemIO
import Workloads

package struct OperatorKey {
    package let key: SigningKeyPair
    package let certificate: Certificate
    let bundle: TrustBundle

    /// Returns this host's operator key, or nil if it has no valid one. A host that has the root key creates one automatically,
    /// valid for all workloads.
    package static func loadOrCreate(_ paths: MeshPaths) throws -> OperatorKey? {
        guard let files = try StoredTrustState(paths) else { return nil }
        let revoked = StoredPolicyReader.revokedKeyIDs(paths)
        for directory in paths.keyDirectories where FileStatus(directory + "/placement.cert") != nil {
            let bytes = try FileContent.read(
                directory + "/placement.cert", atMost: Limits.certificateBytesMaximum + 1)
            let key = SigningKeyPair(seed: try KeyFiles.readKey(directory + "/placement.key"))
            if let certificate = try? Certificate(canonical: bytes),
                invalidityReason(certificate, key.publicKey, files.bundle, revoked) == nil
            {
                return OperatorKey(key: key, certificate: certificate, bundle: files.bundle)
            }
        }
        guard files.hasRootKey else { return nil }
        let root = SigningKeyPair(seed: try KeyFiles.readKey(paths.rootKeyFile))
        return try create(paths, files.bundle, by: root, for: [.everything], days: 365)
    }

    package static func create(
        _ paths: MeshPaths, _ bundle: TrustBundle, by root: SigningKeyPair, for names: [IdentityPattern],
        days: UInt64
    ) throws -> OperatorKey {
        let key = try loadOrCreateKeyPair(paths)
        let certificate = try KeyFiles.issueCertificate(
            kind: .placement, key: key.publicKey, bundle: bundle, signedBy: root, workloads: names,
            host: try StoredTrustState(paths)?.issuer?.signingKey.keyID, days: days)
        try KeyFiles.writeAtomically(paths.placementCertificateFile, certificate.encoded)
        return OperatorKey(key: key, certificate: certificate, bundle: bundle)
    }

    /// Returns this host's operator key pair, creating it if it is missing or was revoked.
    package static func loadOrCreateKeyPair(_ paths: MeshPaths) throws -> SigningKeyPair {
        try KeyFiles.loadOrCreateSigningKey(at: paths.placementKeyFile, paths)
    }

    /// Returns why the certificate doesn't currently authorize this key to deploy, or nil if it does.
    package static func invalidityReason(
        _ certificate: Certificate, _ key: SigningPublicKey, _ bundle: TrustBundle,
        _ revoked: Set<[UInt8]> = []
    ) -> String? {
        if certificate.kind != .placement { return "it is not an operator key certificate" }
        if certificate.signingKey != key { return "it was issued for a different key" }
        guard bundle.signingRoot(of: certificate) != nil else {
            return "it is not signed by a root in the trust bundle"
        }
        if certificate.revocableKeyIDs.contains(where: { revoked.contains($0) }) {
            return "the policy revokes it"
        }
        let now = KeyFiles.nowInWholeSeconds()
        if now >= certificate.notAfter { return "it has expired" }
        return now < certificate.notBefore ? "it isn't valid yet: check the clock" : nil
    }

    package func isAuthorizedToSign(_ subject: PlacementOrder.DeploymentAction) -> Bool {
        let names = certificate.contents.names
        return switch subject {
        case .run(let spec, _, _): names.contains { $0.matches(spec.workload) }
        case .remove(let name): names.contains { $0.matches(name) }
        case .host: names.contains(.everything)
        }
    }

    func signedDeploymentOrder(for subject: PlacementOrder.DeploymentAction) -> [UInt8] {
        PlacementOrder(domain: bundle.id, issuedAt: WallTime.current(), subject: subject)
            .signed(by: key, certificate: certificate)
    }

    /// Takes a deployment order that another key signed, and signs it with this key. The timestamp advances no more than
    /// necessary for the result to replace the original.
    package func signDeploymentOrderAgain(_ order: PlacementOrder) -> [UInt8] {
        order.signedWithNewKey(key, certificate: certificate, in: bundle)
    }

    /// Creates and signs a deployment order for `subject`. The order is dated as soon after the time `former` as possible.
    package func signedDeploymentOrder(
        for subject: PlacementOrder.DeploymentAction, issuedJustAfter former: WallTime
    ) -> [UInt8] {
        signDeploymentOrderAgain(PlacementOrder(domain: bundle.id, issuedAt: former, subject: subject))
    }
}

extension MeshPaths {
    /// The directories that may hold this host's operator and policy keys: the user's, and the system-wide node's.
    package var keyDirectories: [String] {
        policyKeyDirectory == policyDirectory ? [policyDirectory] : [policyKeyDirectory, policyDirectory]
    }
}

extension KeyFiles {
    /// Returns the key pair in `file`, in the policy key directory. The key is created if it is missing or was revoked.
    package static func loadOrCreateSigningKey(at file: String, _ paths: MeshPaths) throws(CommandError)
        -> SigningKeyPair
    {
        try makeDirectory(paths.policyKeyDirectory)
        // Lock the directory, because a command and the host agent may both find the key missing. One process could then certify
        // a key that the other process replaces.
        let lock: Int32 = open(paths.policyKeyDirectory, O_RDONLY | O_DIRECTORY | O_CLOEXEC)
        defer { if lock >= 0 { close(lock) } }
        while flock(lock, LOCK_EX) != 0, errno == EINTR {}
        if FileStatus(file) != nil {
            let pair: SigningKeyPair = SigningKeyPair(seed: try readKey(file))
            if !StoredPolicyReader.revokedKeyIDs(paths).contains(pair.publicKey.keyID) { return pair }
        }
        try writeAtomically(file, try randomKey().withUnsafeBytes { Array($0) })
        return SigningKeyPair(seed: try readKey(file))
    }

    /// Issues a certificate for a policy key or an operator key, signed by a root.
    ///
    /// - Parameter host: the issuer key ID of the host that stores the key, if known.
    package static func issueCertificate(
        kind: CertificateContents.Kind, key: SigningPublicKey, bundle: TrustBundle,
        signedBy root: SigningKeyPair, workloads names: [IdentityPattern] = [], host: [UInt8]?, days: UInt64
    ) throws -> Certificate {
        try CertificateContents(
            operating: kind, in: bundle.trustDomain, key: key, names: names, on: host,
            at: KeyFiles.nowInWholeSeconds(),
            for: .seconds(days * 86_400), serial: try KeyFiles.randomSerial()
        ).signed(by: root)
    }

    /// Returns a certificate request for a policy key or an operator key. The request also identifies the key's host if this user
    /// can read the issuer key.
    package static func certificateRequest(
        _ kind: CertificateContents.Kind, _ key: SigningKeyPair, _ bundle: TrustBundle, _ paths: MeshPaths
    ) -> [UInt8] {
        let issuer = (try? KeyFiles.readKey(paths.issuerKeyFile)).map { SigningKeyPair(seed: $0) }
        return PolicyOrOperatorKeyRequest(
            domain: bundle.id, key: key.publicKey, host: issuer?.publicKey, kind: kind
        ).signed(by: key, hostIssuer: issuer)
    }
}
