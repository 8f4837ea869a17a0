import Primitives
import ReplicatedState

/// What all replicas together have done, checked as it happens: one leader a term, one vote a term, logs that match,
/// leaders that have all that was committed, one history of committed entries, and one state behind each.
final class RaftLedger {
    private struct Place: Hashable {
        var term: UInt64
        var number: UInt64
    }

    private struct Request: Hashable {
        var node: RaftNodeID
        var life: UInt64
        var number: UInt64
    }

    private(set) var violation: String?
    private var leaders: [UInt64: Int] = [:]
    /// By term and voter.
    private var votes: [Place: RaftNodeID] = [:]
    /// By term and index, with the term of the entry before.
    private var entries: [Place: (entry: RaftEntry, previous: UInt64?)] = [:]
    private(set) var committed: [(entry: RaftEntry, in: UInt64)] = []
    private var states: [Registers] = []
    private var requests: Set<Request> = []
    /// Of the last membership that is committed.
    private(set) var voters: Int?
    private(set) var elections = 0
    private(set) var images = 0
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
        case .vote(let vote) where vote.isGranted && !vote.isTrial: candidate = to
        case .ask(let ask) where !ask.isTrial: candidate = replica.configuration.id
        default: return
        }
        let place = Place(term: message.term, number: UInt64(replica.index))
        if let other = votes.updateValue(candidate, forKey: place), other != candidate {
            report("replica \(replica.index) votes twice in term \(message.term)")
        }
    }

    func see(_ record: RaftRecord, of replica: SimulatedRaft) {
        guard case .entry(let index, let entry) = record else { return }
        let previous = replica.core?.term(at: index - 1)
        let place = Place(term: entry.term, number: index)
        guard let known = entries.updateValue((entry, previous), forKey: place) else { return }
        if known.entry != entry || known.previous != previous {
            report("replica \(replica.index) has another entry \(index) of term \(entry.term), or before it")
        }
    }

    func see(
        _ index: UInt64, _ entry: RaftEntry, isRepeated: Bool, _ registers: Registers,
        of replica: SimulatedRaft
    ) {
        let place = Int(index) - 1
        if place < committed.count {
            if committed[place].entry != entry {
                report("replica \(replica.index) commits another entry \(index) than was committed")
            }
            return see(index, registers, of: replica)
        }
        guard place == committed.count else {
            return report("entry \(index) is committed before its forerunner")
        }
        committed.append((entry, replica.core?.promise.term ?? 0))
        states.append(registers)
        if case .members(let members) = entry.content {
            memberships += 1
            voters = members.voters.count
        }
        guard case .changes(let tag, _, _) = entry.content, !isRepeated else { return }
        let request = Request(node: tag.node, life: tag.life, number: tag.number)
        if !requests.insert(request).inserted {
            report("request \(tag.number) of \(tag.node.number) runs twice")
        }
    }

    /// Behind an entry all replicas have the same state.
    func see(_ index: UInt64, _ registers: Registers, of replica: SimulatedRaft) {
        guard index > 0, index <= states.count else { return }
        if states[Int(index) - 1] != registers {
            report("replica \(replica.index) has another state behind entry \(index)")
        }
    }

    func countImage() { images += 1 }
}
