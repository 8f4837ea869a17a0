// A node of an OverlayWorld: the product's views and gossip, and a small store in place of the announcements'.

import Overlay
import Primitives

/// Which updates a node of this world holds, and what it cost it.
package struct OverlayNode {
    package enum Release: UInt8 {
        /// Tells all neighbours everything at once, and knows nothing of digests.
        case former
        case current
        /// Says things besides that nobody else knows.
        case later
    }

    package enum Conduct: UInt8 {
        case honest
        /// Says that it has everything, and sends nothing.
        case withholds
        case delays
        /// Sends what was over long ago.
        case replays
        /// Sends what nobody has signed, and what another domain has.
        case forges
    }

    var gossip: Gossip
    var views: PeerViews
    /// Neighbours that know no digests.
    var plain: [UInt32] = []
    /// By subject: the newest item of it, counted from 1.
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

    // Mutating, so that nothing is copied for them: half of the time went there.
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
    /// Honest nodes that have it, by tenths of a second since its begin; the last stands for all later ones.
    package var arrivals = [Int](repeating: 0, count: OverlayItem.tenths)

    static let tenths = 1_200

    /// Whom it has reached until so many ms after its begin.
    package func reached(within milliseconds: Int) -> Int {
        arrivals.prefix(milliseconds / 100).reduce(0, +)
    }
}

package struct OverlaySettings {
    package var nodes: Int
    package var seed: UInt64 = 1
    /// Of one alone all nodes are near each other.
    package var cities = LatencyMap.cities.count
    /// Packets that are lost, of a thousand, and come after TCP has sent them again.
    package var lostPerMille: UInt64 = 10
    /// Nodes that go, and as many that come back, of a thousand in an hour.
    package var changesPerMille: UInt64 = 100
    package var hostilePerMille: UInt64 = 0
    package var formerPerMille: UInt64 = 0
    package var laterPerMille: UInt64 = 0
    /// In a second domain, on the same network.
    package var othersPerMille: UInt64 = 0
    package var subjects = 8
    /// Of an update on the wire, with what is around it.
    package var itemBytes = 700

    package init(nodes: Int) { self.nodes = nodes }
}
