// A crash-consistent snapshot of a set of volumes: the state that a power loss would leave, from which databases can recover.
//
// Theory of operation
//
//   The volumes are copied while their programs run. Then the programs are paused, and the changes made meanwhile are copied
//   to the same disk. An attempt that takes too long is abandoned. If a pass finds no change at all, nothing is paused.
//   If the programs write through a volume server, the server freezes the volumes instead (`VolumeServerObserver`).

import Glibc
import HostSupport
import Primitives
import SystemIO
import VolumeServerLogic
import Workloads

struct VolumeSnapshot {
    /// The error to report if reading the changed files would pause the volume's programs for longer than allowed.
    static let tooBusy = CommandError(
        "the volume's files change too fast to be read within the pause limit",
        fix: "try again at a quieter time, or raise the one-second limit, for example with pause: 30s")

    let store: SnapshotStore
    /// The point in time that the snapshot represents.
    private(set) var time = WallTime.current()
    private(set) var pauseMilliseconds = 0
    /// Reads file blocks directly from the volumes. Set only if the snapshot's store has the purpose `.live`, because such a
    /// store holds an index but no file contents.
    private(set) var liveReader: VolumeScanSession?
    /// Whether the snapshot is inconsistent, because the volumes were scanned without pausing the programs that write to them.
    private(set) var isDraft = false
    /// Whether the snapshot is known to be identical to the store's previous snapshot.
    private(set) var isUnchanged = true
    /// The sessions of the volumes' synchronous copies, each of which ends where the snapshot was taken.
    private(set) var journals: [JournalProgress] = []

    /// Takes a snapshot, pausing the volumes' programs if necessary. Returns nil if every attempt needed a longer pause than
    /// allowed, or saw a new process start during the pause. Throws instead if a reason for a long pause is known.
    ///
    /// - Parameters:
    ///   - volumes: the volumes' names, as `NAMESPACE/NAME`.
    ///   - tries: the maximum number of times that the programs may be paused.
    init?(of volumes: [String], in store: SnapshotStore, tries: Int, _ paths: MeshPaths) throws {
        self.store = store
        var isWhole = false
        let obstacle: CommandError?
        let overrun: CommandError?
        do {
            try store.createDirectories()
            let roots = volumes.map { volume in
                SnapshotSourceVolume(
                    name: String(volume.split(separator: "/").last ?? ""),
                    path: "\(paths.volumesDirectory)/\(volume)")
            }
            let worker = try VolumeScanSession(into: store, of: roots)
            worker.pauseSeconds = VolumeWriterProcesses(of: volumes, in: paths).maximumPauseSeconds(paths)
            if store.purpose == .live {
                (liveReader, isUnchanged) = (worker, false)
                isDraft = try !scanWithoutPause(volumes, worker, paths)
                isWhole = true
            }
            for number in 0..<tries where !isWhole {
                if number > 0 { sleep(2) }
                isWhole = try attemptSnapshot(volumes, worker, paths)
            }
            overrun = worker.overrun
            // A scan that was interrupted leaves an index that doesn't match the files, so scan again. Skip this if `overrun` is
            // set: the pause was then only predicted to take too long, and the last scan wasn't interrupted.
            if !isWhole, overrun == nil {
                _ = try worker.runScanPass(VolumeWriterProcesses(of: volumes, in: paths))
            }
            try worker.saveSnapshot()
            obstacle = worker.obstacle
        } catch {
            // Remove the snapshot on failure, because it may be what is filling the disk.
            store.deleteStoreDirectory()
            throw error
        }
        guard !isWhole else { return }
        if let overrun { throw overrun }
        guard let obstacle else { return nil }
        throw CommandError(
            "the volume has too many files to check within the pause limit, and \(obstacle.what)",
            fix: obstacle.fix)
    }

    /// Scans the volumes without pausing. Returns true if the result is consistent, because no program wrote during the scan.
    private mutating func scanWithoutPause(
        _ volumes: [String], _ worker: VolumeScanSession, _ paths: MeshPaths
    )
        throws
        -> Bool
    {
        for _ in 0..<5 {
            let generation = VolumeWriterProcesses.instanceListChangeStamp(paths)
            let writers = VolumeWriterProcesses(of: volumes, in: paths)
            time = WallTime.current()
            let outcome = try worker.runScanPass(writers)
            guard writers.launches.isEmpty else { return false }
            if outcome == .same || VolumeWriterProcesses.instanceListChangeStamp(paths) == generation {
                return true
            }
        }
        return false
    }

    private mutating func attemptSnapshot(
        _ volumes: [String], _ worker: VolumeScanSession, _ paths: MeshPaths
    )
        throws -> Bool
    {
        var observer: VolumeServerObserver?
        func renewObserverIfNeeded() {
            if observer?.isReliable != true { observer = VolumeServerObserver(of: volumes, paths) }
        }
        // Scan the volumes up to three times before pausing their programs, because each scan leaves fewer changes for the next.
        for _ in 0..<3 {
            let generation = VolumeWriterProcesses.instanceListChangeStamp(paths)
            renewObserverIfNeeded()
            let writers = VolumeWriterProcesses(of: volumes, in: paths)
            let begin = MonotonicTime.millisecondsExcludingSuspend()
            time = WallTime.current()
            let needsFreeze: Bool = store.purpose == .own && observer?.hasJournals == true
            if try worker.runScanPass(writers, changes: observer?.takeChanges()) == .same, !needsFreeze {
                return true
            }
            isUnchanged = false
            // If no program is writing, a single pass is consistent and no pause is needed.
            if writers.launches.isEmpty, !needsFreeze,
                VolumeWriterProcesses.instanceListChangeStamp(paths) == generation
            {
                return true
            }
            if MonotonicTime.millisecondsExcludingSuspend() - begin < 200 { break }
        }
        guard worker.overrun == nil else { return false }
        let writers = VolumeWriterProcesses(of: volumes, in: paths)
        return try writers.withPauseLock {
            renewObserverIfNeeded()
            let begin = MonotonicTime.millisecondsExcludingSuspend()
            defer {
                pauseMilliseconds = max(
                    pauseMilliseconds, MonotonicTime.millisecondsExcludingSuspend() - begin)
            }
            guard let observer else {
                // A pause can't stop a thread that waits for a copy, and would give no position in the journal.
                guard !VolumeSyncFiles(paths: paths).isEnabled(forAnyOf: volumes) else { return false }
                return try scanWhilePaused(volumes, writers, worker, paths)
            }
            let isWhole: Bool = try observer.whileFrozen(seconds: worker.pauseSeconds, writers) { deadline in
                time = WallTime.current()
                return try worker.runScanPass(writers, changes: observer.takeChanges(), until: deadline)
                    != .late
            }
            journals = isWhole ? observer.frozenJournals : []
            return isWhole
        }
    }

    private mutating func scanWhilePaused(
        _ volumes: [String], _ writers: VolumeWriterProcesses, _ worker: VolumeScanSession, _ paths: MeshPaths
    ) throws -> Bool {
        guard let pause = try VolumeWriterPause(writers, seconds: worker.pauseSeconds, paths) else {
            return false
        }
        time = WallTime.current()
        let processes = Set(writers.programProcessIDs())
        let outcome = Result { try worker.runScanPass(writers, until: pause.deadline) }
        // Check that no new program or process has started during the pause. Such a process wouldn't have been paused with the others.
        let isAlone =
            VolumeWriterProcesses(of: volumes, in: paths) == writers
            && processes.isSuperset(of: writers.programProcessIDs())
        let hasHeld = pause.resumeAndConfirmPauseHeld()
        return try outcome.get() != .late && hasHeld && isAlone
    }
}
