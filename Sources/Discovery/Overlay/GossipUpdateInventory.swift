// Lets two nodes compare all their gossip updates, at the cost of a few bytes if they agree.
//
// Updates are divided into parts (buckets) by their ids. One node sends the sum of the ids in each part. The other node answers
// with its update ids in each part whose sum differs. From those ids, both nodes learn which updates they lack.

import Primitives

package struct GossipUpdateInventory: Sendable {
    package private(set) var sums = [UInt64](repeating: 0, count: Limits.inventoryParts)
    private var ids: [UpdateID] = []

    package init(_ ids: some Sequence<UpdateID>) {
        for id in ids {
            sums[GossipUpdateInventory.bucketIndex(of: id)] &+= id
            self.ids.append(id)
        }
    }

    package static func bucketIndex(of id: UpdateID) -> Int { Int(id % UInt64(Limits.inventoryParts)) }

    /// Compares the other node's checksums with this node's. Each checksum covers one bucket of gossip updates.
    ///
    /// - Returns: a reply with this node's update ids in the buckets that differ. Nil if no bucket differs, or if the number of
    ///   checksums is wrong.
    package func replyListingIDsOfDifferingParts(peerChecksums sums: [UInt64]) -> GossipControlMessage? {
        guard sums.count == self.sums.count else { return nil }
        var parts: UInt64 = 0
        var held: [UpdateID] = []
        for part in sums.indices where sums[part] != self.sums[part] {
            let some = ids.filter { GossipUpdateInventory.bucketIndex(of: $0) == part }
            // Stop when the message is full. The remaining parts (buckets of ids) are compared in a later round, once the parts
            // in this message match.
            guard held.isEmpty || held.count + some.count <= Limits.gossipIDsInMessage else { break }
            held += some.prefix(Limits.gossipIDsInMessage)
            parts |= 1 << UInt64(part)
        }
        return parts == 0 ? nil : .holds(held, parts: parts)
    }

    /// Compares the other node's update ids (`held`) with this node's, in the buckets that the bit mask `parts` selects.
    ///
    /// - Returns: the ids that only the other node has (`missing`), and those that only this node has (`surplus`). `surplus` is
    ///   empty if `held` fills a whole message, because `held` may then be incomplete.
    package func missingAndSurplusIDs(
        comparedWith held: [UpdateID], inPartsMask parts: UInt64
    ) -> (missing: [UpdateID], surplus: [UpdateID]) {
        let own = Set(ids.filter { parts >> UInt64(GossipUpdateInventory.bucketIndex(of: $0)) & 1 == 1 })
        let other = Set(held)
        let isWhole = held.count < Limits.gossipIDsInMessage
        return (held.filter { !own.contains($0) }, isWhole ? own.subtracting(other).sorted() : [])
    }
}
