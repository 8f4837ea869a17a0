// The public keys to which deployment orders are encrypted. Each host publishes such a key in the domain's store, in a reader
// record signed by the host's issuer key. A host whose operator key covers more workload names publishes a second record, signed
// by that key. The record's certificate says which workloads' orders the key may read. A record has this format:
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
    /// The key that signs outlines (redacted deployment orders). Nil if this value was created from an issuer's key, because that
    /// key isn't retained.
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

    /// The verified readers of deployment orders, indexed by the store key under which each record was published.
    private(set) var readers: [String: VerifiedReader] = [:]
    /// The reader records as received, verified or not. Unverified records are retained because a record can arrive before the
    /// trust bundle that contains its certificate's root.
    private var heard: [String: [UInt8]] = [:]
    private var heardBytes = 0

    static func storeKey(for certificate: Certificate) -> String {
        keyPrefix + certificate.signingKey.keyID.hex
    }

    /// Processes a reader record from the store. A verified record is replaced only by a verified one whose certificate is no older.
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

    /// Verifies all reader records again if a reader's certificate has expired, or if `isNew` is true. `isNew` means that the
    /// revocations or the trusted roots have changed.
    mutating func reverifyReaderRecordsIfNeeded(
        using trust: DeploymentOrderVerifier, hasTrustChanged isNew: Bool, at now: WallTime
    ) {
        guard isNew || readers.values.contains(where: { $0.certificate.notAfter <= now }) else { return }
        for (key, bytes) in heard {
            readers[key] = DeploymentReaderRegistry.decodeAndVerifyReader(
                bytes, storeKey: key, verifier: trust, at: now)
        }
    }

    /// Returns the readers that may read the orders of workload `name`. If `name` is nil, returns only those that may read everything.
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

    /// Returns a record for the domain's store: `body` signed by `key`, with this certificate attached.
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

    /// Returns a signed record's body and certificate, or nil unless it is signed by a key that the domain trusts.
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
    /// Once the stored reader records reach this total size, records that fail verification are dropped instead of retained for later.
    static let readerRecordsBytesMaximum = 1 << 20
}
