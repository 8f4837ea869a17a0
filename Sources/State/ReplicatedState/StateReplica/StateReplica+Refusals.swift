// Reports rejected messages from other replicas, in the log and in INFO.

import Primitives

extension StateReplica {
    mutating func reportRejectedPeerMessage(_ refusal: GossipRefusal, from peer: InstanceID, at now: Now) {
        facts.refusals &+= 1
        if case .join(.clock(.ahead(let milliseconds, _), let origin)) = refusal {
            clockRefusals[origin] = ClockSkewRejection(
                counter: store.lastSeenCounter(of: origin), milliseconds: milliseconds)
        }
        guard let more = refusals.recordRejection(refusal, of: peer, at: now.monotonic) else {
            return
        }
        let times = more > 0 ? " (repeated \(more) more times)" : ""
        effects.append(
            .log(.warning, "refused a message from replica \(peer): \(refusal.description)\(times)"))
    }

    /// Logs the server's pending messages. With the setting `conditional: warn`, also warns of the first use of each command that
    /// is atomic only on this replica.
    mutating func logServerWarnings() {
        for text in server.takeLogMessages() { effects.append(.log(.warning, text)) }
        for name in server.takeNonAtomicCommandWarnings() {
            let text =
                "\(name.uppercased()) is atomic on this replica only, and other replicas may"
                + " get a different result"
            effects.append(.log(.warning, text + " (conditional: warn)"))
        }
    }

    /// Logs that a peer rejects this replica's changes.
    mutating func logRejectionOfOwnChanges(isPermanent: Bool, by peer: InstanceID, at now: Now) {
        guard let more = refusals.recordRejection(.refusedBy, of: peer, at: now.monotonic) else {
            return
        }
        let times = more > 0 ? " (repeated \(more) more times)" : ""
        let way =
            isPermanent
            ? "rewrite this replica's data with mesh state export, then mesh state import --anew in"
                + " place of its directory"
            : "see that replica's log; restarting this workload starts a new epoch"
        effects.append(
            .log(
                .error,
                "replica \(peer) refuses this replica, \(store.replica), as removed or unknown: local writes"
                    + " are not replicated; if this persists: \(way)\(times)"))
    }

    /// Updates the list of replicas whose clocks are ahead. Drops a replica once its changes have been accepted, or the store has
    /// forgotten its ID.
    mutating func updateClockSkewReport() {
        guard !clockRefusals.isEmpty || !facts.clocksAhead.isEmpty else { return }
        clockRefusals = clockRefusals.filter { origin, refusal in
            store.replicas.position(of: origin) != nil && store.lastSeenCounter(of: origin) == refusal.counter
        }
        facts.clocksAhead = clockRefusals.map { ($0.key, $0.value.milliseconds) }.sorted { $0.0 < $1.0 }
    }
}

/// A record of a replica whose changes are rejected because their timestamps are too far in the future.
struct ClockSkewRejection: Sendable {
    /// The highest change counter that this store had seen from the replica with the fast clock, at the time of the rejection.
    var counter: UInt64
    var milliseconds: Int64
}

/// Rate-limits log messages about rejections. A rejected message may be resent every second, but is logged once a minute.
package struct RejectionLogLimiter: Sendable {
    private struct PeerRejectionKey: Hashable {
        let peer: InstanceID
        let kind: GossipRefusal.Kind
    }

    private struct SuppressionState {
        var time: MonotonicTime
        var more: UInt64 = 0
    }

    private var notes: [PeerRejectionKey: SuppressionState] = [:]

    package init() {}

    /// Records a rejection. Returns how many were suppressed since the last log message, or nil if this one is suppressed too.
    package mutating func recordRejection(
        _ refusal: GossipRefusal, of peer: InstanceID, at time: MonotonicTime
    )
        -> UInt64?
    {
        recordRejection(refusal.kind, of: peer, at: time)
    }

    mutating func recordRejection(
        _ kind: GossipRefusal.Kind, of peer: InstanceID, at time: MonotonicTime
    ) -> UInt64? {
        let name = PeerRejectionKey(peer: peer, kind: kind)
        if let last = notes[name]?.time, time - last < Limits.refusalLogInterval {
            notes[name]?.more &+= 1
            return nil
        }
        let more = notes[name]?.more ?? 0
        // Drop old entries, so that entries for replicas that have left don't pile up.
        notes = notes.filter { time - $0.value.time < Limits.refusalLogInterval * 2 }
        notes[name] = SuppressionState(time: time)
        return more
    }
}

extension GossipRefusal {
    enum Kind: Hashable {
        case malformed
        case clock(ReplicaID)
        case join
        case unknownPeer
        case tooManyPeers
        case otherGroup
        /// The peer has rejected a message from this replica. In every other case of this enum, this replica has rejected a
        /// message from the peer.
        case refusedBy
    }

    var kind: Kind {
        switch self {
        case .malformed: .malformed
        case .join(.clock(_, let origin)): .clock(origin)
        case .join: .join
        case .unknownPeer: .unknownPeer
        case .tooManyPeers: .tooManyPeers
        case .otherGroup: .otherGroup
        }
    }
}
