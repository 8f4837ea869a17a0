// A link to another pool, as an entry of this pool's signed policy.

import Identity
import Primitives
import Workloads

/// The random ID of a link. Both pools use the same ID, and linking them again creates a new ID.
package struct PoolLinkID: Hashable, Comparable, Sendable, CustomStringConvertible {
    package let bytes: [UInt8]

    /// Returns nil unless there are exactly 16 bytes.
    package init?(_ bytes: [UInt8]) {
        guard bytes.count == 16 else { return nil }
        self.bytes = bytes
    }

    /// The value of the topic field in the first handshake message between the two pools' nodes.
    package var topic: TopicID { TopicID(bytes)! }

    package var description: String { bytes.hex }

    package static func < (left: PoolLinkID, right: PoolLinkID) -> Bool {
        left.bytes.lexicographicallyPrecedes(right.bytes)
    }
}

package struct PoolLink: Hashable, Sendable {
    package let id: PoolLinkID
    /// The name under which this pool's configs and rules know the other pool.
    package let pool: PoolName
    package let domain: TrustDomainID
    package let trustDomain: String
    /// The SHA-256 hash of the other pool's trust bundle at the time of linking. Sidecars get that bundle without the link's key.
    let bundleHash: [UInt8]
    /// The SHA-256 hash of the `PoolAnchor`.
    let anchorHash: [UInt8]
    /// The epoch of the other pool's policy at the time of linking. An older policy may lack revocations, and is refused.
    package let policyEpoch: UInt64
    /// Whether the link was made over a private address, which shows that the two pools share a private network.
    package let allowsPrivateAddresses: Bool

    package init(
        id: PoolLinkID, pool: PoolName, anchor: PoolAnchor, policyEpoch: UInt64, allowsPrivateAddresses: Bool
    ) {
        self.id = id
        self.pool = pool
        domain = anchor.bundle.id
        trustDomain = anchor.bundle.trustDomain
        bundleHash = SHA256.hash(anchor.bundle.encoded)
        anchorHash = SHA256.hash(anchor.encoded())
        self.policyEpoch = policyEpoch
        self.allowsPrivateAddresses = allowsPrivateAddresses
    }

    /// Returns whether this host may connect to an address that the other pool has announced. Without this check, that pool could
    /// direct connections at this host's own network.
    package func mayDial(_ address: IPAddress, ownAddresses: [IPAddress]) -> Bool {
        address.canBelongToRemoteHost && (allowsPrivateAddresses || !address.isInternal)
            && !ownAddresses.contains(address)
    }

    /// Returns whether both links claim the same name, domain ID or trust domain.
    package func conflicts(with other: PoolLink) -> Bool {
        id != other.id && (pool == other.pool || domain == other.domain || trustDomain == other.trustDomain)
    }

    var item: CBOR {
        .array([
            .bytes(id.bytes), .text(pool.description), .bytes(domain.bytes), .text(trustDomain),
            .bytes(bundleHash),
            .bytes(anchorHash), .unsigned(policyEpoch), .bool(allowsPrivateAddresses),
        ])
    }

    init(_ item: CBOR) throws(CBORError) {
        let fields = try CBORFields(array: item, of: "links", count: 8)
        id = try fields.bytes(0, as: PoolLinkID.init)
        pool = try fields.text(1, as: PoolName.init(parsing:))
        domain = try fields.bytes(2, as: TrustDomainID.init)
        trustDomain = try fields.text(3)
        bundleHash = try fields.bytes(4, count: 32)
        anchorHash = try fields.bytes(5, count: 32)
        policyEpoch = try fields.unsigned(6)
        allowsPrivateAddresses = try fields.bool(7)
        try fields.require(TrustDomain.isValidName(trustDomain))
    }
}

/// The links of the policies in force.
package struct PoolLinks: Hashable, Sendable {
    /// The links that apply, ordered by the pools' names.
    package private(set) var usable: [PoolLink] = []
    /// The links that conflict with another link or with this pool, which happens if two managers link at the same time. None of
    /// them applies.
    package private(set) var contested: [PoolLink] = []

    package init(of policies: [SignedPolicy]) {
        guard policies.contains(where: { !$0.document.links.isEmpty }), let name = policies.poolName,
            let document = PolicyDocument.mergeConcurrentPolicies(policies)
        else { return }
        let trustDomain: String? = policies.first?.certificate.trustDomain
        for link in document.links.sorted(by: { ($0.pool, $0.id) < ($1.pool, $1.id) }) {
            let isOwn: Bool =
                link.pool == name || link.domain == document.trustDomain || link.trustDomain == trustDomain
            if isOwn || document.links.contains(where: link.conflicts) {
                contested.append(link)
            } else {
                usable.append(link)
            }
        }
    }

    package var all: [PoolLink] { usable + contested }

    package subscript(pool: PoolName) -> PoolLink? { usable.first { $0.pool == pool } }
}

/// The starting point of a link. The policy has only its hash, because other linked pools can read the policy.
package struct PoolAnchor: Hashable, Sendable {
    /// The other pool's trust bundle at the time of linking.
    package let bundle: TrustBundle
    /// This pool's trust bundle, as the other pool has stored it. The other pool needs every change of managers since then.
    package let ownBundle: TrustBundle
    /// The 32-byte secret of both pools' hosts, without which a node doesn't answer.
    package let key: [UInt8]
    /// The addresses in the link's token, which are tried besides those that the other pool's hosts announce.
    package let seeds: [JoinToken.Address]

    package init(bundle: TrustBundle, ownBundle: TrustBundle, key: [UInt8], seeds: [JoinToken.Address]) {
        self.bundle = bundle
        self.ownBundle = ownBundle
        self.key = key
        self.seeds = seeds
    }

    /// The key for the tag of the first handshake message between the two pools' nodes.
    package var tagKey: [UInt8] { BLAKE2b.hash(Array("mesh/1 preamble of a link".utf8), key: key) }

    package func encoded() -> [UInt8] {
        CBOR.array([
            .bytes(bundle.encoded), .bytes(ownBundle.encoded), .bytes(key), .array(seeds.map(\.item)),
        ]).encoded()
    }

    package init(canonical bytes: [UInt8]) throws(CBORError) {
        let fields = try CBORFields(array: CBOR(canonical: bytes), of: "anchor of a link", count: 4)
        bundle = try fields.bytes(0, as: TrustBundle.init(canonical:))
        ownBundle = try fields.bytes(1, as: TrustBundle.init(canonical:))
        key = try fields.bytes(2, count: 32)
        seeds = try fields.list(3, atMost: Limits.invitationEndpointsMaximum, as: JoinToken.Address.init)
    }
}

extension IPAddress {
    /// Whether another host may have this address: not loopback, link-local, multicast, or a cloud's metadata service.
    package var canBelongToRemoteHost: Bool {
        if let v4 {
            let number = IPv4Address(number: v4)
            return EgressAddressClass(number) != .never && !number.isLinkLocalOrMetadata
        }
        // The metadata services of AWS and Google Cloud are at fd00:ec2::254 and fd20:ce::254.
        let isMetadata: Bool = low == 0x254 && (high == 0xFD00_0EC2 << 32 || high == 0xFD20_00CE << 32)
        return !isLoopback && !(high == 0 && low == 0) && high >> 54 != 0x3FA && high >> 56 != 0xFF
            && !isMetadata
    }
}
