// Limits the rate at which digests (state summaries) and repairs (missing deltas) are sent to peers.
//
// Theory of operation
//
//   A peer that is merely slow looks like one that has lost deltas. If all other replicas answered each of its digests with all
//   the missing deltas, the peer would fall further behind. So with many peers, only three replicas at a time relay deltas to
//   that peer, and the pauses between repairs grow.
//
//   A digest lists every replica, so only some peers get a digest each second. A quiet peer is one whose liveness is checked by
//   other means. Such a peer gets a digest when its state differs from this replica's, and otherwise rarely.

import Primitives

extension StateGossip {
    struct PeerDigestAndRepairState: Sendable {
        var isQuiet = false
        /// `told` is the last digest sent to the peer. `reported` is the version vector in the last digest received from the peer.
        var told: GossipMessage.Digest?
        var reported: VersionVector?
        /// The time since which a reply to a digest has been outstanding.
        var askedAt: MonotonicTime?
        /// `checksAt` is when to check the peer's progress next. `stalls` counts the consecutive checks that found no progress.
        fileprivate var checksAt = MonotonicTime(nanoseconds: 0)
        fileprivate var stalls = 0
    }

    /// The round-robin positions for sending digests. Each is the peer that last got a digest in one category: peers that aren't
    /// quiet (`loud`), quiet peers whose state differs (`changed`), and all quiet peers (`idle`).
    struct DigestRoundRobinCursors: Sendable {
        fileprivate var loud: InstanceID?
        fileprivate var changed: InstanceID?
        fileprivate var idle: InstanceID?
        fileprivate var idleRounds = 0
    }

    /// Records a non-gossip message from a peer, and marks the peer as quiet, which means that its liveness is checked without digests.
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

    /// If the peer lacks deltas and has made no progress, schedules sending them. This replica retransmits its own deltas, and
    /// relays the deltas of other replicas.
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

    /// Returns whether this replica is one of the few whose turn it is to relay other replicas' deltas to `peer`. The replicas
    /// take turns in the order of their id hashes, starting after the hash of `peer`.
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
    /// The default of `StateGossip.fewPeers`. This also limits the digests per round to quiet peers (whose liveness is checked
    /// without digests) whose state differs from this replica's.
    static let gossipFewPeers = 4
    /// The number of replicas that relay other replicas' deltas to one peer at a time.
    static let gossipRelays = 3
    /// The minimum number of gossip rounds between two digests to quiet peers (whose liveness is checked by other means) that
    /// have the same state as this replica.
    static let gossipIdleRounds = 10
}
