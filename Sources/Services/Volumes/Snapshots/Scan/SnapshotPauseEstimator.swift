// Estimates how long the next snapshot pause will take to read the files that keep changing.
//
// An unprivileged process can't find out which blocks have changed, so the pause reads each such file completely. If that takes
// too long and the file system supports it, the pause clones the file, and the clone is read afterwards. Cloning fragments a
// file, so it is the last resort.

import Glibc
import HostSupport
import Primitives
import Workloads

struct SnapshotPauseEstimator {
    /// The maximum duration of a pause.
    let milliseconds: Int
    /// For each file that must be read again during the pause, its device and how long its last read took.
    private var reads: [UInt64: (device: dev_t, milliseconds: Int)] = [:]
    private var slowest: (name: String, milliseconds: Int)?

    init(limit: Int) { milliseconds = limit }

    mutating func recordReadTime(_ id: UInt64, named name: [UInt8], on device: dev_t, took time: Int) {
        guard time > 0 else { return }
        reads[id] = (device, time)
        if time > slowest?.milliseconds ?? 0 { slowest = (String(decoding: name, as: UTF8.self), time) }
    }

    /// Returns the files that are slow enough to be worth cloning.
    ///
    /// - Parameter device: the device on which files can be cloned, if any.
    func slowFilesToClone(onDevice device: @autoclosure () -> dev_t?) -> Set<UInt64> {
        guard estimatedReadMilliseconds(excludingCloned: []) * 3 >= milliseconds * 2, let device = device()
        else {
            return []
        }
        return Set(
            reads.filter { $0.value.device == device && $0.value.milliseconds * 20 >= milliseconds }.keys)
    }

    private func estimatedReadMilliseconds(excludingCloned cloned: Set<UInt64>) -> Int {
        reads.reduce(0) { cloned.contains($1.key) ? $0 : $0 + $1.value.milliseconds }
    }

    /// Returns an error if the estimated read time exceeds twice the longest pause that a snapshot may cause. With a smaller
    /// excess the snapshot is worth trying, because reads are faster while the programs are paused.
    func pauseTooLongError(cloning cloned: Set<UInt64>) -> CommandError? {
        let rest = estimatedReadMilliseconds(excludingCloned: cloned)
        guard rest > 2 * milliseconds, let slowest else { return nil }
        return CommandError(
            "a snapshot would pause the service for \(HumanReadable.duration(milliseconds: rest)), "
                + "but the limit is \(milliseconds / 1_000 + 1)s: "
                + "\(slowest.name) keeps changing, and takes \(HumanReadable.duration(milliseconds: slowest.milliseconds)) to read",
            fix:
                "set pause: \(min(Int(Limits.pauseSecondsMaximum), rest / 500 + 1))s, "
                + "or keep the volume and mesh's state on the same XFS or Btrfs file system"
        )
    }
}
