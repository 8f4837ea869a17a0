import Primitives

extension RaftCore {
    /// Whether a membership change may begin: the previous change is complete, and this leader has committed an entry of its own term.
    private var canChangeMembership: Bool {
        guard let leaderState else { return false }
        return commitIndex >= leaderState.first && log.membersIndex <= commitIndex && !log.members.isJoint
    }

    /// Starts a change of the Raft group's members, using joint consensus if the voters change. While the group has a witness (a
    /// voter without data), only the non-voting members can change.
    ///
    /// - Returns: false if the change is invalid, or can't begin now.
    package mutating func changeMembership(
        voters: [RaftNodeID], learners: [RaftNodeID], at now: MonotonicTime
    ) -> Bool {
        let members = log.members
        guard canChangeMembership, !voters.isEmpty, members.witness == nil || voters == members.voters else {
            return false
        }
        var next = RaftMembership(
            voters: voters, learners: learners.filter { !voters.contains($0) }, witness: members.witness)
        guard next != members else { return true }
        if next.voters != members.voters, mutant != .changesAtOnce { next.outgoing = members.voters }
        appendEntry(.members(next))
        syncPeersWithMembership(at: now)
        return true
    }

    /// Adds a witness (a voter without data) to a Raft group of two other voters, or removes the witness. No joint consensus is
    /// needed, because a commit requires those two voters both before and after the change.
    ///
    /// - Returns: false if the change is invalid, or can't begin now.
    package mutating func changeWitness(to witness: RaftNodeID?, at now: MonotonicTime) -> Bool {
        var members = log.members
        guard canChangeMembership, members.voters.count == 2, (members.witness == nil) != (witness == nil)
        else {
            return false
        }
        members.witness = witness
        members.learners.removeAll { $0 == witness }
        appendEntry(.members(members))
        syncPeersWithMembership(at: now)
        return true
    }

    /// Keeps the non-voting member `id` from becoming a voter until `time`, because that member may leave soon.
    package mutating func delayLearnerPromotion(_ id: RaftNodeID, until time: MonotonicTime) {
        learnersUntil[id] = time
    }

    /// Completes a membership change once its joint configuration is committed.
    mutating func leaveJointConsensus() {
        guard let leaderState, commitIndex >= leaderState.first, log.membersIndex <= commitIndex else {
            return
        }
        var members = log.members
        if members.isJoint {
            members.outgoing = []
            appendEntry(.members(members))
        }
    }

    /// Adjusts the Raft group's members, on the leader. Non-voting members that have caught up become voters, and unresponsive
    /// voters are replaced. A witness (a voter without data) is removed if it is unresponsive. With two voters and a witness, an
    /// unresponsive voter loses its vote. A leader that is no longer a voter steps down.
    mutating func promoteOrDemoteMembersAsLeader(at now: MonotonicTime) {
        guard let leaderState else { return }
        var members = log.members
        if !members.isVoter(id), log.membersIndex <= commitIndex {
            return becomeFollower(nil, term: hardState.currentTerm, at: now)
        }
        let timeout = configuration.electionTimeout * 2
        let gone = disconnected
        let present = { (id: RaftNodeID) -> Bool in
            leaderState.peer(id).map { !gone.contains(id) && now < $0.heardAt + timeout } ?? false
        }
        // Take the vote from an unresponsive member only while the witness (the voter without data) is reachable. Without the
        // witness, nothing could be committed afterwards.
        let witness = members.witness.flatMap { leaderState.peer($0) }
        if let witness, now < witness.heardAt + configuration.heartbeatInterval * 3,
            members.voters.count == 2,
            let silent = members.voters.first(where: { $0 != id && !present($0) })
        {
            members.voters = [id]
            members.learners = (members.learners + [silent]).sorted()
            appendEntry(.members(members))
            return syncPeersWithMembership(at: now)
        }
        guard canChangeMembership else { return }
        if let witness, witness.heardAt + configuration.replacement <= now, changeWitness(to: nil, at: now) {
            return
        }
        // Keep a voter that joint consensus has removed as a peer while it is reachable, until it has received the entry that
        // removes it.
        let all = members.allMembers
        let index = log.membersIndex
        self.leaderState?.peers.removeAll {
            !all.contains($0.id) && ($0.matchIndex >= index || !present($0.id))
        }
        let ready = members.learners.filter {
            (leaderState.peer($0)?.matchIndex ?? 0) + 8 >= log.last.index && present($0)
                && learnersUntil[$0].map { $0 <= now } ?? true
        }
        let silent = members.voters.filter { voter in
            voter != id && members.witness == nil
                && leaderState.peer(voter).map { $0.heardAt + configuration.replacement <= now } ?? false
        }
        let most = members.witness == nil ? configuration.votersMaximum : 2
        let room = max(0, most - members.voters.count)
        guard let first = ready.first, room > 0 || !silent.isEmpty else { return }
        // Voters leave one at a time; several may join at once.
        let coming = room > 0 ? Array(ready.prefix(room)) : [first]
        if room == 0 { members.voters.removeAll { $0 == silent[0] } }
        if members.witness == nil, mutant != .changesAtOnce { members.outgoing = log.members.voters }
        members.voters = (members.voters + coming).sorted()
        members.learners.removeAll { coming.contains($0) }
        appendEntry(.members(members))
        syncPeersWithMembership(at: now)
    }

    mutating func syncPeersWithMembership(at now: MonotonicTime) {
        guard let leaderState else { return }
        let others = log.members.allMembers.filter { $0 != id }
        let last = log.last.index
        self.leaderState?.peers = others.map { other in
            leaderState.peer(other) ?? RaftFollowerProgress(id: other, nextIndex: last, heardAt: now)
        }
    }
}
