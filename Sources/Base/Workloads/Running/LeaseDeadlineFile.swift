// The file with which a runner tells a launcher until when the workload's programs may run.

import Identity
import Primitives

package enum LeaseDeadlineFile {
    /// The environment variable that names the file. It is meant only for `mesh-launch`.
    package static let variableName = "MESH_LEASE_FILE"
    /// A deadline that never arrives. The runner writes this value once a running service no longer needs a time-limited
    /// permission to run (a lease).
    package static let never = MonotonicTime(nanoseconds: 1 << 62)
    package static let bytes = 16
    /// The interval at which the launcher reads the file.
    package static let readingDuration = MonotonicTime.Duration.milliseconds(250)

    /// Encodes the deadline, as time since boot, twice. The file is rewritten in place, and the two copies let a reader detect a
    /// torn write.
    package static func encodeDeadline(_ deadline: MonotonicTime) -> [UInt8] {
        let half = withUnsafeBytes(of: deadline.nanoseconds.bigEndian) { Array($0) }
        return half + half
    }

    package static func decodeDeadline(from content: [UInt8]) -> MonotonicTime? {
        guard content.count == bytes, content[..<8] == content[8...] else { return nil }
        return MonotonicTime(nanoseconds: content[..<8].reduce(0) { $0 << 8 | UInt64($1) })
    }
}

extension MeshPaths {
    /// The directory in which this host stores its votes on leases, one file per lease. A lease is a host's time-limited
    /// permission to run a service.
    package var leasesDirectory: String { state + "/leases" }

    package func leaseFile(of slot: Slot) -> String {
        "\(runnerDirectory)/lease.\(slot.workload.namespace).\(slot.workload.name).\(slot.number)"
    }
}
