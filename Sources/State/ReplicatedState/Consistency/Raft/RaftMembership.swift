// A group's members and quorums: the Raft paper's cluster configuration.
//
// Theory of operation
//
//   During a membership change, the old voters (`outgoing`) and the new voters each need their own majority. A replica uses the
//   last membership in its log, whether or not it is committed.
//
//   Two data replicas and a **witness** survive the loss of any one of the three. The witness stores no data, so it can't serve
//   the entries that it acknowledges. While both replicas are voters, a commit needs both, and the witness only votes in
//   elections. When one replica is lost, an entry demotes it to learner. From that entry on, the witness counts toward commits.
//   It stores the position of the last entry that it has acknowledged, so that it never votes for a replica that lacks that
//   entry. This change needs no joint consensus, because any two quorums of consecutive memberships share a member.

package struct RaftMembership: Hashable, Sendable {
    /// The voting members. This list and the ones below are sorted and have no duplicates.
    package var voters: [RaftNodeID]
    /// The previous voters while a membership change is in progress; otherwise empty.
    package var outgoing: [RaftNodeID]
    /// Learners may become voters once they have caught up.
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

    /// Whether the witness (a member that stores no data) counts toward the commit quorum. The witness counts while only one
    /// voter is left.
    var isWitnessCounted: Bool { witness != nil && voters.count == 1 }

    func isVoter(_ id: RaftNodeID) -> Bool { voters.contains(id) || outgoing.contains(id) }

    /// All members, sorted and without duplicates.
    package var allMembers: [RaftNodeID] {
        var all: [RaftNodeID] = []
        for id in (voters + outgoing + learners + (witness.map { [$0] } ?? [])).sorted() where all.last != id
        {
            all.append(id)
        }
        return all
    }

    /// Returns the highest value reached by an election quorum: enough members to elect a leader or keep it in office.
    func valueReachedByElectionQuorum(_ value: (RaftNodeID) -> UInt64) -> UInt64 {
        let electors = voters + (witness.map { [$0] } ?? [])
        let agreed = RaftMembership.highestValueReached(by: electors.count / 2 + 1, of: electors.map(value))
        guard isJoint else { return agreed }
        return min(
            agreed, RaftMembership.highestValueReached(by: outgoing.count / 2 + 1, of: outgoing.map(value)))
    }

    /// Returns the highest value reached by a commit quorum.
    func valueReachedByCommitQuorum(_ value: (RaftNodeID) -> UInt64) -> UInt64 {
        guard witness != nil, !isWitnessCounted else { return valueReachedByElectionQuorum(value) }
        return RaftMembership.highestValueReached(by: (voters.count + 1) / 2 + 1, of: voters.map(value))
    }

    private static func highestValueReached(by count: Int, of values: [UInt64]) -> UInt64 {
        guard values.count >= count else { return 0 }
        return values.sorted(by: >)[count - 1]
    }
}
