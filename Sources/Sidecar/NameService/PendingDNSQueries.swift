// The unanswered DNS queries, and the clients that are waiting for each.

import Identity
import Primitives
import Workloads

/// Merges identical DNS queries, so that a name whose server doesn't respond uses one entry however often resolvers retry.
struct PendingDNSQueries<Reply> {
    enum ClientSource: Hashable {
        case datagram(Endpoint?)
        case connection(ObjectIdentifier)
    }

    struct WaitingClient {
        let origin: ClientSource
        let message: DNSQuestion
        let reply: Reply
    }

    enum AddResult: Equatable {
        /// No identical query is pending, so this one must be resolved.
        case new(DNSQueryID)
        case merged
        /// The limit on pending queries has been reached.
        case refused
    }

    private var ids: [NameServiceQuery: DNSQueryID] = [:]
    private var entries: [DNSQueryID: (question: NameServiceQuery, askers: [WaitingClient])] = [:]
    private var lastNumber: UInt64 = 0
    private(set) var askerCount: Int = 0
    /// The number of waiting clients that were refused or evicted because of a limit.
    private(set) var droppedCount: UInt64 = 0

    mutating func add(_ question: NameServiceQuery, for asker: WaitingClient) -> AddResult {
        if askerCount >= Limits.nameAskersMaximum { evictOldestClientsOfBusiestQuery() }
        if let id = ids[question] {
            if !isRetransmission(asker, ofAnyIn: entries[id]?.askers ?? []) {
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
        let id = DNSQueryID(number: lastNumber)
        ids[question] = id
        entries[id] = (question, [asker])
        askerCount += 1
        return .new(id)
    }

    /// Removes a pending query, and returns the clients that are waiting for its answer.
    mutating func removeQuery(_ id: DNSQueryID) -> [WaitingClient] {
        guard let (question, askers) = entries.removeValue(forKey: id) else { return [] }
        ids[question] = nil
        askerCount -= askers.count
        // Release the dictionaries' capacity, so that an idle sidecar doesn't hold it after a burst.
        if entries.isEmpty { (ids, entries) = ([:], [:]) }
        return askers
    }

    /// Removes the waiting clients of a closed connection. Their queries stay pending until answered, so that identical queries
    /// can still be merged with them.
    mutating func removeClients(from origin: ClientSource) {
        for (id, entry) in entries where entry.askers.contains(where: { $0.origin == origin }) {
            let rest: [WaitingClient] = entry.askers.filter { $0.origin != origin }
            askerCount -= entry.askers.count - rest.count
            entries[id]?.askers = rest
        }
    }

    /// Returns whether `asker` is a UDP retransmission. Only the latest clients are checked, which bounds the cost; a duplicate
    /// response is harmless.
    private func isRetransmission(_ asker: WaitingClient, ofAnyIn askers: [WaitingClient]) -> Bool {
        guard case .datagram = asker.origin else { return false }
        return askers.suffix(64).contains { $0.origin == asker.origin && $0.message.id == asker.message.id }
    }

    /// Evicts the older half of the clients of the query that has the most. UDP clients give up without notice, and the oldest
    /// are the likeliest to have done so.
    private mutating func evictOldestClientsOfBusiestQuery() {
        guard let id = entries.max(by: { $0.value.askers.count < $1.value.askers.count })?.key else { return }
        let count: Int = (entries[id]?.askers.count ?? 0) / 2
        entries[id]?.askers.removeFirst(count)
        askerCount -= count
        droppedCount += UInt64(count)
    }
}
