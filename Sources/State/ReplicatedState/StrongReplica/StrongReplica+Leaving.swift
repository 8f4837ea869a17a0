// The clean shutdown of a replica.
//
// Theory of operation
//
//   A group of two needs both replicas, so a tool that ran briefly beside a server would leave it without a quorum. A replica
//   therefore tells the leader before it ends. If the remaining replicas are still a majority of the voters, nothing changes, and
//   it keeps its vote for its return. Otherwise it gives up its vote, and regains one as a newcomer does. A killed replica says
//   nothing, and the others wait for it, since it may have entries that they lack. With a witness a replica simply leaves.

import Primitives

extension StrongReplica {
    /// The process is to end soon. `leads(false)` says that the others
    /// do without it.
    package mutating func leave(at now: Now, effects out: inout [Effect]) {
        guard isServing, let core, peers.contains(where: { $0.node != nil }) else {
            return out.append(.leads(false))
        }
        if core.isLeader {
            leavers.append(core.id)
        } else if let peerIndex = peers.firstIndex(where: { $0.node == core.leader }), core.leader != nil {
            effects.append(.send([Message.leaving], to: peers[peerIndex].instance))
        } else {
            effects.append(.leads(false))
        }
        release(at: now)
        turn(at: now)
        sendMessages(at: now)
        take(&out)
    }

    mutating func takeLeaving(from peerIndex: Int, at now: Now) {
        guard let node = peers[peerIndex].node, let core else { return }
        guard core.isLeader else {
            // The leader's answer.
            if node == core.leader { effects.append(.leads(false)) }
            return
        }
        peers[peerIndex].isLeaving = true
        if !leavers.contains(node) { leavers.append(node) }
        release(at: now)
    }

    /// Releases the leaving replicas, after changing the membership if the others couldn't do without them.
    mutating func release(at now: Now) {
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
        // A tool may have begun the state, with the others beside it.
        if staying.isEmpty { staying = members.learners.filter(isStaying) }
        let voters = isEnough || staying.isEmpty ? members.voters : staying
        let learners = members.learners.filter { !leavers.contains($0) && !voters.contains($0) }
        if voters != members.voters || learners != members.learners {
            // This function runs again until the change is complete.
            _ = self.core?.change(voters: voters, learners: learners, at: now.monotonic)
            return
        }
        for node in leavers {
            if node == core.id {
                self.core?.transferLeadership(at: now.monotonic)
            } else if let peer = peers.first(where: { $0.node == node }) {
                effects.append(.send([Message.leaving], to: peer.instance))
            }
        }
        leavers = []
    }
}
