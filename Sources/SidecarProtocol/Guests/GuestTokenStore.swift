// This host's list of guest tokens, with which containers join the domain without becoming hosts. On disk: `[1, domain ID,
// [shared token…]]`.

import Identity
import Primitives

package struct GuestTokenStore: Equatable, Sendable {
    package let domain: TrustDomainID
    /// The stored tokens. Inactive tokens are retained for a while if there is room, so that their guests can be told why they
    /// are refused.
    package private(set) var records: [SharedGuestToken] = []

    package init(domain: TrustDomainID) { self.domain = domain }

    /// The tokens without duplicates, oldest first. Duplicates can occur if a manager with outdated disk state has shared a token
    /// twice.
    package var tokens: [SharedGuestToken] {
        let groups = Dictionary(grouping: records) { $0.termsID + $0.signer }
        return groups.values.compactMap { $0.max { $0.addresses.count < $1.addresses.count } }
            .sorted { ($0.terms.created, $0.recordID.hex) < ($1.terms.created, $1.recordID.hex) }
    }

    package func record(_ id: [UInt8]) -> SharedGuestToken? { records.first { $0.recordID == id } }

    /// Adds a token with which containers may join the domain. Returns false if the token is already known, isn't signed by a
    /// manager host, or doesn't fit in the store.
    package mutating func insert(
        _ token: SharedGuestToken, _ bundle: TrustBundle, isRevoked: ([UInt8]) -> Bool, at now: WallTime
    ) -> Bool {
        guard record(token.recordID) == nil, token.hasTrustedSignature(in: bundle) else { return false }
        records.removeAll { $0.terms.expires + Limits.guestTokenMemory < now }
        if records.count >= Limits.sharedGuestTokensMaximum {
            guard !isRevoked(token.terms.id),
                let inactive = records.firstIndex(where: {
                    $0.state(in: bundle.roster, isRevoked: isRevoked, at: now) != .active
                })
            else { return false }
            records.remove(at: inactive)
        }
        records.append(token)
        return true
    }

    package func encoded() -> [UInt8] {
        CBOR.array([.unsigned(1), .bytes(domain.bytes), .byteStrings(records.map(\.encoded))]).encoded()
    }

    package init(canonical bytes: [UInt8]) throws(CBORError) {
        let (schema, fields) = try CBORFields.decodeMessage(bytes, of: "shared guest tokens")
        try fields.require(schema == 1)
        domain = try fields.bytes(0, as: TrustDomainID.init)
        records = try fields.list(1, atMost: Limits.sharedGuestTokensMaximum) {
            $0.asBytes.flatMap { try? SharedGuestToken(canonical: $0) }
        }
    }
}

extension Limits {
    /// The maximum number of tokens with which containers join the domain (guest tokens). The tokens of all manager hosts count
    /// together.
    package static let sharedGuestTokensMaximum: Int = 2_048
    package static let guestTokenStoreBytesMaximum: Int = 34 << 20
    /// How long a host remembers an expired token.
    static let guestTokenMemory: MonotonicTime.Duration = .seconds(30 * 86_400)
}
