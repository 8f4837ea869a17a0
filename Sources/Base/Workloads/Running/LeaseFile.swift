// The file by which a runner tells a launch until when its programs may run.

import Identity
import Primitives

package enum LeaseFile {
    /// The variable that names the file, for `mesh-launch` alone.
    package static let variableName = "MESH_LEASE_FILE"
    /// The deadline of a launch whose service no longer has a lease to keep.
    package static let never = MonotonicTime(nanoseconds: 1 << 62)
    package static let bytes = 16
    /// Between two readings by the launcher.
    package static let readingDuration = MonotonicTime.Duration.milliseconds(250)

    /// The time since boot, twice: the file is rewritten in place, and a reader has to notice half a write.
    package static func content(_ deadline: MonotonicTime) -> [UInt8] {
        let half = withUnsafeBytes(of: deadline.nanoseconds.bigEndian) { Array($0) }
        return half + half
    }

    package static func deadline(in content: [UInt8]) -> MonotonicTime? {
        guard content.count == bytes, content[..<8] == content[8...] else { return nil }
        return MonotonicTime(nanoseconds: content[..<8].reduce(0) { $0 << 8 | UInt64($1) })
    }
}

extension MeshPaths {
    /// A file for each lease, with this host's votes.
    package var leasesDirectory: String { state + "/leases" }

    package func leaseFile(of slot: Slot) -> String {
        "\(runnerDirectory)/lease.\(slot.workload.namespace).\(slot.workload.name).\(slot.number)"
    }
}
