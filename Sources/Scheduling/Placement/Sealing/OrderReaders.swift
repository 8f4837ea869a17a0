// The keys for which orders are sealed. Each host publishes one in the domain's store, signed by its issuer's key, and a second
// one by its operator's key where that covers further names. The certificate beside it says which workloads' orders it may read.
//
//     [ [X25519 key, signature], certificate ]
//
// Any host can write into the store, so a record counts by its signature alone.

import Identity
import Orders
import Primitives
import Workloads

/// A reader key of this host.
package struct ReaderKey: Sendable {
    package let certificate: Certificate
    let seal: SealKey
    let record: [UInt8]
    /// Signs outlines; nil for an issuer's key, which isn't kept.
    let signer: SigningKeyPair?

    package init?(_ key: SigningKeyPair, _ certificate: Certificate) {
        guard certificate.signingKey == key.publicKey else { return nil }
        self.certificate = certificate
        seal = SealKey(of: key)
        record = certificate.record(seal.publicKey.bytes, context: .orderReader, signedBy: key)
        signer = certificate.kind == .placement ? key : nil
    }
}

package struct OrderReaders: Sendable {
    struct Reader: Hashable, Sendable {
        let key: X25519PublicKey
        let hint: [UInt8]
        let certificate: Certificate
    }

    package static let keyPrefix = "reader:"

    /// Verified, by their keys in the store.
    private(set) var readers: [String: Reader] = [:]
    /// The records as received. A record can come before the trust bundle that has its root.
    private var heard: [String: [UInt8]] = [:]
    private var heardBytes = 0

    static func key(of certificate: Certificate) -> String { keyPrefix + certificate.signingKey.keyID.hex }

    /// A record that counts yields only to one with a certificate that is no older.
    mutating func hear(_ bytes: [UInt8], under key: String, _ trust: OrderTrust, at now: WallTime) {
        guard heard[key] != bytes, bytes.count <= 2 * Limits.certificateBytesMaximum else { return }
        let reader = OrderReaders.verified(bytes, under: key, trust, at: now)
        if let known = readers[key] {
            guard let reader, reader.certificate.notBefore >= known.certificate.notBefore else { return }
        }
        guard reader != nil || heardBytes < Limits.readerRecordsBytesMaximum else { return }
        heardBytes += bytes.count - (heard[key]?.count ?? 0)
        heard[key] = bytes
        readers[key] = reader
    }

    /// Follows revocations, new roots, and the ends of certificates.
    mutating func review(_ trust: OrderTrust, isNew: Bool, at now: WallTime) {
        guard isNew || readers.values.contains(where: { $0.certificate.notAfter <= now }) else { return }
        for (key, bytes) in heard { readers[key] = OrderReaders.verified(bytes, under: key, trust, at: now) }
    }

    /// - Parameter name: nil for data of no workload, which only readers of everything get.
    func of(_ name: WorkloadName?) -> [Reader] {
        readers.values.filter { reader in
            name.map(reader.certificate.covers) ?? reader.certificate.contents.names.contains(.everything)
        }
    }

    private static func verified(_ bytes: [UInt8], under key: String, _ trust: OrderTrust, at now: WallTime)
        -> Reader?
    {
        guard let (body, certificate) = trust.record(bytes, context: .orderReader, at: now),
            certificate.kind == .issuer || certificate.kind == .placement,
            key == OrderReaders.key(of: certificate), let sealKey = X25519PublicKey(body)
        else { return nil }
        return Reader(key: sealKey, hint: sealKey.hint, certificate: certificate)
    }
}

extension Certificate {
    func covers(_ name: WorkloadName) -> Bool { contents.names.contains { $0.matches(name) } }

    /// For the domain's store.
    func record(_ body: [UInt8], context: SignedBytes.Context, signedBy key: SigningKeyPair) -> [UInt8] {
        let signed = SignedBytes(body: body, context: context, signedBy: key)
        return CBOR.array([.bytes(signed.encoded()), .bytes(encoded)]).encoded()
    }
}

extension OrderTrust {
    func stands(by certificate: Certificate, at now: WallTime) -> Bool {
        certificate.trustDomain == bundle.trustDomain && now < certificate.notAfter
            && !certificate.revocableKeyIDs.contains(where: revoked.contains)
            && bundle.root(of: certificate) != nil
    }

    /// Nil unless the record is signed by a key that the domain trusts.
    func record(_ bytes: [UInt8], context: SignedBytes.Context, at now: WallTime)
        -> (body: [UInt8], certificate: Certificate)?
    {
        guard let certificate = PlacementOrder.certificate(of: bytes), stands(by: certificate, at: now),
            let first = try? CBORFields(array: CBOR(canonical: bytes)).bytes(0),
            let signed = try? SignedBytes(canonical: first),
            signed.isValid(context: context, signedBy: certificate.signingKey)
        else { return nil }
        return (signed.body, certificate)
    }
}

extension Limits {
    /// Beyond this size, records that don't verify aren't kept for later.
    static let readerRecordsBytesMaximum = 1 << 20
}
