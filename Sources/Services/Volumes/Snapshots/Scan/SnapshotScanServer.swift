// The snapshot worker process's side of a `VolumeScanSession`.
//
// Theory of operation
//
//   The worker's standard input is a socket. Each session arrives on it as two descriptors: a stream, and the snapshot store's
//   lock. The store thus stays locked while the worker uses it, even if the job that started the session is killed. Between
//   sessions, the worker only collects file events. The worker exits when its socket is removed from the store, its agent exits,
//   or it has been idle for a while.

import CLinuxShims
import Glibc
import HostSupport
import Primitives
import SystemIO

struct SnapshotScanServer {
    enum WorkerMode: String {
        /// The worker process exits after serving one scan session.
        case once
        /// The worker process stays alive between scans if it is watching the volumes for changes. In place of standard output,
        /// the worker gets a pidfd of the agent daemon, with which it detects the agent's exit.
        case stay
        /// The worker process only hashes the files instead of copying them. As with `once`, the worker exits after one scan session.
        case live
    }

    /// The idle time after which the worker exits. This is several times the usual interval between copies.
    private static let idleMilliseconds = 300_000

    private let mode: WorkerMode
    private let directory: String
    private let roots: [SnapshotSourceVolume]

    init(_ mode: WorkerMode, into directory: String, of roots: [SnapshotSourceVolume]) {
        self.mode = mode
        self.directory = directory
        self.roots = roots
    }

    static func socketPath(in directory: String) -> String { directory + "/worker" }

    /// The inode of the store's socket, used to detect its replacement. The number can't be reused while the socket is open.
    private var socketInode: UInt64? {
        var status = stat()
        return stat(SnapshotScanServer.socketPath(in: directory), &status) == 0 ? UInt64(status.st_ino) : nil
    }

    func run() {
        // Time out while waiting for the first session, because the job that started this process may have been killed.
        guard Poll.wait(for: .input(STDIN_FILENO), milliseconds: 10_000) == .ready,
            var session = SnapshotScanServer.receiveSessionDescriptors()
        else { return }
        let inode = socketInode
        let scan = SnapshotScan(into: directory, of: roots, .init(keepsContent: mode != .live))
        while serveSession(scan, FramedStream(descriptor: session[0])), mode == .stay, scan.isWatching {
            for descriptor in session { close(descriptor) }
            guard collectEventsUntilNextSession(scan.tree.watch, inode),
                let next = SnapshotScanServer.receiveSessionDescriptors(),
                socketInode == inode
            else {
                return
            }
            session = next
        }
    }

    private static func receiveSessionDescriptors() -> [Int32]? {
        var descriptors: [Int32] = [-1, -1]
        var byte: UInt8 = 0
        var count = 0
        var sender: pid_t = 0
        let size = mesh_receive(STDIN_FILENO, &byte, 1, &descriptors, 2, &count, &sender)
        return size == 1 && count == 2 ? descriptors : nil
    }

    /// Collects file change events until the next scan session arrives. Returns false if the worker should exit instead.
    private func collectEventsUntilNextSession(_ watch: DirectoryWatch?, _ inode: UInt64?) -> Bool {
        let end = MonotonicTime.millisecondsExcludingSuspend() + SnapshotScanServer.idleMilliseconds
        while MonotonicTime.millisecondsExcludingSuspend() < end, socketInode == inode {
            var sources = [STDIN_FILENO, STDOUT_FILENO, watch?.descriptor ?? -1].map(Poll.Source.input)
            Poll.wait(for: &sources, milliseconds: 1_000)
            if sources[1].isReady { return false }
            if sources[0].isReady { return true }
            guard sources[2].isReady else { continue }
            watch?.readPendingEvents()
            // Sleep so that the kernel coalesces write events, and a busy program doesn't wake this process for each write.
            usleep(20_000)
        }
        return false
    }

    /// Handles the requests of one volume scan session from `stream`. Returns whether the session ended with a saved snapshot.
    private func serveSession(_ scan: SnapshotScan, _ stream: FramedStream) -> Bool {
        var isSaved = false
        while let request = try? SnapshotWorkerMessage(
            canonical: try stream.receive(atMost: SnapshotWorkerMessage.bytesMaximum))
        {
            var outcome = SnapshotWorkerMessage.ScanPassOutcome.same
            var answer: SnapshotWorkerMessage?
            do {
                switch request {
                case .begin(let wanted): guard wanted == roots else { return false }
                case .pass(let pass):
                    isSaved = false
                    if try scan.runScanPass(pass) { outcome = .changed }
                case .save:
                    try scan.saveSnapshot()
                    isSaved = true
                case .read(let node, let blocks):
                    answer = .blocks(try scan.readBlocks(blocks.map { Int(clamping: $0) }, of: node))
                case .state, .blocks, .failure: return false
                }
            } catch is SnapshotScan.DeadlineExceeded {
                outcome = .late
            } catch {
                try? stream.send(SnapshotWorkerMessage.failure(CommandError(error)).encoded())
                return false
            }
            try? stream.send(
                (answer
                    ?? .state(
                        outcome, isWatching: scan.isWatching, obstacle: scan.obstacle,
                        overrun: scan.overrunError))
                    .encoded())
        }
        return isSaved
    }

    /// Serves an agent that is still running release 0.2.0. As soon as the current release is installed, such an agent starts the
    /// new worker program, but it still expects an unpaged index.
    static func serveAgentExpectingUnpagedIndex(_ directory: String, _ volumes: [String]) {
        mkdir(directory + "/pages", 0o700)
        let roots = volumes.map {
            SnapshotSourceVolume(name: String($0.split(separator: "/").last ?? ""), path: $0)
        }
        let scan = SnapshotScan(into: directory, of: roots, .init(watchedNodesMinimum: .max))
        let stream = FramedStream(descriptor: STDIN_FILENO)
        while let request = try? CBOR(
            canonical: try stream.receive(atMost: SnapshotWorkerMessage.bytesMaximum))
        {
            var answer = CBOR.unsigned(SnapshotWorkerMessage.ScanPassOutcome.same.rawValue)
            do {
                if let numbers = request.asArray?.compactMap(\.asUnsigned), let deadline = numbers.first {
                    let pass = SnapshotScan.PassOptions(
                        mapped: Set(numbers.dropFirst()), deadline: Int(clamping: deadline))
                    if try scan.runScanPass(pass) {
                        answer = .unsigned(SnapshotWorkerMessage.ScanPassOutcome.changed.rawValue)
                    }
                } else {
                    try scan.saveSnapshot()
                    try FileBytes.overwrite(
                        directory + "/index", with: try scan.tree.index.unpagedIndex().encoded())
                }
            } catch is SnapshotScan.DeadlineExceeded {
                answer = .unsigned(SnapshotWorkerMessage.ScanPassOutcome.late.rawValue)
            } catch { answer = .texts([CommandError(error).what, CommandError(error).fix]) }
            try? stream.send(answer.encoded())
        }
    }
}
