// A snapshot's connection to the volume server through which all the volumes' programs write. The server reports the changed bytes,
// and freezes the volumes in place of `VolumeWriterPause`, which can't stop a thread that waits for the server.

import Glibc
import HostSupport
import Primitives
import SystemIO
import VolumeServerLogic
import Workloads

final class VolumeServerObserver {
    private static let timeoutMilliseconds: Int = 10_000
    /// The server's changes fit into this many messages, unless programs keep adding to them.
    private static let pagesMaximum: Int =
        ChangedRanges.entriesMaximum * 32 / VolumeServerMessage.rangesPerPage + 1

    private let socket: Int32
    private let paths: MeshPaths
    /// The value of `VolumeWriterProcesses.instanceListChangeStamp` before the writers were listed.
    private let instances: [Int]
    /// Whether the caller has received all changes since its previous call of `takeChanges`.
    private var isContinuous: Bool = false
    private var hasFailed: Bool = false

    /// Returns nil unless a server is running, and every launch that may write to the volumes does so through that server.
    ///
    /// - Parameter volumes: the volumes' names, as `NAMESPACE/NAME`.
    init?(of volumes: [String], _ paths: MeshPaths) {
        let managed: [ManagedVolume] = volumes.map { ManagedVolume($0, in: paths) }
        guard let project = volumes.first?.split(separator: "/").first,
            case let server = VolumeServerPaths(
                volumesDirectory: paths.volumesDirectory, project: String(project)),
            FileStatus(server.socket) != nil,
            managed.allSatisfy({
                Directory.parent(of: $0.directory) == server.servedDirectory && $0.linkTarget == nil
            }),
            let socket = Socket.makeConnected(to: server.socket, .packets, isBlocking: false)
        else { return nil }
        self.socket = socket
        self.paths = paths
        instances = VolumeWriterProcesses.instanceListChangeStamp(paths)
        guard case .observing(let launches) = request(.observe(volumes: managed.map(\.name))),
            Set(launches).isSuperset(of: VolumeWriterProcesses(of: volumes, in: paths).launches)
        else { return nil }
    }

    deinit { close(socket) }

    /// Whether the server has seen every write since this object was created. Any new instance might have bypassed the server.
    var isReliable: Bool { !hasFailed && VolumeWriterProcesses.instanceListChangeStamp(paths) == instances }

    /// Returns the changes for the next scan pass. They are complete while the volumes are frozen.
    func takeChanges() -> SnapshotScan.ReportedChanges {
        var changes = SnapshotScan.ReportedChanges(continuesPreviousPass: isContinuous)
        isContinuous = true
        for _ in 0..<VolumeServerObserver.pagesMaximum {
            guard case .changes(let ranges?) = request(.takeChanges) else { break }
            changes.ranges += ranges
            if ranges.count < VolumeServerMessage.rangesPerPage { return changes }
        }
        return SnapshotScan.ReportedChanges(continuesPreviousPass: false)
    }

    /// Runs `body` while the volumes are frozen, and passes it the time at which the freeze ends.
    ///
    /// - Returns: the result, or nil if the volumes didn't stay frozen.
    func whileFrozen<Value>(seconds: Int, _ writers: VolumeWriterProcesses, _ body: (Int) throws -> Value)
        rethrows -> Value?
    {
        let marks: [String] = writers.pauseMarkerFiles(seconds: seconds, paths)
        let locks: [Int32] = VolumeWriterProcesses.lock(pauseMarkerFiles: marks)
        defer {
            for mark in marks { unlink(mark) }
            for lock in locks { close(lock) }
        }
        let milliseconds: Int = VolumeWriterPause.usablePauseMilliseconds(limitSeconds: seconds)
        let deadline: Int = MonotonicTime.millisecondsExcludingSuspend() + milliseconds
        guard request(.freeze(milliseconds: milliseconds)) == .frozen else { return nil }
        let value: Value
        do { value = try body(deadline) } catch {
            _ = request(.thaw)
            throw error
        }
        return request(.thaw) == .thawed(wasFrozen: true) && isReliable ? value : nil
    }

    /// Returns the server's reply. After a failure no request is sent, because a late reply would be taken for the next one.
    private func request(_ message: VolumeServerMessage) -> VolumeServerMessage? {
        guard !hasFailed, Socket.send(message.encoded(), to: socket),
            Poll.wait(for: .input(socket), milliseconds: VolumeServerObserver.timeoutMilliseconds) == .ready,
            let bytes = Socket.receive(from: socket, atMost: VolumeServerMessage.bytesMaximum),
            let reply = try? VolumeServerMessage(canonical: bytes)
        else {
            hasFailed = true
            return nil
        }
        return reply
    }
}
