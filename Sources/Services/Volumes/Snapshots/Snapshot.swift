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
        "the volume's files change too fast to be read within the pause limit",
        fix: "try again at a quieter time, or raise the one-second limit, for example with pause: 30s")

    let store: SnapshotStore
    /// The moment that it shows.
    private(set) var time = WallTime.current()
    private(set) var pauseMilliseconds = 0
    /// Reads the blocks where the store is `live`, and so has none.
    private(set) var liveReader: ScanSession?
    /// Whether programs write to the files of a `live` store, which then shows no single moment.
    private(set) var isDraft = false
    /// Whether it is the same as the store's last one.
    private(set) var isUnchanged = true

    /// - Parameters:
    ///   - volumes: as `NAMESPACE/NAME`.
    ///   - tries: how often the programs may be paused.
    /// - Returns: nil where each try took too long.
    init?(of volumes: [String], in store: SnapshotStore, tries: Int, _ paths: MeshPaths) throws {
        self.store = store
        var isWhole = false
        let obstacle: CommandError?
        let overrun: CommandError?
        do {
            try store.make()
            let roots = volumes.map { volume in
                SnapshotRoot(
                    name: String(volume.split(separator: "/").last ?? ""),
                    path: "\(paths.volumesDirectory)/\(volume)")
            }
            let worker = try ScanSession(into: store, of: roots)
            worker.pauseSeconds = VolumeWriters(of: volumes, in: paths).pauseSeconds(paths)
            if store.purpose == .live {
                (liveReader, isUnchanged) = (worker, false)
                isDraft = try !takeUnpaused(volumes, worker, paths)
                isWhole = true
            }
            for number in 0..<tries where !isWhole {
                if number > 0 { sleep(2) }
                isWhole = try take(volumes, worker, paths)
            }
            overrun = worker.overrun
            // A pass that was cut short has left no index that fits the files. An overrun has had no such pass.
            if !isWhole, overrun == nil { _ = try worker.pass(VolumeWriters(of: volumes, in: paths)) }
            try worker.save()
            obstacle = worker.obstacle
        } catch {
            // The snapshot itself may be filling the disk.
            store.remove()
            throw error
        }
        guard !isWhole else { return }
        if let overrun { throw overrun }
        guard let obstacle else { return nil }
        throw CommandError(
            "the volume has too many files to check within the pause limit, and \(obstacle.what)",
            fix: obstacle.fix)
    }

    /// - Returns: whether no program has written meanwhile.
    private mutating func takeUnpaused(_ volumes: [String], _ worker: ScanSession, _ paths: MeshPaths) throws
        -> Bool
    {
        for _ in 0..<5 {
            let generation = VolumeWriters.generation(paths)
            let writers = VolumeWriters(of: volumes, in: paths)
            time = WallTime.current()
            let outcome = try worker.pass(writers)
            guard writers.launches.isEmpty else { return false }
            if outcome == .same || VolumeWriters.generation(paths) == generation { return true }
        }
        return false
    }

    private mutating func take(_ volumes: [String], _ worker: ScanSession, _ paths: MeshPaths) throws -> Bool
    {
        // Each pass leaves less for the next one.
        for _ in 0..<3 {
            let generation = VolumeWriters.generation(paths)
            let writers = VolumeWriters(of: volumes, in: paths)
            let begin = MonotonicTime.awakeMilliseconds()
            time = WallTime.current()
            if try worker.pass(writers) == .same { return true }
            isUnchanged = false
            // Without a writer there is no time limit, and one pass is enough.
            if writers.launches.isEmpty, VolumeWriters.generation(paths) == generation { return true }
            if MonotonicTime.awakeMilliseconds() - begin < 200 { break }
        }
        guard worker.overrun == nil else { return false }
        let writers = VolumeWriters(of: volumes, in: paths)
        return try writers.inTurn { try takePaused(volumes, writers, worker, paths) }
    }

    private mutating func takePaused(
        _ volumes: [String], _ writers: VolumeWriters, _ worker: ScanSession, _ paths: MeshPaths
    ) throws -> Bool {
        let begin = MonotonicTime.awakeMilliseconds()
        defer { pauseMilliseconds = max(pauseMilliseconds, MonotonicTime.awakeMilliseconds() - begin) }
        guard let pause = try ProgramPause(writers, seconds: worker.pauseSeconds, paths) else { return false }
        time = WallTime.current()
        let processes = Set(writers.processes())
        let outcome = Result { try worker.pass(writers, until: pause.deadline) }
        // A program that has begun meanwhile wasn't paused.
        let isAlone =
            VolumeWriters(of: volumes, in: paths) == writers && processes.isSuperset(of: writers.processes())
        let hasHeld = pause.end()
        return try outcome.get() != .late && hasHeld && isAlone
    }
}
