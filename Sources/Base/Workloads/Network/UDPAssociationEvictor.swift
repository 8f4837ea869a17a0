import Identity
import Primitives

/// Makes room in a full table of UDP associations. A resolver uses a new port for each query, so most entries are finished long
/// before they expire. An evicted client gets a new association with its next datagram.
package struct UDPAssociationEvictor: Sendable {
    private var nextAttempt = MonotonicTime(nanoseconds: 0)

    package init() {}

    /// Returns up to about an eighth of the associations, choosing those that have been idle longest.
    ///
    /// - Parameter all: each association with the time of its last use. After a call that finds too few idle associations,
    ///   calls in the next 20 ms return none without evaluating this argument.
    package mutating func selectIdleAssociations<Key>(
        from all: @autoclosure () -> [(Key, MonotonicTime)], at now: MonotonicTime
    ) -> [Key] {
        guard now >= nextAttempt else { return [] }
        let entries: [(Key, MonotonicTime)] = all()
        let share: Int = entries.count / 8 + 1
        let idle: [(Key, MonotonicTime)] = entries.filter { now - $0.1 >= Limits.associationIdleLeast }
        if idle.count < share { nextAttempt = now + .milliseconds(20) }
        return idle.sorted { $0.1 < $1.1 }.prefix(share).map(\.0)
    }
}
