// Tracks the public keys to which deployments are encrypted. Each host publishes such a key in the store that all hosts share.
// The store entry is called a reader record, and is signed by the host's CA (issuer) key. Unless that key covers all workload
// names, a host with an operator key publishes a second record, signed by the operator key. The certificate in a record says
// which workloads' deployments the key may read. A record has this format:
//
//     [ [X25519 key, signature], certificate ]
//
// Any host can write to the store, so a record is trusted only by its signature.

import Identity
import Orders
import Primitives
import Workloads

/// A key with which this host decrypts deployment orders.
package struct DeploymentDecryptionKey: Sendable {
    package let certificate: Certificate
    let seal: SealedDataDecryptionKey
    let record: [UInt8]
    /// The key that signs the redacted versions of encrypted deployments. Nil if this value was created from the host's CA
    /// (issuer) key, because that key isn't retained.
    let signer: SigningKeyPair?

    package init?(_ key: SigningKeyPair, _ certificate: Certificate) {
        guard certificate.signingKey == key.publicKey else { return nil }
        self.certificate = certificate
        seal = SealedDataDecryptionKey(of: key)
        record = certificate.makeSignedStoreRecord(seal.publicKey.bytes, context: .orderReader, signedBy: key)
        signer = certificate.kind == .placement ? key : nil
    }
}

package struct DeploymentReaderRegistry: Sendable {
    struct VerifiedReader: Hashable, Sendable {
        let key: X25519PublicKey
        let hint: [UInt8]
        let certificate: Certificate
    }

    package static let keyPrefix = "reader:"

    /// The verified public keys to which deployments may be encrypted. Each is indexed by the name of its entry in the shared store.
    private(set) var readers: [String: VerifiedReader] = [:]
    /// The signed entries in which hosts publish their encryption keys, as received. Entries that fail verification are kept too,
    /// because an entry can arrive before this host trusts the root of the entry's certificate.
    private var heard: [String: [UInt8]] = [:]
    private var heardBytes = 0

    static func storeKey(for certificate: Certificate) -> String {
        keyPrefix + certificate.signingKey.keyID.hex
    }

    /// Processes a store entry in which a host publishes its encryption key. A verified entry is replaced only by another
    /// verified entry whose certificate is no older.
    mutating func receiveReaderRecord(
        _ bytes: [UInt8], storeKey key: String, verifier trust: DeploymentOrderVerifier, at now: WallTime
    ) {
        guard heard[key] != bytes, bytes.count <= 2 * Limits.certificateBytesMaximum else { return }
        let reader = DeploymentReaderRegistry.decodeAndVerifyReader(
            bytes, storeKey: key, verifier: trust, at: now)
        if let known = readers[key] {
            guard let reader, reader.certificate.notBefore >= known.certificate.notBefore else { return }
        }
        guard reader != nil || heardBytes < Limits.readerRecordsBytesMaximum else { return }
        heardBytes += bytes.count - (heard[key]?.count ?? 0)
        heard[key] = bytes
        readers[key] = reader
    }

    /// Verifies all published encryption keys again if one of their certificates has expired, or if `isNew` is true. `isNew`
    /// means that the revocations or the trusted roots have changed.
    mutating func reverifyReaderRecordsIfNeeded(
        using trust: DeploymentOrderVerifier, hasTrustChanged isNew: Bool, at now: WallTime
    ) {
        guard isNew || readers.values.contains(where: { $0.certificate.notAfter <= now }) else { return }
        for (key, bytes) in heard {
            readers[key] = DeploymentReaderRegistry.decodeAndVerifyReader(
                bytes, storeKey: key, verifier: trust, at: now)
        }
    }

    /// Returns the public keys that may read the encrypted deployments of workload `name`. If `name` is nil, returns only the
    /// keys that may read the deployments of every workload.
    func authorizedReaders(for name: WorkloadName?) -> [VerifiedReader] {
        readers.values.filter { reader in
            name.map(reader.certificate.coversWorkload)
                ?? reader.certificate.contents.names.contains(.everything)
        }
    }

    private static func decodeAndVerifyReader(
        _ bytes: [UInt8], storeKey key: String, verifier trust: DeploymentOrderVerifier, at now: WallTime
    )
        -> VerifiedReader?
    {
        guard let (body, certificate) = trust.verifySignedStoreRecord(bytes, context: .orderReader, at: now),
            certificate.kind == .issuer || certificate.kind == .placement,
            key == DeploymentReaderRegistry.storeKey(for: certificate), let sealKey = X25519PublicKey(body)
        else { return nil }
        return VerifiedReader(key: sealKey, hint: sealKey.hint, certificate: certificate)
    }
}

extension Certificate {
    func coversWorkload(_ name: WorkloadName) -> Bool { contents.names.contains { $0.matches(name) } }

    /// Signs `body` with `key` and attaches this certificate. Returns the encoded result, for the store that all hosts share.
    func makeSignedStoreRecord(
        _ body: [UInt8], context: SignedBytes.SignatureContext, signedBy key: SigningKeyPair
    )
        -> [UInt8]
    {
        let signed = SignedBytes(body: body, context: context, signedBy: key)
        return CBOR.array([.bytes(signed.encoded()), .bytes(encoded)]).encoded()
    }
}

extension DeploymentOrderVerifier {
    func trustsCertificate(_ certificate: Certificate, at now: WallTime) -> Bool {
        certificate.trustDomain == bundle.trustDomain && now < certificate.notAfter
            && !certificate.revocableKeyIDs.contains(where: revoked.contains)
            && bundle.signingRoot(of: certificate) != nil
    }

    /// Verifies a signed entry of the shared store, and returns its body and certificate. Returns nil if the entry is malformed,
    /// or isn't signed by a key that the domain trusts.
    func verifySignedStoreRecord(_ bytes: [UInt8], context: SignedBytes.SignatureContext, at now: WallTime)
        -> (body: [UInt8], certificate: Certificate)?
    {
        guard let certificate = PlacementOrder.certificate(of: bytes),
            trustsCertificate(certificate, at: now),
            let first = try? CBORFields(array: CBOR(canonical: bytes)).bytes(0),
            let signed = try? SignedBytes(canonical: first),
            signed.isValid(context: context, signedBy: certificate.signingKey)
        else { return nil }
        return (signed.body, certificate)
    }
}

extension Limits {
    /// The size limit for the received entries in which hosts publish their encryption keys. Once the entries reach this total
    /// size, a new entry that fails verification is dropped instead of kept for a later check.
    static let readerRecordsBytesMaximum = 1 << 20
}
