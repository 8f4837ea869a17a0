// Deferred replication to the followers that a quorum doesn't need.
//
// Theory of operation
//
//   A majority commits an entry. Replicating it to the others at the same time costs processor, network and a disk sync without
//   helping the waiting clients; if replicas share a machine, it even delays the majority. So an entry is sent at once only to as
//   many followers as the quorum needs, and to those whose own clients wait for it. The others get a batch a moment later
//   (`RaftConfiguration.deferral`), also if the first ones haven't answered by then. The followers that answer first are
//   preferred next time.

import Primitives

extension RaftCore {
    /// Returns the indices of the Raft followers that get no new log entries until `leaderState.deferredUntil`, because the
    /// quorum doesn't need them.
    mutating func peersWithDeferredReplication(at now: MonotonicTime) -> [Int] {
        guard let duration = configuration.deferral, let leaderState else { return [] }
        let peerIndices = peersNotNeededForQuorum(leaderState)
        guard !peerIndices.isEmpty else {
            self.leaderState?.deferredUntil = nil
            return []
        }
        let end = leaderState.deferredUntil ?? now + duration
        self.leaderState?.deferredUntil = end <= now ? nil : end
        return end <= now ? [] : peerIndices
    }

    private func peersNotNeededForQuorum(_ leaderState: RaftLeaderState) -> [Int] {
        let members = log.members
        guard !members.isJoint, members.witness == nil, members.voters.contains(id),
            leaderState.transfer == nil
        else { return [] }
        let voters = leaderState.peers.indices.filter { members.voters.contains(leaderState.peers[$0].id) }
        // While a voting follower is catching up, the quorum needs the other voters. So don't delay log entries to any follower.
        guard voters.allSatisfy({ leaderState.peers[$0].isStreaming }) else { return [] }
        let order = voters.sorted { one, other in
            let one = leaderState.peers[one]
            let other = leaderState.peers[other]
            return (one.hasWaitingClients ? 1 : 0, one.nextIndex, one.matchIndex) > (
                other.hasWaitingClients ? 1 : 0, other.nextIndex, other.matchIndex
            )
        }
        return order.dropFirst(members.voters.count / 2).filter {
            !leaderState.peers[$0].hasWaitingClients && leaderState.peers[$0].nextIndex <= log.last.index
        }
    }
}

extension RaftFollowerProgress {
    fileprivate var isStreaming: Bool {
        if case .streaming = mode { true } else { false }
    }

    /// Whether this follower's clients are waiting for a log entry that the leader hasn't sent to the follower yet.
    fileprivate var hasWaitingClients: Bool { max(requested, awaited) >= nextIndex }
}
