// The retention limits for flow records: `records-kept: 128MiB,days=90`.
//
// Theory of operation
//
//   A running instance limits its own records by rotating through four files (`FlowRecordFileAppender`). The next sidecar that
//   writes records also removes the records of exited instances, one instance at a time, oldest first (`FlowRecordCleanupPlanner`).
//   A sidecar notes both kinds of removal in its own records, and signs that line like any other.

import Identity
import Primitives

package struct FlowRecordRetentionLimits: Hashable, Sendable, CustomStringConvertible {
    /// The size limit for a workload's records, including those of its exited instances.
    package var bytes: UInt64
    package var days: UInt64

    package init(bytes: UInt64 = 128 << 20, days: UInt64 = 90) {
        self.bytes = bytes
        self.days = days
    }

    /// The limits as written in a configuration.
    package var description: String {
        OutputRetention(bytes: bytes).description
            + (days == FlowRecordRetentionLimits().days ? "" : ",days=\(days)")
    }

    /// The size limit for one file, chosen so that a running instance's files take half of `bytes`.
    package var fileBytes: Int { Int(clamping: bytes / UInt64(2 * Limits.recordFilesMaximum)) }
}

extension ConfigurationGrammar {
    /// Parses `128MiB` or `128MiB,days=90`.
    package static func parseRecordRetention(_ text: String) throws(ConfigurationError)
        -> FlowRecordRetentionLimits
    {
        let parts = text.lowercased().split(separator: ",", omittingEmptySubsequences: false).map(String.init)
        let least = Limits.recordBoundMinimum
        let most = Limits.recordBoundMaximum
        guard let bytes = parseByteCount(parts[0]), bytes >= Double(least), bytes <= Double(most) else {
            throw ConfigurationError(
                "\"\(parts[0])\" is not a valid size for records",
                fix: "write \(least >> 20)MiB to \(most >> 40)TiB")
        }
        var bound = FlowRecordRetentionLimits(bytes: UInt64(bytes))
        for option in parts.dropFirst() {
            guard option.hasPrefix("days="), let days = UInt64(option.dropFirst(5)),
                (1...Limits.recordDaysMaximum).contains(days)
            else {
                throw ConfigurationError(
                    "invalid records-kept option \"\(option)\"",
                    fix: "use days=N, with N from 1 to \(Limits.recordDaysMaximum)")
            }
            bound.days = days
        }
        return bound
    }
}

extension FlowRecordRetentionLimits {
    var item: CBOR { .array([.unsigned(bytes), .unsigned(days)]) }

    init(_ item: CBOR) throws(CBORError) {
        let fields = try CBORFields(array: item, of: "records-kept")
        bytes = try fields.unsigned(0, in: Limits.recordBoundMinimum...Limits.recordBoundMaximum)
        days = try fields.unsigned(1, in: 1...Limits.recordDaysMaximum)
    }
}

/// Selects the records of exited instances that are to be removed.
package struct FlowRecordCleanupPlanner {
    /// The records files of one instance.
    package struct InstanceRecordFiles: Hashable, Sendable {
        /// The workload, as `namespace/name`.
        package var workload: String
        package var instance: String
        /// The size on disk.
        package var bytes: UInt64
        /// The time of the last modification, in seconds since 1970.
        package var modified: Int64
        package var isRunning: Bool

        package init(workload: String, instance: String, bytes: UInt64, modified: Int64, isRunning: Bool) {
            self.workload = workload
            self.instance = instance
            self.bytes = bytes
            self.modified = modified
            self.isRunning = isRunning
        }
    }

    /// The retention limits that differ from the default, by workload name. The host-wide limit doesn't apply to these workloads.
    package var bounds: [String: FlowRecordRetentionLimits]

    package init(bounds: [String: FlowRecordRetentionLimits] = [:]) { self.bounds = bounds }

    /// Returns the instances whose records are to be removed. The newest records are retained, within each workload's own limit
    /// and the host-wide limit.
    ///
    /// - Parameter now: seconds since 1970.
    package func recordsToRemove(_ all: [InstanceRecordFiles], at now: Int64) -> [InstanceRecordFiles] {
        var (used, counts) = ([String: UInt64](), [String: Int]())
        var host: UInt64 = 0
        var over: [InstanceRecordFiles] = []
        let ended = all.filter { !$0.isRunning }.sorted {
            ($0.modified, $0.instance) > ($1.modified, $1.instance)
        }
        for series in all.filter(\.isRunning) + ended {
            let own = bounds[series.workload]
            let bound = own ?? FlowRecordRetentionLimits()
            let bytes = used[series.workload, default: 0]
            let count = counts[series.workload, default: 0]
            let isKept =
                series.isRunning
                || bytes + series.bytes <= bound.bytes && count < Limits.recordSeriesMaximum
                    && now - series.modified <= Int64(bound.days) * 86_400
                    && (own != nil || host + series.bytes <= Limits.recordHostBytesMaximum)
            guard isKept else {
                over.append(series)
                // If this instance's records don't fit, treat the workload's size limit as reached. Otherwise an older instance
                // with smaller records would still fit, and would outlast this newer one.
                if bytes + series.bytes > bound.bytes { used[series.workload] = bound.bytes }
                continue
            }
            used[series.workload] = bytes + series.bytes
            counts[series.workload] = count + 1
            if own == nil { host += series.bytes }
        }
        return over
    }
}

/// A summary of the flow records that were deleted for one workload's exited instances. The summary is written to a records file.
package struct RemovedFlowRecordsSummary: Hashable, Sendable {
    package var workload: String
    package var instances: Int
    package var bytes: UInt64
    /// The time at which the newest of the removed records was written.
    package var until: WallTime

    package init(workload: String, instances: Int, bytes: UInt64, until: WallTime) {
        self.workload = workload
        self.instances = instances
        self.bytes = bytes
        self.until = until
    }

    /// Returns one summary per workload, sorted by workload name.
    package static func summariesPerWorkload(of series: [FlowRecordCleanupPlanner.InstanceRecordFiles])
        -> [RemovedFlowRecordsSummary]
    {
        Dictionary(grouping: series, by: \.workload).map { workload, series in
            RemovedFlowRecordsSummary(
                workload: workload, instances: series.count, bytes: series.reduce(0) { $0 + $1.bytes },
                until: WallTime(milliseconds: (series.map(\.modified).max() ?? 0) * 1_000))
        }.sorted { $0.workload < $1.workload }
    }
}

extension Limits {
    /// The bounds of `records-kept`, in bytes.
    package static let recordBoundMinimum: UInt64 = 1 << 20
    package static let recordBoundMaximum: UInt64 = 1 << 40
    package static let recordDaysMaximum: UInt64 = 36_500
    /// The maximum number of instances of one workload whose records are retained.
    package static let recordSeriesMaximum = 4_096
    /// The size limit for the records of all of a user's workloads together, except those that set their own limit.
    package static let recordHostBytesMaximum: UInt64 = 1 << 30
}
