import Identity
import Primitives

/// Why a policy, or a beacon, isn't taken. Nothing has changed then.
package enum PolicyError: VersionedFieldsError, Equatable, Sendable, CustomStringConvertible {
    /// More than `Limits.policyBytesMaximum`.
    case tooLarge(bytes: Int)
    case malformed(CBORError)
    /// A field that is missing, of a wrong type, impossible, or past its limit.
    case invalid(field: String)
    case unknownCriticalField(UInt64)
    case needsReader(version: UInt64)
    /// The policy to be signed has rules that can't be intended.
    case problems(first: PolicyProblem, count: Int)
    case wrongDomain(TrustDomainID, expected: TrustDomainID)
    /// The certificate beside it isn't a policy key's of this domain.
    case wrongCertificate
    case badCertificate(CertificateError)
    case unknownRoot(keyID: [UInt8])
    case badCertificateSignature
    case badSignature
    /// The policy says that it was signed when the policy key's certificate wasn't valid.
    case signedOutsideCertificate
    /// How far the issue time lies in the future, beyond the allowed skew.
    case notYetIssued(milliseconds: Int64)
    case olderEpoch(UInt64, held: UInt64)
    /// Two policies of one epoch stand against each other; only a policy that settles both is taken.
    case frozen(epoch: UInt64)
    case revokedKey(keyID: [UInt8])
    /// The bytes that came aren't those of the head that was asked for.
    case wrongHead(PolicyHead, expected: PolicyHead)
    case unknownFreshnessKey(keyID: [UInt8])
    /// A beacon that is past the lease, by how much.
    case staleBeacon(milliseconds: Int64)
    /// The beacon is no newer than the one held.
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
                + " \(StructureVersion.current): update mesh"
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

    /// Describes the refusals that depend on what is already held.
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
