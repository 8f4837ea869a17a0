// Chooses the few hosts of a large domain that this one connects to, and through which it hears of all.
//
// Up to some 20 hosts that are here each connects to each. Beyond, `PeerViews` chooses. Hosts of earlier releases go on
// connecting to all, and their links stay.

import Identity
import Overlay
import Primitives
import SidecarProtocol

struct NeighbourSelection: Sendable {
    private let chance: UInt64
    /// Nil while the domain is small.
    private var views: PeerViews?
    /// When each host was last known to be here.
    private var present: [String: MonotonicTime] = [:]
    /// Hosts that have sent what no honest one sends, and until when they are no neighbours.
    private var avoided: [String: MonotonicTime] = [:]

    init(chance: UInt64) { self.chance = chance }

    var nextDeadline: MonotonicTime? { views?.nextDeadline }

    /// - Parameter linked: the hosts that are connected, and whether this one has dialled them by its own choice.
    /// - Returns: whom to dial, and to stay connected with; nil where that is everybody.
    mutating func choose(
        among hosts: [KnownHost], linked: [String: Bool], own: String, at now: MonotonicTime
    ) -> Set<String>? {
        for host in hosts where host.isHere || linked[host.name] != nil { present[host.name] = now }
        present = present.filter { now - $0.value < Limits.hostPresenceDuration }
        // The count excludes this host.
        guard present.count >= Limits.hostsAllConnected else {
            views = nil
            return nil
        }
        let isFirst = views == nil
        var views =
            self.views
            ?? PeerViews(
                chance: chance ^ NeighbourSelection.number(of: own), capacity: Limits.registeredHostsMaximum)
        for name in present.keys.sorted() { views.heard(of: NeighbourSelection.number(of: name)) }
        let there = Set(linked.keys.map { NeighbourSelection.number(of: $0) })
        for peer in views.linked where !there.contains(peer) { views.left(peer, isLost: true) }
        for (name, isOwn) in linked.sorted(by: { $0.key < $1.key }) {
            views.came(NeighbourSelection.number(of: name))
            if isFirst, isOwn { views.keep(NeighbourSelection.number(of: name)) }
        }
        _ = views.review(at: now)
        self.views = views
        let desired = Set(views.desired)
        return Set(hosts.map(\.name).filter { desired.contains(NeighbourSelection.number(of: $0)) })
    }

    /// None of the host's endpoints answers. Others are chosen first.
    mutating func failed(_ host: String, at now: MonotonicTime) {
        views?.refuse(NeighbourSelection.number(of: host), for: Limits.hostFailureDuration, at: now)
    }

    mutating func avoid(_ host: String, for duration: MonotonicTime.Duration, at now: MonotonicTime) {
        avoided = avoided.filter { now < $0.value }
        guard avoided.count < Limits.registeredHostsMaximum else { return }
        avoided[host] = now + duration
        views?.refuse(NeighbourSelection.number(of: host), at: now)
    }

    func avoids(_ host: String, at now: MonotonicTime) -> Bool { avoided[host].map { now < $0 } ?? false }

    /// FNV-1a: a host's name is certified, and so nobody chooses it for its number.
    private static func number(of name: String) -> PeerViews.Peer {
        name.utf8.reduce(0xCBF2_9CE4_8422_2325) { ($0 ^ UInt64($1)) &* 0x100_0000_01B3 }
    }
}

extension Limits {
    /// A host that was here counts for so long after that.
    static let hostPresenceDuration = MonotonicTime.Duration.seconds(200)
    /// A host that can't be connected to isn't chosen again for so long.
    static let hostFailureDuration = MonotonicTime.Duration.seconds(60)
}
