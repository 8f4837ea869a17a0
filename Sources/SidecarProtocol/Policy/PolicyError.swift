import Identity
import Primitives

/// The reason why a policy or a signed policy heartbeat is rejected. A rejection leaves the policy in force unchanged.
package enum PolicyError: VersionedFieldsDecodingError, Equatable, Sendable, CustomStringConvertible {
    /// The policy or the signed policy heartbeat exceeds its size limit.
    case tooLarge(bytes: Int)
    case malformed(CBORError)
    /// A field is missing, has the wrong type or an invalid value, or exceeds its limit.
    case invalid(field: String)
    case unknownCriticalField(UInt64)
    case needsReader(version: UInt64)
    /// The policy to be signed contains evident mistakes, such as rules that can never match.
    case problems(first: PolicyProblem, count: Int)
    case wrongDomain(TrustDomainID, expected: TrustDomainID)
    /// The attached certificate isn't a policy key certificate of this domain.
    case wrongCertificate
    case badCertificate(CertificateError)
    case unknownRoot(keyID: [UInt8])
    case badCertificateSignature
    case badSignature
    /// The policy's issue time is outside the validity period of its key's certificate, or of the root that signed that certificate.
    case signedOutsideCertificate
    /// The issue time is this far in the future, beyond the allowed clock skew.
    case notYetIssued(milliseconds: Int64)
    case olderEpoch(UInt64, held: UInt64)
    /// A conflict between the stored policies must be resolved first. Either two policies from earlier releases have the same
    /// epoch (version number), or too many policies were signed concurrently.
    case frozen(epoch: UInt64)
    case revokedKey(keyID: [UInt8])
    /// The received policy doesn't have the version number and hash that were requested.
    case wrongHead(PolicyEpochAndHash, expected: PolicyEpochAndHash)
    case unknownFreshnessKey(keyID: [UInt8])
    /// The signed policy heartbeat is too old. The value is the amount by which its age exceeds `Limits.lease`.
    case staleBeacon(milliseconds: Int64)
    /// The signed policy heartbeat is no newer than the last heartbeat signed with the same key.
    case repeatedBeacon

    package var description: String {
        switch self {
        case .tooLarge(let bytes):
            "the policy is too large (\(bytes) bytes, limit \(Limits.policyBytesMaximum)): use fewer rules,"
                + " or patterns and labels instead of names"
        case .malformed(let error): "the policy isn't canonical CBOR: \(error)"
        case .invalid(let field): "the policy's \(field) is missing, invalid or over its limit"
        case .unknownCriticalField(let key):
            "the policy has the critical field \(key), which this version doesn't know: update mesh"
        case .needsReader(let version):
            "the policy requires format version \(version), but this release supports"
                + " \(WireFormatVersion.current): update mesh"
        case .problems(let first, let count):
            count == 1 ? "\(first)" : "\(first); \(count - 1) more"
        case .wrongDomain(let found, let expected):
            "the policy belongs to trust domain \(found), not \(expected)"
        case .wrongCertificate:
            "the policy's certificate is not a policy key certificate of this trust domain"
        case .badCertificate(let error): "cannot parse the policy key's certificate: \(error)"
        case .unknownRoot(let keyID):
            "the policy key is certified by root \(keyID.hex), which is not in the trust bundle"
        case .badCertificateSignature: "the policy key's certificate has an invalid signature"
        case .badSignature: "the policy's signature is invalid"
        case .signedOutsideCertificate:
            "the policy was issued when its key's certificate wasn't valid: renew the policy key"
        default: descriptionOfState
        }
    }

    /// The message for those errors that depend on the current time or on the stored policies.
    private var descriptionOfState: String {
        switch self {
        case .notYetIssued(let milliseconds):
            "the issue time is \(milliseconds) ms in the future: check the clocks"
        case .olderEpoch(let epoch, let held):
            "the policy has epoch \(epoch), but the current policy has epoch \(held)"
        case .frozen(let epoch):
            "two policies of epoch \(epoch) conflict, and the next policy must resolve the conflict: run"
                + " `mesh policy apply --settle`"
        case .revokedKey(let keyID): "the current policy revokes the policy key \(keyID.hex)"
        case .wrongHead(let found, let expected):
            "received policy \(found), expected \(expected)"
        case .unknownFreshnessKey(let keyID):
            "the beacon's key \(keyID.hex) isn't listed in the policy"
        case .staleBeacon(let milliseconds): "the beacon's lease expired \(milliseconds) ms ago"
        case .repeatedBeacon: "the beacon is not newer than the current beacon"
        default: "the policy is refused"
        }
    }
}
