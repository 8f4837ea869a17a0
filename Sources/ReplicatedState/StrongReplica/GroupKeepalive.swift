// Proof that a replica lives while its thread runs a command.
//
// Theory of operation
//
//   A command may take seconds, and the thread that runs it hears and says nothing meanwhile. So the replica leaves with its
//   owner what others are to hear in that time, before it begins anything: a leader's heartbeat, or a follower's answer to
//   one. The owner says it from another thread with each heartbeat, for a while at most: a replica that is stuck doesn't lead
//   indefinitely. Both messages claim nothing that could have changed meanwhile: no entries, no commit, no round. To the core
//   they are what comes twice or late, which it bears.

import Primitives

package struct GroupKeepalive: Sendable {
    let term: UInt64
    let isLeading: Bool
    /// Who hears it: of a follower the leader alone.
    let peers: [InstanceID]
    /// The group's time, and when that was.
    let time: WallTime
    let since: MonotonicTime
    let heartbeat: MonotonicTime.Duration

    /// What is to be said now, where the thread has been busy since `start`. A command of more than 300 heartbeats, a minute,
    /// costs the leader its office, and so does a disk that hasn't answered for 25.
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
    /// Leaves the pulse as it is now with the owner, before anything that may take long.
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

    /// Nobody is to depend on this replica.
    mutating func endPulse() {
        pulse = nil
        pulseGiven?(nil)
    }

    /// A command may have taken long. What others have said meanwhile is heard before anybody is given up.
    mutating func hasHeardOthers(at now: Now) -> Bool {
        let isLate = lastTurn.map { $0 + settings.core.heartbeatInterval * 2 <= now.monotonic } ?? false
        lastTurn = now.monotonic
        // Once: where everything is slow, too, somebody has to be given up in the end.
        wasLate = isLate && !wasLate
        return !wasLate
    }
}
