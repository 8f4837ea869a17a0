// Chooses the few hosts of a large domain that this host connects to, and through which it receives all other hosts' updates.
//
// With up to about 20 hosts online, every host connects to every other. Above that, `OverlayPeerSelector` chooses the neighbours. Hosts of
// earlier releases still connect to all hosts, and their connections stay open.

import Identity
import Overlay
import Primitives
import SidecarProtocol

struct NeighbourSelection: Sendable {
    private let chance: UInt64
    /// The state for choosing this host's neighbours. Nil while the domain is small enough for every host to connect to every other.
    private var views: OverlayPeerSelector?
    /// The time at which each host was last known to be online.
    private var present: [String: MonotonicTime] = [:]
    /// The hosts that must not be chosen as neighbours, for example after a protocol violation, and when each ban ends.
    private var avoided: [String: MonotonicTime] = [:]

    init(chance: UInt64) { self.chance = chance }

    var nextDeadline: MonotonicTime? { views?.nextDeadline }

    /// Returns the hosts to dial and stay connected to, or nil if this host should connect to all hosts.
    ///
    /// - Parameter linked: the connected hosts, by name. The value is true if this host dialled that host at an address other
    ///   than a seed address.
    mutating func chooseHostsToConnectTo(
        from hosts: [KnownHost], connected linked: [String: Bool], ownName own: String, at now: MonotonicTime
    ) -> Set<String>? {
        for host in hosts where host.isHere || linked[host.name] != nil { present[host.name] = now }
        present = present.filter { now - $0.value < Limits.hostPresenceDuration }
        // The comparison is `>=` because `present` doesn't include this host.
        guard present.count >= Limits.hostsAllConnected else {
            views = nil
            return nil
        }
        let isFirst = views == nil
        var views =
            self.views
            ?? OverlayPeerSelector(
                chance: chance ^ NeighbourSelection.peerID(of: own), capacity: Limits.registeredHostsMaximum)
        for name in present.keys.sorted() { views.addCandidate(NeighbourSelection.peerID(of: name)) }
        let there = Set(linked.keys.map { NeighbourSelection.peerID(of: $0) })
        for peer in views.linked where !there.contains(peer) {
            views.recordConnectionClosed(to: peer, shouldRetry: true)
        }
        for (name, isOwn) in linked.sorted(by: { $0.key < $1.key }) {
            views.recordConnectionEstablished(to: NeighbourSelection.peerID(of: name))
            if isFirst, isOwn { views.markConnectionDesired(to: NeighbourSelection.peerID(of: name)) }
        }
        _ = views.choosePeersToDialAndDisconnect(at: now)
        self.views = views
        let desired = Set(views.desired)
        return Set(hosts.map(\.name).filter { desired.contains(NeighbourSelection.peerID(of: $0)) })
    }

    /// Records that none of the host's endpoints answers, so that other hosts are preferred for a while.
    mutating func recordDialFailure(_ host: String, at now: MonotonicTime) {
        views?.exclude(NeighbourSelection.peerID(of: host), for: Limits.hostFailureDuration, at: now)
    }

    mutating func temporarilyExclude(
        _ host: String, for duration: MonotonicTime.Duration, at now: MonotonicTime
    ) {
        avoided = avoided.filter { now < $0.value }
        guard avoided.count < Limits.registeredHostsMaximum else { return }
        avoided[host] = now + duration
        views?.exclude(NeighbourSelection.peerID(of: host), at: now)
    }

    func isExcluded(_ host: String, at now: MonotonicTime) -> Bool { avoided[host].map { now < $0 } ?? false }

    /// Returns the FNV-1a hash of a host's name. A weak hash suffices, because the names come from certified hosts.
    private static func peerID(of name: String) -> OverlayPeerSelector.Peer {
        name.utf8.reduce(0xCBF2_9CE4_8422_2325) { ($0 ^ UInt64($1)) &* 0x100_0000_01B3 }
    }
}

extension Limits {
    /// How long a host still counts as present after it was last known to be online.
    static let hostPresenceDuration = MonotonicTime.Duration.seconds(200)
    /// How long an unreachable host is excluded from being chosen as a neighbour.
    static let hostFailureDuration = MonotonicTime.Duration.seconds(60)
}
