import Primitives

package enum CertificateError: VersionedFieldsError, Equatable, Sendable, CustomStringConvertible {
    /// More than `Limits.certificateBytesMaximum`.
    case tooLong(Int)
    case malformed(CBORError)
    /// A field that is missing, of a wrong type, impossible, or not allowed in this kind of certificate.
    case invalid(field: String)
    case unknownCriticalField(UInt64)
    case needsReader(version: UInt64)

    package var description: String {
        switch self {
        case .tooLong(let count):
            "the certificate is too large (\(count) bytes, limit \(Limits.certificateBytesMaximum)): use"
                + " fewer or shorter labels"
        case .malformed(let error): "the certificate isn't canonical CBOR: \(error)"
        case .invalid(let field): "the certificate's \(field) is missing or invalid"
        case .unknownCriticalField(let key):
            "the certificate has the critical field \(key), which this version doesn't know: update mesh"
        case .needsReader(let version):
            "the certificate requires format version \(version), but this release supports"
                + " \(StructureVersion.current): update mesh"
        }
    }
}

/// A signed certificate: its bytes and their parsed contents.
///
/// A value is only well formed: `TrustBundle.verify` decides whether to trust it.
///
/// A class, since sessions and announcements hold certificates and are copied for each flow: each copy of a struct
/// would retain its many fields.
@dynamicMemberLookup
package final class Certificate: Hashable, Sendable {
    package let contents: CertificateContents
    /// Canonical; at most `Limits.certificateBytesMaximum`.
    package let encoded: [UInt8]
    /// SHA-256 of `encoded`: the name by which announcements refer to it.
    package let hash: [UInt8]
    /// The identity as records print it.
    package let subjectText: String
    private let signed: SignedBytes

    package init(canonical bytes: [UInt8]) throws(CertificateError) {
        guard bytes.count <= Limits.certificateBytesMaximum else { throw .tooLong(bytes.count) }
        do { signed = try SignedBytes(canonical: bytes) } catch { throw CertificateError(error) }
        contents = try CertificateContents(body: signed.body)
        subjectText = contents.identity?.description ?? "spiffe://\(contents.trustDomain)"
        encoded = bytes
        hash = SHA256.hash(bytes)
    }

    package subscript<Value>(dynamicMember field: KeyPath<CertificateContents, Value>) -> Value {
        contents[keyPath: field]
    }

    package func isSigned(by key: SigningPublicKey) -> Bool {
        contents.issuerKeyID == key.keyID && signed.isValid(context: .certificate, signedBy: key)
    }

    /// The key ids whose revocation voids this key's signatures: its own, and that of its host or guest token.
    package var revocableKeyIDs: [[UInt8]] {
        [contents.signingKey.keyID] + [contents.hostKeyID, guestTokenID].compactMap { $0 }
    }

    package static func == (left: Certificate, right: Certificate) -> Bool {
        left.encoded == right.encoded
    }

    package func hash(into hasher: inout Hasher) { hasher.combine(hash) }
}

extension Certificate {
    /// The host that an issuer's certificate belongs to.
    package var hostName: String? {
        if case .host(let name)? = contents.subject { name } else { nil }
    }
}
