// Limits the rate at which digests (state summaries) and repairs (missing deltas) are sent to peers.
//
// Theory of operation
//
//   A peer that is merely slow looks like one that has lost deltas. If all other replicas answered each of its digests with all
//   the missing deltas, the peer would fall further behind. So with many peers, normally only three replicas at a time relay
//   deltas to that peer, and the pauses between repairs grow.
//
//   A digest lists every replica, so only some peers get a digest each second. A quiet peer is one whose liveness is checked by
//   other means. Such a peer gets a digest when its state differs from this replica's, and otherwise rarely.

import Primitives

extension StateGossip {
    struct PeerDigestAndRepairState: Sendable {
        var isQuiet = false
        /// `told` is the last state summary (digest) sent to the peer. `reported` is the version vector in the last summary
        /// received from the peer.
        var told: GossipMessage.Digest?
        var reported: VersionVector?
        /// When this replica began waiting for the peer to answer a state summary. Any gossip message from the peer resets this to nil.
        var askedAt: MonotonicTime?
        /// `checksAt` is when to check the peer's progress next. `stalls` counts the consecutive checks that found no progress.
        fileprivate var checksAt = MonotonicTime(nanoseconds: 0)
        fileprivate var stalls = 0
    }

    /// The round-robin positions for sending state summaries: the last recipient in each of three categories. `loud` is for peers
    /// whose liveness is checked through summaries. `idle` is for all other peers, and `changed` for those of them whose state
    /// differs.
    struct DigestRoundRobinCursors: Sendable {
        fileprivate var loud: InstanceID?
        fileprivate var changed: InstanceID?
        fileprivate var idle: InstanceID?
        fileprivate var idleRounds = 0
    }

    /// Records that a peer has sent a non-gossip message. The peer is then marked as quiet: this replica checks its liveness
    /// without exchanging state summaries.
    package mutating func markPeerAliveWithoutDigests(_ id: InstanceID, at now: MonotonicTime) {
        guard let index = peers.firstIndex(where: { $0.id == id }) else { return }
        peers[index].pace.isQuiet = true
        peers[index].recordMessageReceived(at: now)
    }

    /// Advances the round-robin positions, and returns the indices of the peers that are sent a digest in this round.
    mutating func selectDigestRecipients(_ digest: GossipMessage.Digest) -> Set<Int> {
        var turns = turns
        defer { self.turns = turns }
        let loud = nextPeersInRotation(limit: Limits.gossipDigestsMaximum, after: &turns.loud) {
            !$0.pace.isQuiet
        }
        let changed = nextPeersInRotation(limit: Limits.gossipFewPeers, after: &turns.changed) {
            $0.pace.isQuiet
                && ($0.replica == nil || $0.pace.told != digest || $0.pace.reported != digest.version)
        }
        turns.idleRounds = (turns.idleRounds + 1) % max(Limits.gossipIdleRounds, peers.count / 2)
        let idle = nextPeersInRotation(limit: turns.idleRounds == 0 ? 1 : 0, after: &turns.idle) {
            $0.pace.isQuiet
        }
        return Set(loud + changed + idle)
    }

    private func nextPeersInRotation(
        limit most: Int, after last: inout InstanceID?, where isDue: (Peer) -> Bool
    ) -> [Int] {
        let due: [Int] = peers.indices.filter { isDue(peers[$0]) }
        let first: Int? = due.firstIndex { last?.bytes.lexicographicallyPrecedes(peers[$0].id.bytes) ?? true }
        let chosen: [Int] = (0..<min(most, due.count)).map { due[((first ?? 0) + $0) % due.count] }
        last = chosen.last.map { peers[$0].id } ?? last
        return chosen
    }

    /// Schedules sending the deltas that a peer lacks, if the peer has made no progress. This replica resends its own deltas, and
    /// also forwards deltas that other replicas created.
    mutating func scheduleRetransmissions(
        toPeerAt index: Int, replica: ReplicaID, version: VersionVector, store: ReplicatedStore,
        now: MonotonicTime
    ) {
        let isCrowd: Bool = peers.count > fewPeers
        let isChecked: Bool = !isCrowd || peers[index].pace.checksAt <= now
        let again: UInt64 = isChecked ? peers[index].rewindStalledSendPositions() : 0
        statistics.retransmissions += again
        let direct = Set(peers.compactMap(\.replica))
        let isInTurn: Bool =
            !isCrowd
            || isOwnTurnToRelayDeltas(
                to: replica, as: store.replica, connectedReplicas: direct, pacing: peers[index].pace)
        var isStalled: Bool = again > 0
        for entry in store.version.entries where entry.replica != store.replica && entry.replica != replica {
            if store.impliesAllChanges(ofSealedReplica: entry.replica, versionVector: version) {
                peers[index].recordPeerHasChanges(from: entry.replica, upTo: entry.counter)
                continue
            }
            guard peers[index].known[entry.replica] < entry.counter else { continue }
            let stalls: Bool = isChecked && peers[index].hasStalled(onOrigin: entry.replica)
            isStalled = isStalled || stalls
            if stalls && isInTurn || !direct.contains(entry.replica) {
                peers[index].addRelayedOrigin(entry.replica)
            }
        }
        guard isChecked else { return }
        let stalls: Int = isStalled ? peers[index].pace.stalls + 1 : 0
        peers[index].lastDigest = version
        peers[index].pace.stalls = stalls
        peers[index].pace.checksAt = now + Limits.gossipInterval / 2 * (1 << UInt64(min(stalls, 4)))
    }

    /// Returns whether this replica should now forward other replicas' deltas to `peer`. Normally only a few replicas do so at a
    /// time. The replicas take turns in the order of their id hashes, starting after the hash of `peer`.
    private func isOwnTurnToRelayDeltas(
        to peer: ReplicaID, as own: ReplicaID, connectedReplicas direct: Set<ReplicaID>,
        pacing pace: PeerDigestAndRepairState
    )
        -> Bool
    {
        let rank: Int = direct.count { $0 != peer && $0.hash &- peer.hash < own.hash &- peer.hash }
        let groups: Int = (direct.count + Limits.gossipRelays - 1) / Limits.gossipRelays
        return rank / Limits.gossipRelays == pace.stalls % groups
    }
}

extension StateGossip.Peer {
    mutating func recordMessageReceived(at now: MonotonicTime) { (heardAt, pace.askedAt) = (now, nil) }
}

extension Limits {
    /// The default of `StateGossip.fewPeers`. This is also the most quiet peers that get a state summary in one round because
    /// their state differs from this replica's. A quiet peer is one whose liveness is checked without summaries.
    static let gossipFewPeers = 4
    /// If there are many peers, how many replicas at a time may forward deltas that they didn't create to any one peer. The limit
    /// doesn't apply to a forwarder that isn't connected to the deltas' creator.
    static let gossipRelays = 3
    /// Peers whose state matches this replica's, and whose liveness is checked by other means, rarely need a state summary. At
    /// least this many gossip rounds pass between two summaries to such peers.
    static let gossipIdleRounds = 10
}
