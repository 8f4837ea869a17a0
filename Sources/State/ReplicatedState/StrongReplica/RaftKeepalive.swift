// Keepalive messages that show that a replica is alive while its thread runs a command.
//
// Theory of operation
//
//   A command may take seconds, during which its thread neither sends nor receives. So before starting any work, the replica
//   gives its owner a keepalive: a leader's heartbeat, or a follower's reply to one. The owner sends it from another thread at
//   each heartbeat interval, for a limited time, so that a stuck replica doesn't lead indefinitely. Neither message carries
//   anything that could have changed meanwhile: no entries, commit index or round. Raft treats them as duplicate or delayed
//   messages, which it tolerates.

import Primitives

package struct RaftKeepalive: Sendable {
    let term: UInt64
    let isLeading: Bool
    /// The replicas to which the keepalive is sent. For a follower, that is only the leader.
    let peers: [InstanceID]
    /// The wall clock time, aligned with the Raft leader's clock. `since` is the monotonic time at which it was read.
    let time: WallTime
    let since: MonotonicTime
    let heartbeat: MonotonicTime.Duration

    /// Returns the keepalives to send now for a replica whose thread has been busy since `start`. Returns none until the thread
    /// has been busy for half a heartbeat interval. So that a stuck leader gets replaced, also returns none after 300 intervals
    /// (a minute) of running a command, or 25 intervals of waiting for the disk.
    package func dueMessages(
        at now: MonotonicTime, busySince start: MonotonicTime, isWaitingForDisk isAtDisk: Bool = false
    ) -> [(to: InstanceID, message: [UInt8])] {
        let timeout = heartbeat * (isAtDisk ? 25 : 300)
        guard start + heartbeat / 2 <= now, now < start + timeout else { return [] }
        let body: RaftMessage.Body =
            isLeading
            ? .appendEntries(.init(previous: RaftLogPosition(), leaderCommit: 0, round: 0, entries: []))
            : .appendEntriesReply(.init(round: 0, outcome: .matches(0)))
        let message = StrongReplica.encodeBatchPart(
            [RaftMessage(term: term, body).framed], hasMore: false, at: time + (now - since))
        return peers.map { ($0, message) }
    }
}

extension StrongReplica {
    /// Passes an up-to-date Raft keepalive message to the callback `pulseGiven`, so that another thread can send the message
    /// while this thread is busy.
    mutating func updateKeepalive(at now: Now) {
        guard let giveAway = pulseGiven, let core else { return }
        let term = core.hardState.currentTerm
        let leader = core.leader
        let isNew = pulse.map { $0.term != term || $0.since + .seconds(1) <= now.monotonic } ?? true
        guard isNew || leader != pulseLeader || arePeersNew else { return }
        pulseLeader = leader
        arePeersNew = false
        let heard = peers.filter { $0.node != nil && (core.isLeader || $0.node == leader) }
        let pulse = RaftKeepalive(
            term: term, isLeading: core.isLeader, peers: leader == nil ? [] : heard.map(\.instance),
            time: clock.leaderAlignedTime(at: now).wall, since: now.monotonic,
            heartbeat: settings.core.heartbeatInterval)
        self.pulse = pulse
        giveAway(pulse)
    }

    /// Tells the registered callback to stop sending keepalives, so that peers no longer count this replica as alive.
    mutating func stopKeepalives() {
        pulse = nil
        pulseGiven?(nil)
    }

    /// Returns whether peer timeouts may be checked in this turn. Returns false after a pause of two heartbeats or more, so that
    /// the messages that arrived meanwhile are read first.
    mutating func shouldCheckPeerTimeouts(at now: Now) -> Bool {
        let isLate = lastTurn.map { $0 + settings.core.heartbeatInterval * 2 <= now.monotonic } ?? false
        lastTurn = now.monotonic
        // Don't skip the timeout check in two consecutive turns, so that peers time out eventually even if every turn is slow.
        wasLate = isLate && !wasLate
        return !wasLate
    }
}
