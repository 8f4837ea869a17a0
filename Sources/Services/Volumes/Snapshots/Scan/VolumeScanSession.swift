// A connection to the worker process that scans volumes into a snapshot store. On the host that stores the volumes, the worker
// may outlive this connection, so that it can keep watching directories for changes. The next connection reaches the same worker
// through a socket in the snapshot store.

import CLinuxShims
import Glibc
import HostSupport
import Primitives
import SystemIO

final class VolumeScanSession {
    /// The reason why directory watches can't be used for a volume with many files, or nil if there is no such problem.
    private(set) var obstacle: CommandError?
    /// The error to report if a scan isn't worth trying, because it is predicted to pause the programs far longer than allowed.
    private(set) var overrun: CommandError?
    /// The longest time for which the programs that use the volumes may be paused for a scan.
    var pauseSeconds = 1
    private var isWatching = false
    private var isSaved = false
    private var stream = FramedStream(descriptor: -1)
    /// The worker's process id, if this session started the worker.
    private var process: pid_t?
    private var mode: SnapshotScanServer.WorkerMode
    private let store: SnapshotStore

    private var socketPath: String { SnapshotScanServer.socketPath(in: store.directory) }

    init(into store: SnapshotStore, of roots: [SnapshotSourceVolume]) throws {
        self.store = store
        mode = store.purpose == .own ? .stay : store.purpose == .live ? .live : .once
        if mode == .stay, let socket = Socket.makeConnected(to: socketPath, .datagrams, isBlocking: true) {
            defer { close(socket) }
            if (try? beginSession(roots, workerSocket: socket)) != nil { return }
        }
        unlink(socketPath)
        // Tie the worker's lifetime to this process's parent, normally the agent. This process is too short-lived, because each
        // round of volume copies runs as a separate job.
        let agent = mode == .stay ? mesh_pidfd_open(getppid()) : -1
        defer { if agent >= 0 { close(agent) } }
        let lasting = agent < 0 ? nil : makeSocketsForPersistentWorker()
        if lasting == nil, mode == .stay { mode = .once }
        guard let (own, other) = lasting ?? Socket.pair(.packets, isBlocking: true) else {
            throw CommandError(
                "cannot create a socket: \(errorText(errno))", fix: "raise the open file limit")
        }
        defer { close(own) }
        do {
            defer { close(other) }
            let task = [mode.rawValue, store.directory] + roots.flatMap { [$0.name, $0.path] }
            process = try SnapshotWorker.spawn(task, input: other, output: mode == .stay ? agent : nil)
        }
        try beginSession(roots, workerSocket: own)
    }

    deinit {
        disconnectFromWorker()
        guard !(mode == .stay && isSaved && isWatching) else { return }
        unlink(socketPath)
        if let process { ChildProcess.wait(for: process) }
    }

    private func makeSocketsForPersistentWorker() -> (Int32, Int32)? {
        guard let bound = Socket.makeBound(to: socketPath, .datagrams, isBlocking: true) else { return nil }
        if let own = Socket.makeConnected(to: socketPath, .datagrams, isBlocking: true) {
            return (own, bound)
        }
        close(bound)
        return nil
    }

    private func disconnectFromWorker() {
        guard stream.descriptor >= 0 else { return }
        shutdown(stream.descriptor, Int32(SHUT_RDWR))
        close(stream.descriptor)
    }

    private func beginSession(_ roots: [SnapshotSourceVolume], workerSocket socket: Int32) throws {
        let (own, other) = try FramedStream.pair()
        disconnectFromWorker()
        stream = own
        // Ignore a failure to send. The stream to the worker then closes, and the next request detects the closed stream.
        mesh_send(socket, [1] as [UInt8], 1, [other.descriptor, store.lock], 2)
        close(other.descriptor)
        _ = try sendRequest(.begin(roots))
    }

    /// Runs a scan pass in the worker.
    ///
    /// - Parameters:
    ///   - changes: the writes that the volumes' server has reported, if there is a server.
    ///   - deadline: when the paused programs must resume, on the clock of `MonotonicTime.millisecondsExcludingSuspend`. Nil if
    ///     the programs aren't paused.
    func runScanPass(
        _ writers: VolumeWriterProcesses, changes: SnapshotScan.ReportedChanges? = nil,
        until deadline: Int? = nil
    ) throws
        -> SnapshotWorkerMessage.ScanPassOutcome
    {
        isSaved = false
        // If no program is running, there is time to scan all files instead of relying on change notifications. That is the case
        // in the last pass of a volume move, for example.
        let pass = SnapshotScan.PassOptions(
            mapped: writers.writableMappedInodes(),
            open: isWatching ? OpenFiles.inodesOpenForWriting(by: writers.programProcessIDs()) : nil,
            deadline: deadline, isThorough: writers.launches.isEmpty, pauseSeconds: pauseSeconds,
            changes: changes)
        guard case .state(let outcome, _, _, _) = try sendRequest(.pass(pass)) else {
            throw VolumeScanSession.ended
        }
        return outcome
    }

    func saveSnapshot() throws {
        _ = try sendRequest(.save)
        isSaved = true
    }

    /// Reads the current contents of a file's blocks directly from the volume.
    func readBlocks(_ blocks: [Int], of node: UInt64) throws -> [[UInt8]] {
        guard
            case .blocks(let contents) = try sendRequest(.read(node: node, blocks: blocks.map { UInt64($0) }))
        else {
            throw VolumeScanSession.ended
        }
        return contents
    }

    private static let ended = CommandError(
        "cannot snapshot the volume: the process that reads it exited", fix: "see mesh check")

    private func sendRequest(_ request: SnapshotWorkerMessage) throws -> SnapshotWorkerMessage {
        try? stream.send(request.encoded())
        guard
            let answer = try? SnapshotWorkerMessage(
                canonical: try stream.receive(atMost: SnapshotWorkerMessage.bytesMaximum))
        else {
            throw VolumeScanSession.ended
        }
        if case .failure(let error) = answer { throw error }
        if case .state(_, let isWatching, let obstacle, let overrun) = answer {
            self.isWatching = isWatching
            self.obstacle = obstacle
            self.overrun = overrun
        }
        return answer
    }
}
