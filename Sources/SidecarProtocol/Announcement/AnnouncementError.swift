import Identity
import Primitives

/// The reason for rejecting a sidecar's signed announcement of itself, or the notice of its exit (a tombstone).
package enum AnnouncementError: VersionedFieldsDecodingError, Equatable, Sendable, CustomStringConvertible {
    case tooLong(Int, maximum: Int)
    case malformed(CBORError)
    case invalid(field: String)
    case unknownCriticalField(UInt64)
    case needsReader(version: UInt64)
    /// The supplied certificate doesn't match the announcement: the announcement refers to another certificate, or names another
    /// identity or instance.
    case wrongCertificate
    case wrongStaticKey
    /// The announcement's certificate has no right to announce on this topic.
    case topicNotGranted(TopicID)
    /// The certificate has expired.
    case certificateOver
    case badSignature

    package var description: String {
        switch self {
        case .tooLong(let count, let maximum): "too large: \(count) bytes (limit \(maximum))"
        case .malformed(let error): "not canonical CBOR: \(error)"
        case .invalid(let field): "missing or invalid \(field)"
        case .unknownCriticalField(let key):
            "unknown critical field \(key): update mesh"
        case .needsReader(let version): "requires format version \(version): update mesh"
        case .wrongCertificate: "certificate or identity mismatch"
        case .wrongStaticKey: "the static key doesn't match the certificate"
        case .topicNotGranted(let topic): "the certificate doesn't grant topic \(topic)"
        case .certificateOver: "the certificate has expired"
        case .badSignature: "invalid signature"
        }
    }
}
