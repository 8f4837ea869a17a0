// The key that signs what other hosts are to run, where an operator keeps one on this host.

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

    /// Nil where this host has none. A host that has the root's key makes one by itself, for all names.
    package static func own(_ paths: MeshPaths) throws -> OperatorKey? {
        guard let files = try TrustFiles(paths) else { return nil }
        let revoked = HeldPolicy.revokedKeyIDs(paths)
        for directory in paths.keyDirectories where FileStatus(directory + "/placement.cert") != nil {
            let bytes = try FileContent.read(
                directory + "/placement.cert", atMost: Limits.certificateBytesMaximum + 1)
            let key = SigningKeyPair(seed: try KeyFiles.key(directory + "/placement.key"))
            if let certificate = try? Certificate(canonical: bytes),
                objection(certificate, key.publicKey, files.bundle, revoked) == nil
            {
                return OperatorKey(key: key, certificate: certificate, bundle: files.bundle)
            }
        }
        guard files.hasRootKey else { return nil }
        let root = SigningKeyPair(seed: try KeyFiles.key(paths.rootKeyFile))
        return try make(paths, files.bundle, by: root, for: [.everything], days: 365)
    }

    package static func make(
        _ paths: MeshPaths, _ bundle: TrustBundle, by root: SigningKeyPair, for names: [IdentityPattern],
        days: UInt64
    ) throws -> OperatorKey {
        let key = try pair(paths)
        let certificate = try KeyFiles.certify(
            .placement, key.publicKey, of: bundle, by: root, for: names,
            on: try TrustFiles(paths)?.issuer?.signingKey.keyID, days: days)
        try KeyFiles.replace(paths.placementCertificateFile, certificate.encoded)
        return OperatorKey(key: key, certificate: certificate, bundle: bundle)
    }

    /// This host's key pair, created if it is missing or was revoked.
    package static func pair(_ paths: MeshPaths) throws -> SigningKeyPair {
        try KeyFiles.signingPair(at: paths.placementKeyFile, paths)
    }

    /// Why the certificate doesn't let this key place anything now; nil where it does.
    package static func objection(
        _ certificate: Certificate, _ key: SigningPublicKey, _ bundle: TrustBundle,
        _ revoked: Set<[UInt8]> = []
    ) -> String? {
        if certificate.kind != .placement { return "it is not an operator key certificate" }
        if certificate.signingKey != key { return "it was issued for a different key" }
        guard bundle.root(of: certificate) != nil else {
            return "it is not signed by a root in the trust bundle"
        }
        if certificate.revocableKeyIDs.contains(where: { revoked.contains($0) }) {
            return "the policy revokes it"
        }
        let now = KeyFiles.now()
        if now >= certificate.notAfter { return "it has expired" }
        return now < certificate.notBefore ? "it isn't valid yet: check the clock" : nil
    }

    package func mayPlace(_ subject: PlacementOrder.Subject) -> Bool {
        let names = certificate.contents.names
        return switch subject {
        case .run(let spec, _, _): names.contains { $0.matches(spec.workload) }
        case .remove(let name): names.contains { $0.matches(name) }
        case .host: names.contains(.everything)
        }
    }

    func order(_ subject: PlacementOrder.Subject) -> [UInt8] {
        PlacementOrder(domain: bundle.id, issuedAt: WallTime.current(), subject: subject)
            .signed(by: key, certificate: certificate)
    }

    /// Signs an order of another key again, to replace it. Its time advances no more than necessary.
    package func signedAgain(_ order: PlacementOrder) -> [UInt8] {
        order.signedAgain(by: key, certificate: certificate, in: bundle)
    }

    /// An order with the next number after this one.
    package func order(_ subject: PlacementOrder.Subject, after former: WallTime) -> [UInt8] {
        signedAgain(PlacementOrder(domain: bundle.id, issuedAt: former, subject: subject))
    }
}

extension MeshPaths {
    /// Where this host's operator's and policy keys may lie: those of its user, and those that the shared node has got.
    package var keyDirectories: [String] {
        policyKeyDirectory == policyDirectory ? [policyDirectory] : [policyKeyDirectory, policyDirectory]
    }
}

extension KeyFiles {
    /// The key pair in this file of the policy key directory. It is created if it is missing or was revoked.
    package static func signingPair(at file: String, _ paths: MeshPaths) throws(CommandError)
        -> SigningKeyPair
    {
        try makeDirectory(paths.policyKeyDirectory)
        // A command and the agent may both find the key missing. Without the lock one would certify a key that the other replaces.
        let lock: Int32 = open(paths.policyKeyDirectory, O_RDONLY | O_DIRECTORY | O_CLOEXEC)
        defer { if lock >= 0 { close(lock) } }
        while flock(lock, LOCK_EX) != 0, errno == EINTR {}
        if FileStatus(file) != nil {
            let pair: SigningKeyPair = SigningKeyPair(seed: try key(file))
            if !HeldPolicy.revokedKeyIDs(paths).contains(pair.publicKey.keyID) { return pair }
        }
        try replace(file, try random().withUnsafeBytes { Array($0) })
        return SigningKeyPair(seed: try key(file))
    }

    /// A certificate for a policy key, or an operator's key, signed by a root.
    ///
    /// - Parameter host: the key id of the issuer of the host on which the key lies, where that is known.
    package static func certify(
        _ kind: CertificateContents.Kind, _ key: SigningPublicKey, of bundle: TrustBundle,
        by root: SigningKeyPair, for names: [IdentityPattern] = [], on host: [UInt8]?, days: UInt64
    ) throws -> Certificate {
        try CertificateContents(
            operating: kind, in: bundle.trustDomain, key: key, names: names, on: host, at: KeyFiles.now(),
            for: .seconds(days * 86_400), serial: try KeyFiles.serial()
        ).signed(by: root)
    }

    /// A request for such a certificate. It also says on which host the key lies, where this user may read the issuer's.
    package static func request(
        _ kind: CertificateContents.Kind, _ key: SigningKeyPair, _ bundle: TrustBundle, _ paths: MeshPaths
    ) -> [UInt8] {
        let issuer = (try? KeyFiles.key(paths.issuerKeyFile)).map { SigningKeyPair(seed: $0) }
        return PolicyKeyRequest(
            domain: bundle.id, key: key.publicKey, host: issuer?.publicKey, kind: kind
        ).signed(by: key, on: issuer)
    }
}
