import Primitives

package enum CertificateError: VersionedFieldsDecodingError, Equatable, Sendable, CustomStringConvertible {
    /// The certificate has more than `Limits.certificateBytesMaximum` bytes.
    case tooLong(Int)
    case malformed(CBORError)
    /// A field is missing, has the wrong type or an invalid value, or isn't allowed in this kind of certificate.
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
                + " \(WireFormatVersion.current): update mesh"
        }
    }
}

/// A signed certificate: its bytes and their parsed contents.
///
/// Parsing checks only that the certificate is well formed. `TrustBundle.verify` decides whether to trust it.
///
/// This is a class because sessions and announcements hold certificates and are copied for each flow, and each copy of a struct
/// would have to retain all of its many fields.
@dynamicMemberLookup
package final class Certificate: Hashable, Sendable {
    package let contents: CertificateContents
    /// The canonical encoding, of at most `Limits.certificateBytesMaximum` bytes.
    package let encoded: [UInt8]
    /// The SHA-256 hash of `encoded`, by which announcements refer to the certificate.
    package let hash: [UInt8]
    /// The subject's SPIFFE identity as text, or `spiffe://<trust domain>` if the certificate has no subject.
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

    /// The IDs by which this certificate can be revoked. The first is the ID of its signing key. The IDs of its host's issuer key
    /// and of the token with which its container joined follow, if present. Revoking any of them voids the signing key's
    /// signatures.
    package var revocableKeyIDs: [[UInt8]] {
        [contents.signingKey.keyID] + [contents.hostKeyID, guestTokenID].compactMap { $0 }
    }

    package static func == (left: Certificate, right: Certificate) -> Bool {
        left.encoded == right.encoded
    }

    package func hash(into hasher: inout Hasher) { hasher.combine(hash) }
}

extension Certificate {
    /// The subject's host name, as in an issuer's certificate; nil if the subject isn't a host.
    package var hostName: String? {
        if case .host(let name)? = contents.subject { name } else { nil }
    }
}
