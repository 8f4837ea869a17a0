// The keys with which this host may operate the domain, if it joined with an invitation that allows that.
//
// Theory of operation
//
//   policy/placement.key, .cert   the operator key, which signs what other hosts must run
//   policy/policy.key, .cert      the policy key, which signs locks, revocations and rules
//   policy/….next                 a key whose certificate was requested and hasn't arrived yet
//
//   The issuer generates the keys on this host, and attests to that with its own signature. Its node
//   forwards the request to its neighbours, and a manager signs it. The first host signs its own once other hosts have
//   joined. Certificates are requested again after half of their lifetime, even for keys that an operator created manually.

import Glibc
import Identity
import Primitives
import SystemIO
import Transport
import Workloads

struct OperatorKeyStore {
    private struct KeyLocation {
        let kind: CertificateContents.Kind
        let key: String
        let certificate: String
        var nextKey: String { key + ".next" }
    }

    private let locations: [KeyLocation]
    private let directory: String

    init(paths: MeshPaths) {
        directory = paths.policyDirectory
        locations = [
            KeyLocation(
                kind: .placement, key: directory + "/placement.key",
                certificate: directory + "/placement.cert"),
            KeyLocation(
                kind: .policy, key: directory + "/policy.key", certificate: directory + "/policy.cert"),
        ]
    }

    /// Returns a signed request for the first operator or policy key certificate that is missing, untrusted or due for renewal.
    /// Returns nil if there is none, or if this host may not operate the domain.
    func nextDueCertificateRequest(
        for domain: IssuerKeyMaterial, isRevoked revokes: ([UInt8]) -> Bool, at now: WallTime
    ) throws(FileError) -> [UInt8]? {
        let issuer = domain.issuerKey.publicKey
        guard domain.issuerCertificate.names.contains(.everything) || domain.activeRoot != nil,
            !revokes(issuer.keyID)
        else { return nil }
        for location in locations {
            let own = try OperatorKeyStore.readKey(location.key)
            let certificate = try self.readCertificate(location)
            var isForeign = own.map { revokes($0.publicKey.keyID) } ?? true
            if let host = certificate?.contents.hostKeyID, host != issuer.keyID { isForeign = true }
            if let own, let certificate, !isForeign, certificate.signingKey == own.publicKey,
                !domain.bundle.isDueForRenewal(certificate, at: now),
                domain.bundle.signingRoot(of: certificate) != nil
            {
                continue
            }
            let pair: SigningKeyPair
            if let own, !isForeign { pair = own } else { pair = try loadOrCreateUncertifiedKey(at: location) }
            return PolicyOrOperatorKeyRequest(
                domain: domain.bundle.id, key: pair.publicKey, host: issuer, kind: location.kind,
                former: certificate?.signingKey == pair.publicKey ? certificate : nil
            ).signed(by: pair, hostIssuer: domain.issuerKey)
        }
        return nil
    }

    /// Installs the certificate for the key with which this host signs deployments (operator key) or policies (policy key).
    /// Throws unless the certificate is for a key of this host, and is signed by one of the domain's active root keys. Ignores
    /// certificates of other kinds.
    func installCertificate(_ next: Certificate, _ domain: IssuerKeyMaterial) throws(FileError) {
        guard let location = locations.first(where: { $0.kind == next.kind }) else { return }
        let isNew = try OperatorKeyStore.readKey(location.key)?.publicKey != next.signingKey
        let expected = isNew ? try OperatorKeyStore.readKey(location.nextKey)?.publicKey : next.signingKey
        guard expected == next.signingKey,
            next.contents.hostKeyID == domain.issuerKey.publicKey.keyID,
            domain.bundle.isSignedByActiveRoot(next)
        else {
            throw FileError(
                location.certificate, "the offered certificate is for another host",
                fix: "nothing has changed")
        }
        if isNew, !DurableFileOperations.rename(location.nextKey, to: location.key) {
            throw FileError(location.key, call: "rename")
        }
        try FileBytes.replace(location.certificate, with: next.encoded)
    }

    /// Returns the IDs of the currently certified keys: the operator key, then the policy key. Keys copied from another host are
    /// omitted.
    ///
    /// - Parameter issuer: the key ID of this host's issuer.
    func certifiedKeyIDs(issuerKeyID issuer: [UInt8]?, at now: WallTime) -> [[UInt8]] {
        locations.compactMap { location in
            guard let certificate = try? self.readCertificate(location), now < certificate.notAfter,
                certificate.contents.hostKeyID == nil || certificate.contents.hostKeyID == issuer
            else { return nil }
            return certificate.signingKey.keyID
        }
    }

    private func readCertificate(_ location: KeyLocation) throws(FileError) -> Certificate? {
        let bytes = try FileBytes.readPrivate(location.certificate, limit: Limits.certificateBytesMaximum)
        return bytes.flatMap { try? Certificate(canonical: $0) }
    }

    static func readKey(_ path: String) throws(FileError) -> SigningKeyPair? {
        guard var bytes = try FileBytes.readPrivate(path, limit: 4096, isSecret: true) else { return nil }
        defer { SecretMemory.wipe(&bytes) }
        guard bytes.count == 32 else {
            throw FileError(
                path, "invalid key size: \(bytes.count) bytes, expected 32", fix: "restore it from a backup")
        }
        return SigningKeyPair(seed: SecretBytes(copying: bytes))
    }

    private func loadOrCreateUncertifiedKey(at location: KeyLocation) throws(FileError) -> SigningKeyPair {
        if let pair = try OperatorKeyStore.readKey(location.nextKey) { return pair }
        try Directory.makePrivate(directory)
        return try OperatorKeyStore.createKeyFile(location.nextKey)
    }

    static func createKeyFile(_ path: String) throws(FileError) -> SigningKeyPair {
        let seed = SecretBytes.random()
        try FileBytes.replace(path, with: seed.withUnsafeBytes { Array($0) })
        return SigningKeyPair(seed: seed)
    }
}
