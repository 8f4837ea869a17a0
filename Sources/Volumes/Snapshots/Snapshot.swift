// The state of some volumes at one moment, as a loss of power would leave it: every database starts from that.
//
// Theory of operation
//
//   The volumes are copied while their programs run. Then the programs pause, and what has changed meanwhile is copied to
//   the same disk. A try that takes too long is dropped. Where a pass finds no change at all, nothing is paused.

import Glibc
import HostSupport
import Primitives
import SystemIO
import Workloads

struct Snapshot {
    /// The programs can't be paused for long enough.
    static let tooBusy = CommandError(
        "its files change faster than they can be read in a pause of one second",
        fix: "try again at a quieter time")

    let store: SnapshotStore
    /// The moment that it shows.
    private(set) var time = WallTime.current()
    private(set) var pauseMilliseconds = 0

    /// - Parameters:
    ///   - volumes: as `NAMESPACE/NAME`.
    ///   - tries: how often the programs may be paused.
    /// - Returns: nil where each try took too long.
    init?(of volumes: [String], in store: SnapshotStore, tries: Int, _ paths: MeshPaths) throws {
        self.store = store
        do {
            try store.make()
            let roots = volumes.map { volume in
                SnapshotRoot(
                    name: String(volume.split(separator: "/").last ?? ""),
                    path: "\(paths.volumesDirectory)/\(volume)")
            }
            let worker = try SnapshotWorker(into: store, of: roots)
            var isWhole = false
            for number in 0..<tries where !isWhole {
                if number > 0 { sleep(2) }
                isWhole = try take(volumes, worker, paths)
            }
            // A pass that was cut short has left no index that fits the files.
            if !isWhole { _ = try worker.pass(mapped: VolumeWriters(of: volumes, in: paths).mappedFiles()) }
            try worker.save()
            guard isWhole else { return nil }
        } catch {
            // The snapshot itself may be filling the disk.
            store.remove()
            throw error
        }
    }

    private mutating func take(_ volumes: [String], _ worker: SnapshotWorker, _ paths: MeshPaths) throws
        -> Bool
    {
        // Each pass leaves less for the next one.
        for _ in 0..<3 {
            let generation = VolumeWriters.generation(paths)
            let writers = VolumeWriters(of: volumes, in: paths)
            let begin = monotonicMilliseconds()
            time = WallTime.current()
            if try worker.pass(mapped: writers.mappedFiles()) == .same { return true }
            // Without a writer there is no time limit, and one pass is enough.
            if writers.launches.isEmpty, VolumeWriters.generation(paths) == generation { return true }
            if monotonicMilliseconds() - begin < 200 { break }
        }
        let writers = VolumeWriters(of: volumes, in: paths)
        let begin = monotonicMilliseconds()
        defer { pauseMilliseconds = max(pauseMilliseconds, monotonicMilliseconds() - begin) }
        guard let pause = try ProgramPause(writers) else { return false }
        time = WallTime.current()
        let processes = Set(writers.processes())
        let outcome = Result { try worker.pass(mapped: writers.mappedFiles(), until: pause.deadline) }
        // A program that has begun meanwhile wasn't paused.
        let isAlone =
            VolumeWriters(of: volumes, in: paths) == writers && processes.isSuperset(of: writers.processes())
        let hasHeld = pause.end()
        return try outcome.get() != .late && hasHeld && isAlone
    }
}
