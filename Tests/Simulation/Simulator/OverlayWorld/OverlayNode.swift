// A node of an OverlayWorld: the product's views and gossip, and a small store in place of the announcements'.

import Overlay
import Primitives

/// A simulated node: the updates that it holds, and its traffic.
package struct OverlayNode {
    package enum Release: UInt8 {
        /// Tells all neighbours everything at once, and knows nothing of digests.
        case former
        case current
        /// Also sends messages that other releases don't know.
        case later
    }

    package enum Conduct: UInt8 {
        case honest
        /// Says that it has everything, and sends nothing.
        case withholds
        case delays
        /// Sends long outdated updates.
        case replays
        /// Sends unsigned updates, and those of another domain.
        case forges
    }

    var gossip: Gossip
    var views: OverlayPeerSelector
    /// Neighbours that know no digests.
    var plain: [UInt32] = []
    /// By subject: the number of its newest item, counted from 1.
    var held: [UInt32]
    let city: UInt8
    let domain: UInt8
    let release: Release
    let conduct: Conduct
    var isAlive = true
    var side: UInt8 = 0
    /// When its timer fires, in ms; .max: never.
    var timer = UInt32.max
    package var sentBytes: UInt32 = 0
    package var receivedBytes: UInt32 = 0
    package var sentMessages: UInt32 = 0
    package var links: Int { views.linked.count }

    var isHonest: Bool { conduct == .honest }

    // These are mutating to avoid copies, which took half of the run time.
    mutating func nextGossip() -> MonotonicTime? { gossip.nextDeadline }
    mutating func nextReview() -> MonotonicTime? { views.nextDeadline }
}

/// Signed bytes about a subject, as an announcement is about a workload.
package struct OverlayItem {
    package let subject: Int
    package let order: Int
    /// The subject has ended.
    let isEnd: Bool
    let isGenuine: Bool
    let domain: UInt8
    package let begin: UInt32
    /// Honest nodes that have it, by tenths of a second since publication; the last stands for all later ones.
    package var arrivals = [Int](repeating: 0, count: OverlayItem.tenths)

    static let tenths = 1_200

    /// The number of nodes reached within this time after publication.
    package func reached(within milliseconds: Int) -> Int {
        arrivals.prefix(milliseconds / 100).reduce(0, +)
    }
}

package struct OverlaySettings {
    package var nodes: Int
    package var seed: UInt64 = 1
    /// With a single city, all nodes are near each other.
    package var cities = LatencyMap.cities.count
    /// Lost packets per thousand; they arrive after TCP's retransmission.
    package var lostPerMille: UInt64 = 10
    /// Nodes per thousand that leave in an hour; as many come back.
    package var changesPerMille: UInt64 = 100
    package var hostilePerMille: UInt64 = 0
    package var formerPerMille: UInt64 = 0
    package var laterPerMille: UInt64 = 0
    /// Nodes per thousand that belong to a second domain on the same network.
    package var othersPerMille: UInt64 = 0
    package var subjects = 8
    /// An update's size on the wire, including overhead.
    package var itemBytes = 700

    package init(nodes: Int) { self.nodes = nodes }
}
