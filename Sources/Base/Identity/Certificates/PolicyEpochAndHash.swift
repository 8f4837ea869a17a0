import Primitives

/// Identifies a signed policy by its version number (epoch) and hash.
package struct PolicyEpochAndHash: Hashable, Sendable, CustomStringConvertible {
    package let epoch: UInt64
    /// The policy's 32-byte hash.
    package let hash: [UInt8]

    /// Returns nil unless `hash` has 32 bytes.
    package init?(epoch: UInt64, hash: [UInt8]) {
        guard hash.count == 32 else { return nil }
        self.epoch = epoch
        self.hash = hash
    }

    private init(domain: TrustDomainID) {
        epoch = 0
        hash = domain.bytes
    }

    /// Returns the placeholder that applies before any policy is signed: version 0, with the domain's id as the hash.
    package static func initial(of domain: TrustDomainID) -> PolicyEpochAndHash {
        PolicyEpochAndHash(domain: domain)
    }

    package var description: String { "\(epoch)/\(hash.prefix(4).hex)" }
}
