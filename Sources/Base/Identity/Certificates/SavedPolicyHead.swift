// The persisted form of the newest policy head (epoch and hash) that an issuer has seen. The issuer sends this head with each
// leaf certificate, so that nobody can present an older policy to a new sidecar.

import Primitives

package struct SavedPolicyHead: Hashable, Sendable {
    /// The trust domain that the saved policy version belongs to. Another domain that uses the same disk starts without a saved
    /// version.
    package let domain: TrustDomainID
    package let head: PolicyEpochAndHash

    package init(domain: TrustDomainID, head: PolicyEpochAndHash) {
        self.domain = domain
        self.head = head
    }

    package func encoded() -> [UInt8] {
        CBOR.array([
            .unsigned(SavedPolicyHead.version), .bytes(domain.bytes), .unsigned(head.epoch),
            .bytes(head.hash),
        ]).encoded()
    }

    package init(canonical bytes: [UInt8]) throws(CBORError) {
        let fields = try CBORFields(array: CBOR(canonical: bytes), of: "saved policy head", count: 4)
        try fields.require(fields[0] == .unsigned(SavedPolicyHead.version))
        domain = try fields.bytes(1, as: TrustDomainID.init)
        head = try fields.bytes(3) { PolicyEpochAndHash(epoch: try fields.unsigned(2), hash: $0) }
    }

    private static let version: UInt64 = 1
}

extension Limits {
    package static let savedPolicyHeadBytesMaximum = 256
}
