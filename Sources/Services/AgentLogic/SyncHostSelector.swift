// Chooses the hosts to which a home streams the journal of a group with `sync`. Times are in milliseconds.
//
// A host that has a session keeps it, because a new host needs a whole copy. A host is replaced when it has failed for a while or is
// no longer eligible, and its session ends only when its replacement is in sync.

package struct SyncHostSelector {
    package struct Decision: Equatable {
        package var started: [String] = []
        package var stopped: [String] = []
    }

    /// A host that has failed for this long ranks last. A shorter failure is usually a restart of that host's runner.
    private static let toleratedMilliseconds: Int = 8_000
    private static let retryMillisecondsMaximum: Int = 15_000

    /// The first and the last failure of each host since it was last in sync.
    private var failures: [String: (first: Int, last: Int)] = [:]

    package init() {}

    package mutating func recordFailure(of host: String, at now: Int) {
        failures[host] = (failures[host]?.first ?? now, now)
    }

    /// - Parameter candidates: the eligible hosts, best first.
    package mutating func decide(
        wanted count: Int, among candidates: [String], running: Set<String>, inSync: Set<String>, at now: Int
    ) -> Decision {
        // A host that returns after an absence starts afresh.
        failures = failures.filter { candidates.contains($0.key) && !inSync.contains($0.key) }
        func rank(_ candidate: (offset: Int, element: String)) -> (Int, Int, Int) {
            let failure: (first: Int, last: Int)? = failures[candidate.element]
            let isFailing: Bool =
                failure.map { $0.last - $0.first >= SyncHostSelector.toleratedMilliseconds } ?? false
            if running.contains(candidate.element) {
                return (inSync.contains(candidate.element) ? 0 : 1, 0, candidate.offset)
            }
            return isFailing
                ? (4, failure?.last ?? 0, candidate.offset) : (failure == nil ? 3 : 2, 0, candidate.offset)
        }
        let chosen: [String] = candidates.enumerated().sorted { rank($0) < rank($1) }.prefix(count).map(
            \.element)
        func isRetryDue(_ host: String) -> Bool {
            failures[host].map {
                now - $0.last
                    >= min(250 + ($0.last - $0.first) / 4, SyncHostSelector.retryMillisecondsMaximum)
            } ?? true
        }
        let isComplete: Bool = chosen.count == count && chosen.allSatisfy(inSync.contains)
        return Decision(
            started: chosen.filter { !running.contains($0) && isRetryDue($0) },
            stopped: isComplete ? running.subtracting(chosen).sorted() : [])
    }
}
