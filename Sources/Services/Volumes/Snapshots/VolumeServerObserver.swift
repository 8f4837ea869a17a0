// A snapshot's connection to the volume server through which all the volumes' programs write. The server reports the changed bytes,
// and freezes the volumes in place of `VolumeWriterPause`, which can't stop a thread that waits for the server.

import Glibc
import HostSupport
import Primitives
import SystemIO
import VolumeServerLogic
import Workloads

final class VolumeServerObserver {
    /// The server's changes fit into this many messages, unless programs keep adding to them.
    private static let pagesMaximum: Int =
        ChangedRanges.entriesMaximum * 32 / VolumeServerMessage.rangesPerPage + 1

    private let server: VolumeServerClient
    private let paths: MeshPaths
    /// The value of `VolumeWriterProcesses.instanceListChangeStamp` before the writers were listed.
    private let instances: [Int]
    /// Whether the caller has received all changes since its previous call of `takeChanges`.
    private var isContinuous: Bool = false
    /// Whether the volumes have a synchronous copy. The snapshot then needs a freeze, to learn its position in the journal.
    let hasJournals: Bool
    /// The journals of the volumes during the last freeze.
    private(set) var frozenJournals: [JournalProgress] = []

    /// Returns nil unless a server is running, and every launch that may write to the volumes does so through that server.
    ///
    /// - Parameter volumes: the volumes' names, as `NAMESPACE/NAME`.
    init?(of volumes: [String], _ paths: MeshPaths) {
        guard volumes.allSatisfy({ ManagedVolume($0, in: paths).linkTarget == nil }),
            let server = VolumeServerClient(of: volumes, paths)
        else { return nil }
        self.server = server
        self.paths = paths
        instances = VolumeWriterProcesses.instanceListChangeStamp(paths)
        hasJournals = server.journals?.isEmpty == false
        guard case .launches(let launches) = server.request(.observe(volumes: server.names)),
            Set(launches).isSuperset(of: VolumeWriterProcesses(of: volumes, in: paths).launches)
        else { return nil }
    }

    /// Whether the server has seen every write since this object was created. Any new instance might have bypassed the server.
    var isReliable: Bool {
        !server.hasFailed && VolumeWriterProcesses.instanceListChangeStamp(paths) == instances
    }

    /// Returns the changes for the next scan pass. They are complete while the volumes are frozen.
    func takeChanges() -> SnapshotScan.ReportedChanges {
        var changes = SnapshotScan.ReportedChanges(continuesPreviousPass: isContinuous)
        isContinuous = true
        for _ in 0..<VolumeServerObserver.pagesMaximum {
            guard case .changes(let ranges?) = server.request(.takeChanges) else { break }
            changes.ranges += ranges
            if ranges.count < VolumeServerMessage.rangesPerPage { return changes }
        }
        return SnapshotScan.ReportedChanges(continuesPreviousPass: false)
    }

    /// Runs `body` while the volumes are frozen, and passes it the time at which the freeze ends.
    ///
    /// - Returns: whether `body` returned true, and the volumes stayed frozen.
    func whileFrozen(seconds: Int, _ writers: VolumeWriterProcesses, _ body: (Int) throws -> Bool) rethrows
        -> Bool
    {
        let marks: [String] = writers.pauseMarkerFiles(seconds: seconds, paths)
        let locks: [Int32] = VolumeWriterProcesses.lock(pauseMarkerFiles: marks)
        defer {
            for mark in marks { unlink(mark) }
            for lock in locks { close(lock) }
        }
        let milliseconds: Int = VolumeWriterPause.usablePauseMilliseconds(limitSeconds: seconds)
        let deadline: Int = MonotonicTime.millisecondsExcludingSuspend() + milliseconds
        guard case .frozen(let journals) = server.request(.freeze(milliseconds: milliseconds)) else {
            return false
        }
        frozenJournals = journals
        let hasSucceeded: Bool
        do {
            hasSucceeded = try body(deadline)
        } catch {
            _ = server.request(.thaw)
            throw error
        }
        return server.request(.thaw) == .thawed(wasFrozen: true) && isReliable && hasSucceeded
    }
}
