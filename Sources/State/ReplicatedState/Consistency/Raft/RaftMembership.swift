// A group's members and quorums: the paper's cluster configuration.
//
// Theory of operation
//
//   While members change, the old voters (`outgoing`) and the new ones decide together: each half needs a
//   majority of its own. A replica goes by the last membership in its log, committed or not.
//
//   Two replicas with the state and a **witness** survive the loss of any one of the three. The witness holds
//   no state, so what it has acknowledged nobody could serve. While both replicas are voters a commit needs both,
//   and the witness only votes. The loss of one is an entry that makes it a learner; from that entry on the
//   witness counts, and it keeps the position of the last entry that it has acknowledged, so that it never votes
//   for a replica that lacks it. Here one step is enough, without a joint consensus: any two quorums of
//   neighbouring memberships share a member.

package struct RaftMembership: Hashable, Sendable {
    /// Each list is sorted, without repetitions.
    package var voters: [RaftNodeID]
    /// The voters before a change that isn't complete.
    package var outgoing: [RaftNodeID]
    /// Learners become voters once they have caught up.
    package var learners: [RaftNodeID]
    package var witness: RaftNodeID?

    package init(
        voters: [RaftNodeID] = [], outgoing: [RaftNodeID] = [], learners: [RaftNodeID] = [],
        witness: RaftNodeID? = nil
    ) {
        self.voters = voters.sorted()
        self.outgoing = outgoing.sorted()
        self.learners = learners.sorted()
        self.witness = witness
    }

    package var isJoint: Bool { !outgoing.isEmpty }

    /// The witness counts for commits.
    var isWitnessCounted: Bool { witness != nil && voters.count == 1 }

    func isVoter(_ id: RaftNodeID) -> Bool { voters.contains(id) || outgoing.contains(id) }

    /// All, sorted, each once.
    package var all: [RaftNodeID] {
        var all: [RaftNodeID] = []
        for id in (voters + outgoing + learners + (witness.map { [$0] } ?? [])).sorted() where all.last != id
        {
            all.append(id)
        }
        return all
    }

    /// The highest value that enough members have reached for one of them to lead, or to go on leading.
    func electionQuorumValue(_ value: (RaftNodeID) -> UInt64) -> UInt64 {
        let electors = voters + (witness.map { [$0] } ?? [])
        let agreed = RaftMembership.reached(by: electors.count / 2 + 1, of: electors.map(value))
        guard isJoint else { return agreed }
        return min(agreed, RaftMembership.reached(by: outgoing.count / 2 + 1, of: outgoing.map(value)))
    }

    /// The highest value that enough members have reached for it to be committed.
    func commitQuorumValue(_ value: (RaftNodeID) -> UInt64) -> UInt64 {
        guard witness != nil, !isWitnessCounted else { return electionQuorumValue(value) }
        return RaftMembership.reached(by: (voters.count + 1) / 2 + 1, of: voters.map(value))
    }

    private static func reached(by count: Int, of values: [UInt64]) -> UInt64 {
        guard values.count >= count else { return 0 }
        return values.sorted(by: >)[count - 1]
    }
}
