// The traffic weights of a workload's versions, which the signed policy sets for all callers in the domain.
//
// A split neither allows nor denies anything. Readers that don't know the field ignore it and behave as if there were no split.

import Identity
import Primitives
import Workloads

package struct TrafficSplit: Hashable, Sendable {
    package struct VersionWeight: Hashable, Sendable {
        /// The version prefix as written. `VersionPrefix` defines which versions it matches.
        package var version: String
        /// The version's weight, relative to the sum of all weights.
        package var weight: UInt32

        package init(_ version: String, _ weight: UInt32) {
            self.version = version
            self.weight = weight
        }
    }

    package var workload: WorkloadName
    package var shares: [VersionWeight]
    /// The time at which the weights were set. Earlier traffic isn't counted toward them.
    package var since: WallTime

    package init(_ workload: WorkloadName, _ shares: [VersionWeight], since: WallTime) {
        self.workload = workload
        self.shares = shares
        self.since = since
    }
}

/// A traffic split, prepared for choosing versions.
package struct ParsedTrafficSplit: Sendable {
    package let split: TrafficSplit
    package var since: WallTime { split.since }
    package let versions: [VersionPrefix]
    package let weights: [UInt64]

    package init(_ split: TrafficSplit) {
        self.split = split
        let known = split.shares.compactMap { share in
            VersionPrefix(share.version).map { ($0, UInt64(share.weight)) }
        }
        versions = known.map(\.0)
        weights = known.map(\.1)
    }

    /// Returns the index of the longest entry of `versions` that is a prefix of `version`, or nil if there is none.
    package func shareIndex(of version: VersionPrefix?) -> Int? {
        guard let version else { return nil }
        return versions.indices.filter { versions[$0].isPrefix(of: version) }
            .max { versions[$0].label.utf8.count < versions[$1].label.utf8.count }
    }
}

extension TrafficSplit {
    var item: CBOR {
        .array([
            .text(workload.description), since.item,
            .array(shares.map { .array([.text($0.version), .unsigned(UInt64($0.weight))]) }),
        ])
    }

    init(_ item: CBOR) throws(CBORError) {
        let fields = try CBORFields(array: item, of: "splits", count: 3)
        workload = try fields.text(0, as: WorkloadName.init(written:))
        since = try fields.wallTime(1)
        shares = try fields.list(2) { item in
            let row = try CBORFields(array: item, count: 2)
            return try VersionWeight(row.text(0), row.integer(1))
        }
    }

    /// Whether the split is valid: it lists a limited number of distinct versions, at least one of which has a nonzero weight.
    var isValid: Bool {
        let labels = shares.compactMap { VersionPrefix($0.version)?.label }
        return (1...Limits.splitSharesMaximum).contains(shares.count) && labels.count == shares.count
            && Set(labels).count == labels.count && shares.contains { $0.weight > 0 }
            && shares.allSatisfy { $0.version.utf8.count <= Limits.versionBytesMaximum }
            && (0...Int64(WallTime.millisecondsMaximum)).contains(since.milliseconds)
    }
}

extension Limits {
    /// The maximum number of workloads with a traffic split, and of versions in one split.
    package static let policySplitsMaximum = 1_024
    package static let splitSharesMaximum = 16
}
