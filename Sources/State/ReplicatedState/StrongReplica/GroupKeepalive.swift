// Proof that a replica lives while its thread runs a command.
//
// Theory of operation
//
//   A command may take seconds, during which its thread neither sends nor receives. So before it begins anything, the replica
//   gives its owner a keepalive: a leader's heartbeat, or a follower's reply to one. The owner sends it from another thread at
//   each heartbeat, for a limited time, so that a stuck replica doesn't lead indefinitely. Neither message claims anything that
//   could have changed meanwhile: no entries, no commit, no round. Raft sees them as duplicate or late messages, which it
//   tolerates.

import Primitives

package struct GroupKeepalive: Sendable {
    let term: UInt64
    let isLeading: Bool
    /// The recipients. A follower sends only to the leader.
    let peers: [InstanceID]
    /// The group's time, and when that was.
    let time: WallTime
    let since: MonotonicTime
    let heartbeat: MonotonicTime.Duration

    /// The messages to send now, if the thread has been busy since `start`. A leader loses its leadership after a command of more
    /// than 300 heartbeats (a minute), or when its disk hasn't answered for 25.
    package func messages(
        at now: MonotonicTime, busySince start: MonotonicTime, isAtDisk: Bool = false
    ) -> [(to: InstanceID, message: [UInt8])] {
        let timeout = heartbeat * (isAtDisk ? 25 : 300)
        guard start + heartbeat / 2 <= now, now < start + timeout else { return [] }
        let body: RaftMessage.Body =
            isLeading
            ? .appendEntries(.init(previous: RaftPosition(), leaderCommit: 0, round: 0, entries: []))
            : .appendEntriesReply(.init(round: 0, outcome: .matches(0)))
        let message = StrongReplica.part(
            [RaftMessage(term: term, body).framed], hasMore: false, at: time + (now - since))
        return peers.map { ($0, message) }
    }
}

extension StrongReplica {
    /// Gives the owner the current keepalive, before anything that may take long.
    mutating func leavePulse(at now: Now) {
        guard let giveAway = pulseGiven, let core else { return }
        let term = core.hardState.currentTerm
        let leader = core.leader
        let isNew = pulse.map { $0.term != term || $0.since + .seconds(1) <= now.monotonic } ?? true
        guard isNew || leader != pulseLeader || arePeersNew else { return }
        pulseLeader = leader
        arePeersNew = false
        let heard = peers.filter { $0.node != nil && (core.isLeader || $0.node == leader) }
        let pulse = GroupKeepalive(
            term: term, isLeading: core.isLeader, peers: leader == nil ? [] : heard.map(\.instance),
            time: clock.now(now).wall, since: now.monotonic, heartbeat: settings.core.heartbeatInterval)
        self.pulse = pulse
        giveAway(pulse)
    }

    /// Withdraws the keepalive, so that no peer relies on this replica.
    mutating func endPulse() {
        pulse = nil
        pulseGiven?(nil)
    }

    /// After a long command, the messages that arrived meanwhile are read before any peer times out.
    mutating func hasHeardOthers(at now: Now) -> Bool {
        let isLate = lastTurn.map { $0 + settings.core.heartbeatInterval * 2 <= now.monotonic } ?? false
        lastTurn = now.monotonic
        // Only once in a row: even if every turn is slow, peers must time out eventually.
        wasLate = isLate && !wasLate
        return !wasLate
    }
}
