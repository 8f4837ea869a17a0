// The time that the next pause will need for the files that keep changing.
//
// Nothing tells a user which blocks of a file have changed, so a pause reads such a file whole. Where that takes too long and
// the file system can, the pause clones the file instead, and the clone is read afterwards. Clones fragment a file, so they are
// the last resort.

import Glibc
import HostSupport
import Primitives
import Workloads

struct PauseForecast {
    /// The limit of a pause.
    let milliseconds: Int
    /// The time that each file took to read, among those that the pause has to read again.
    private var reads: [UInt64: (device: dev_t, milliseconds: Int)] = [:]
    private var slowest: (name: String, milliseconds: Int)?

    init(limit: Int) { milliseconds = limit }

    mutating func note(_ id: UInt64, named name: [UInt8], on device: dev_t, took time: Int) {
        guard time > 0 else { return }
        reads[id] = (device, time)
        if time > slowest?.milliseconds ?? 0 { slowest = (String(decoding: name, as: UTF8.self), time) }
    }

    /// The files that are worth cloning.
    ///
    /// - Parameter device: the one on which files can be cloned.
    func slowFiles(on device: @autoclosure () -> dev_t?) -> Set<UInt64> {
        guard total(besides: []) * 3 >= milliseconds * 2, let device = device() else { return [] }
        return Set(
            reads.filter { $0.value.device == device && $0.value.milliseconds * 20 >= milliseconds }.keys)
    }

    private func total(besides cloned: Set<UInt64>) -> Int {
        reads.reduce(0) { cloned.contains($1.key) ? $0 : $0 + $1.value.milliseconds }
    }

    /// The reason not to pause at all. Reads are quicker while the programs rest, so a small excess is worth a try.
    func overrun(cloning cloned: Set<UInt64>) -> CommandError? {
        let rest = total(besides: cloned)
        guard rest > 2 * milliseconds, let slowest else { return nil }
        return CommandError(
            "a snapshot would pause the service for \(Amount.duration(milliseconds: rest)), "
                + "but the limit is \(milliseconds / 1_000 + 1)s: "
                + "\(slowest.name) keeps changing, and takes \(Amount.duration(milliseconds: slowest.milliseconds)) to read",
            fix:
                "set pause: \(min(Int(Limits.pauseSecondsMaximum), rest / 500 + 1))s, "
                + "or keep the volume and mesh's state on the same XFS or Btrfs file system"
        )
    }
}
