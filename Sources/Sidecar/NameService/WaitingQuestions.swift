// The DNS questions that have no answer yet, and who waits for each.

import Identity
import Primitives
import Workloads

/// Merges equal questions, so that a name whose server is silent takes one entry however often resolvers repeat it.
struct WaitingQuestions<Reply> {
    enum Origin: Hashable {
        case datagram(Endpoint?)
        case connection(ObjectIdentifier)
    }

    struct Asker {
        let origin: Origin
        let message: DNSQuestion
        let reply: Reply
    }

    enum Admission: Equatable {
        /// Nobody is working on this question yet.
        case new(QueryID)
        case merged
        /// The limit of questions is reached.
        case refused
    }

    private var ids: [NameQuestion: QueryID] = [:]
    private var entries: [QueryID: (question: NameQuestion, askers: [Asker])] = [:]
    private var lastNumber: UInt64 = 0
    private(set) var askerCount: Int = 0
    /// Askers that were refused or forgotten at a limit.
    private(set) var droppedCount: UInt64 = 0

    mutating func add(_ question: NameQuestion, of asker: Asker) -> Admission {
        if askerCount >= Limits.nameAskersMaximum { forgetOldestAskers() }
        if let id = ids[question] {
            if !isRepeated(asker, among: entries[id]?.askers ?? []) {
                entries[id]?.askers.append(asker)
                askerCount += 1
            }
            return .merged
        }
        guard entries.count < Limits.nameQueriesMaximum else {
            droppedCount += 1
            return .refused
        }
        lastNumber += 1
        let id = QueryID(number: lastNumber)
        ids[question] = id
        entries[id] = (question, [asker])
        askerCount += 1
        return .new(id)
    }

    /// Ends a question, and returns those who wait for its answer.
    mutating func take(_ id: QueryID) -> [Asker] {
        guard let (question, askers) = entries.removeValue(forKey: id) else { return [] }
        ids[question] = nil
        askerCount -= askers.count
        // A dictionary keeps its capacity, which an idle sidecar shouldn't hold after a burst.
        if entries.isEmpty { (ids, entries) = ([:], [:]) }
        return askers
    }

    /// Forgets the askers of a closed connection. Their questions stay until the answers arrive, for others to join.
    mutating func removeAskers(from origin: Origin) {
        for (id, entry) in entries where entry.askers.contains(where: { $0.origin == origin }) {
            let rest: [Asker] = entry.askers.filter { $0.origin != origin }
            askerCount -= entry.askers.count - rest.count
            entries[id]?.askers = rest
        }
    }

    /// Only UDP has retransmissions. Looking at the latest askers alone keeps the cost constant, and a second answer is harmless.
    private func isRepeated(_ asker: Asker, among askers: [Asker]) -> Bool {
        guard case .datagram = asker.origin else { return false }
        return askers.suffix(64).contains { $0.origin == asker.origin && $0.message.id == asker.message.id }
    }

    /// A resolver on UDP leaves without notice. The oldest askers of the most crowded question are the likeliest to have left.
    private mutating func forgetOldestAskers() {
        guard let id = entries.max(by: { $0.value.askers.count < $1.value.askers.count })?.key else { return }
        let count: Int = (entries[id]?.askers.count ?? 0) / 2
        entries[id]?.askers.removeFirst(count)
        askerCount -= count
        droppedCount += UInt64(count)
    }
}
