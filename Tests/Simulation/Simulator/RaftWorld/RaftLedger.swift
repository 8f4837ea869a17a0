import Primitives
import ReplicatedState

/// Checks Raft's invariants over all replicas as they run: one leader a term, one vote a term, logs that match,
/// leaders that have all that was committed, one history of committed entries, and one state after each.
final class RaftLedger {
    private struct TermKey: Hashable {
        var term: UInt64
        var number: UInt64
    }

    private struct Request: Hashable {
        var node: RaftNodeID
        var incarnation: UInt64
        var number: UInt64
    }

    private(set) var violation: String?
    private var leaders: [UInt64: Int] = [:]
    /// By term and voter.
    private var votes: [TermKey: RaftNodeID] = [:]
    /// By term and index, with the term of the entry before.
    private var entries: [TermKey: (entry: RaftEntry, previous: UInt64?)] = [:]
    private(set) var committed: [(entry: RaftEntry, in: UInt64)] = []
    private var states: [Registers] = []
    private var requests: Set<Request> = []
    /// The number of voters in the last committed membership.
    private(set) var voters: Int?
    private(set) var elections = 0
    private(set) var snapshots = 0
    private(set) var memberships = 0

    func report(_ text: String) { if violation == nil { violation = text } }

    func see(leaderOf term: UInt64, _ replica: SimulatedRaft) {
        elections += 1
        if let other = leaders.updateValue(replica.index, forKey: term), other != replica.index {
            report("replicas \(other) and \(replica.index) both lead term \(term)")
        }
        guard let last = committed.lastIndex(where: { $0.in < term }) else { return }
        if replica.core?.term(at: UInt64(last + 1)) != committed[last].entry.term {
            report(
                "replica \(replica.index) leads term \(term) without entry \(last + 1), which is committed")
        }
    }

    func see(_ message: RaftMessage, to: RaftNodeID, of replica: SimulatedRaft) {
        let candidate: RaftNodeID
        switch message.body {
        case .requestVoteReply(let vote) where vote.isGranted && !vote.isPreVote: candidate = to
        case .requestVote(let ask) where !ask.isPreVote: candidate = replica.configuration.id
        default: return
        }
        let key = TermKey(term: message.term, number: UInt64(replica.index))
        if let other = votes.updateValue(candidate, forKey: key), other != candidate {
            report("replica \(replica.index) votes twice in term \(message.term)")
        }
    }

    func see(_ record: RaftDiskRecord, of replica: SimulatedRaft) {
        guard case .entry(let index, let entry) = record else { return }
        let previous = replica.core?.term(at: index - 1)
        let key = TermKey(term: entry.term, number: index)
        guard let known = entries.updateValue((entry, previous), forKey: key) else { return }
        if known.entry != entry || known.previous != previous {
            report("replica \(replica.index) has another entry \(index) of term \(entry.term), or before it")
        }
    }

    func see(
        _ index: UInt64, _ entry: RaftEntry, isRepeated: Bool, _ registers: Registers,
        of replica: SimulatedRaft
    ) {
        let offset = Int(index) - 1
        if offset < committed.count {
            if committed[offset].entry != entry {
                report("replica \(replica.index) commits another entry \(index) than was committed")
            }
            return see(index, registers, of: replica)
        }
        guard offset == committed.count else {
            return report("entry \(index) is committed before its forerunner")
        }
        committed.append((entry, replica.core?.hardState.currentTerm ?? 0))
        states.append(registers)
        if case .members(let members) = entry.content {
            memberships += 1
            voters = members.voters.count
        }
        guard case .changes(let tag, _, _) = entry.content, !isRepeated else { return }
        let request = Request(node: tag.node, incarnation: tag.incarnation, number: tag.number)
        if !requests.insert(request).inserted {
            report("request \(tag.number) of \(tag.node.number) runs twice")
        }
    }

    /// After an entry all replicas have the same state.
    func see(_ index: UInt64, _ registers: Registers, of replica: SimulatedRaft) {
        guard index > 0, index <= states.count else { return }
        if states[Int(index) - 1] != registers {
            report("replica \(replica.index) has another state behind entry \(index)")
        }
    }

    func countSnapshot() { snapshots += 1 }
}
