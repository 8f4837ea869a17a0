// Deduplicates a workload's refused attempts: each distinct refusal is recorded once, and its repeats are counted.

import Primitives

package struct RefusedAttemptCounter: Sendable {
    package struct RefusalTally: Sendable {
        /// The record of the first occurrence.
        package let record: FlowRecord
        package var last: WallTime
        package var count: UInt64
    }

    private struct RefusedNameAndRule: Hashable {
        var name: String
        var rule: String
    }

    private var entries: [RefusedNameAndRule: RefusalTally] = [:]
    private let room: Int

    package init(room: Int = Limits.refusalsMaximum) { self.room = room }

    /// The entries, with the most recently refused first.
    package var sorted: [RefusalTally] {
        entries.values.sorted {
            ($0.last.milliseconds, $0.record.attempt?.name ?? "")
                > ($1.last.milliseconds, $1.record.attempt?.name ?? "")
        }
    }

    /// Once the table is full, further refusals are counted together under this name.
    package static let others = "others"

    /// Counts a refusal.
    ///
    /// - Parameter isSecondHalf: true if the attempt accompanies another, as an AAAA query accompanies an A query. Such an
    ///   attempt isn't counted as a repeat.
    /// - Returns: the flow record to write, or nil if the same refusal was already recorded.
    package mutating func countRefusal(_ record: FlowRecord, isCompanionQuery isSecondHalf: Bool = false)
        -> FlowRecord?
    {
        guard var attempt = record.attempt else { return record }
        var key = RefusedNameAndRule(name: attempt.name, rule: record.rule)
        if entries[key] == nil, entries.count >= room {
            key = RefusedNameAndRule(name: RefusedAttemptCounter.others, rule: "")
            attempt.name = RefusedAttemptCounter.others
        }
        guard let index = entries.index(forKey: key) else {
            let first: FlowRecord = record.with(attempt: attempt)
            entries[key] = RefusalTally(record: first, last: record.time, count: attempt.count)
            return first
        }
        if !isSecondHalf { entries.values[index].count += 1 }
        entries.values[index].last = record.time
        return nil
    }

    /// Returns a record with the total count for each refusal that occurred more than once, and empties the table.
    package mutating func takeRepeatedRefusalRecords() -> [FlowRecord] {
        defer { entries = [:] }
        return sorted.reversed().filter { $0.count > 1 }.map { tally in
            var attempt: FlowRecord.Attempt? = tally.record.attempt
            attempt?.count = tally.count
            return tally.record.with(time: tally.last, event: .repeated, attempt: attempt)
        }
    }
}

extension Limits {
    /// The maximum number of distinct refused names and ports that are tracked for one workload.
    package static let refusalsMaximum = 256
}
