// The clean shutdown of a replica.
//
// Theory of operation
//
//   A Raft group of two needs both replicas. Suppose that a short-lived tool runs as a second replica beside a server. The tool's
//   exit would leave the server without a quorum. A replica therefore notifies the leader before it exits.
//
//   If the remaining replicas are still a majority of the voters, the departing replica keeps its vote for its return. Otherwise
//   it gives up its vote, and regains it as a new replica would. A killed replica sends no notice, and the others wait for it,
//   because it may have entries that they lack. If the group has a witness (a voter that stores no data), a departing replica
//   always keeps its vote.

import Primitives

extension StrongReplica {
    /// Begins a clean shutdown. Once the other replicas no longer need this one, it emits the effect `leads(false)`.
    package mutating func beginShutdown(at now: Now, effects out: inout [Effect]) {
        guard isServing, let core, peers.contains(where: { $0.node != nil }) else {
            return out.append(.leads(false))
        }
        if core.isLeader {
            leavers.append(core.id)
        } else if let peerIndex = peers.firstIndex(where: { $0.node == core.leader }), core.leader != nil {
            effects.append(.send([MessageKind.leaving], to: peers[peerIndex].instance))
        } else {
            effects.append(.leads(false))
        }
        allowDepartingReplicasToExit(at: now)
        processRaftEffects(at: now)
        flushOutgoingMessages(at: now)
        drainEffects(into: &out)
    }

    mutating func handlePeerLeaveMessage(from peerIndex: Int, at now: Now) {
        guard let node = peers[peerIndex].node, let core else { return }
        guard core.isLeader else {
            // This replica is a follower. A leave message from the leader means that this replica may now exit.
            if node == core.leader { effects.append(.leads(false)) }
            return
        }
        peers[peerIndex].isLeaving = true
        if !leavers.contains(node) { leavers.append(node) }
        allowDepartingReplicasToExit(at: now)
    }

    /// On the leader, tells departing replicas that they may exit. First removes those that are learners (non-voting members)
    /// from the Raft group. Also removes those that are voters, if the remaining voters would otherwise lack a quorum.
    mutating func allowDepartingReplicasToExit(at now: Now) {
        guard !leavers.isEmpty, let core else { return }
        guard core.isLeader else {
            leavers = []
            return
        }
        let members = core.members
        guard !members.isJoint else { return }
        let present = peers.compactMap(\.node) + [core.id]
        let ending = leavers
        let isStaying = { (node: RaftNodeID) -> Bool in present.contains(node) && !ending.contains(node) }
        var staying = members.voters.filter(isStaying)
        let isEnough = staying.count > members.voters.count / 2 || members.witness != nil
        // If no voter stays, give votes to the non-voting members that do. This happens if the replica that created the Raft
        // group was a short-lived tool.
        if staying.isEmpty { staying = members.learners.filter(isStaying) }
        let voters = isEnough || staying.isEmpty ? members.voters : staying
        let learners = members.learners.filter { !leavers.contains($0) && !voters.contains($0) }
        if voters != members.voters || learners != members.learners {
            // Request the membership change. This function is called again until the change is complete.
            _ = self.core?.changeMembership(voters: voters, learners: learners, at: now.monotonic)
            return
        }
        for node in leavers {
            if node == core.id {
                self.core?.transferLeadership(at: now.monotonic)
            } else if let peer = peers.first(where: { $0.node == node }) {
                effects.append(.send([MessageKind.leaving], to: peer.instance))
            }
        }
        leavers = []
    }
}
