// How often peers are sent digests and repairs.
//
// Theory of operation
//
//   A peer that is only slow looks like one that has lost deltas. If all others then sent it all that it lacks, at each of its
//   digests, it would fall further behind. So among many peers three at a time relay to it, and the pauses between repairs grow.
//
//   A digest names every replica, so only some peers get one each second. A quiet peer, whose liveness somebody else checks, gets
//   one when the two differ, and otherwise seldom.

import Primitives

extension StateGossip {
    struct Pace: Sendable {
        var isQuiet = false
        /// The last digest that the peer was sent, and the version in its own last one.
        var told: GossipMessage.Digest?
        var reported: VersionVector?
        /// Since when the answer to a digest is awaited.
        var askedAt: MonotonicTime?
        /// When the peer's progress is checked next, and the number of checks in a row that have found none.
        fileprivate var checksAt = MonotonicTime(nanoseconds: 0)
        fileprivate var stalls = 0
    }

    /// The last peer of each kind whose turn it was to be told a digest.
    struct Turns: Sendable {
        fileprivate var loud: InstanceID?
        fileprivate var changed: InstanceID?
        fileprivate var idle: InstanceID?
        fileprivate var idleRounds = 0
    }

    /// Records a message that isn't gossip, from a peer that is quiet from now on.
    package mutating func noteQuiet(_ id: InstanceID, at now: MonotonicTime) {
        guard let index = peers.firstIndex(where: { $0.id == id }) else { return }
        peers[index].pace.isQuiet = true
        peers[index].hear(at: now)
    }

    /// The indices of the peers that are sent a digest in this round.
    mutating func takeTurns(_ digest: GossipMessage.Digest) -> Set<Int> {
        var turns = turns
        defer { self.turns = turns }
        let loud = next(Limits.gossipDigestsMaximum, after: &turns.loud) { !$0.pace.isQuiet }
        let changed = next(Limits.gossipFewPeers, after: &turns.changed) {
            $0.pace.isQuiet
                && ($0.replica == nil || $0.pace.told != digest || $0.pace.reported != digest.version)
        }
        turns.idleRounds = (turns.idleRounds + 1) % max(Limits.gossipIdleRounds, peers.count / 2)
        let idle = next(turns.idleRounds == 0 ? 1 : 0, after: &turns.idle) { $0.pace.isQuiet }
        return Set(loud + changed + idle)
    }

    private func next(_ most: Int, after last: inout InstanceID?, where isDue: (Peer) -> Bool) -> [Int] {
        let due: [Int] = peers.indices.filter { isDue(peers[$0]) }
        let first: Int? = due.firstIndex { last?.bytes.lexicographicallyPrecedes(peers[$0].id.bytes) ?? true }
        let chosen: [Int] = (0..<min(most, due.count)).map { due[((first ?? 0) + $0) % due.count] }
        last = chosen.last.map { peers[$0].id } ?? last
        return chosen
    }

    /// Has deltas sent again, and those of other origins relayed, where the peer lacks them and has made no progress.
    mutating func repair(
        _ index: Int, of replica: ReplicaID, at version: VersionVector, _ store: ReplicatedStore,
        _ now: MonotonicTime
    ) {
        let isCrowd: Bool = peers.count > fewPeers
        let isChecked: Bool = !isCrowd || peers[index].pace.checksAt <= now
        let again: UInt64 = isChecked ? peers[index].rewind() : 0
        statistics.retransmissions += again
        let direct = Set(peers.compactMap(\.replica))
        let isInTurn: Bool =
            !isCrowd || relays(to: replica, as: store.replica, among: direct, peers[index].pace)
        var isStalled: Bool = again > 0
        for entry in store.version.entries where entry.replica != store.replica && entry.replica != replica {
            if store.isSealed(entry.replica, for: version) {
                peers[index].note(entry.replica, entry.counter)
                continue
            }
            guard peers[index].known[entry.replica] < entry.counter else { continue }
            let stalls: Bool = isChecked && peers[index].stalls(entry.replica)
            isStalled = isStalled || stalls
            if stalls && isInTurn || !direct.contains(entry.replica) { peers[index].relay(entry.replica) }
        }
        guard isChecked else { return }
        let stalls: Int = isStalled ? peers[index].pace.stalls + 1 : 0
        peers[index].lastDigest = version
        peers[index].pace.stalls = stalls
        peers[index].pace.checksAt = now + Limits.gossipInterval / 2 * (1 << UInt64(min(stalls, 4)))
    }

    /// Whether this replica is one of the few whose turn it is. All rank the replicas alike, beginning after the peer.
    private func relays(to peer: ReplicaID, as own: ReplicaID, among direct: Set<ReplicaID>, _ pace: Pace)
        -> Bool
    {
        let rank: Int = direct.count { $0 != peer && $0.hash &- peer.hash < own.hash &- peer.hash }
        let groups: Int = (direct.count + Limits.gossipRelays - 1) / Limits.gossipRelays
        return rank / Limits.gossipRelays == pace.stalls % groups
    }
}

extension StateGossip.Peer {
    mutating func hear(at now: MonotonicTime) { (heardAt, pace.askedAt) = (now, nil) }
}

extension Limits {
    /// See `StateGossip.fewPeers`. So many quiet peers that differ are sent a digest in one second.
    static let gossipFewPeers = 4
    /// The replicas that relay to a peer at a time.
    static let gossipRelays = 3
    /// The fewest rounds between two digests to quiet peers that don't differ.
    static let gossipIdleRounds = 10
}
