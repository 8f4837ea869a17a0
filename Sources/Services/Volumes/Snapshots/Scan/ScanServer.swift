// The worker's side of a `ScanSession`.
//
// Theory of operation
//
//   Its standard input is a socket on which each session arrives as two descriptors: a stream, and the store's lock. So the
//   store stays locked for as long as the worker uses it, even if the session's job is killed. Between two sessions a worker
//   only collects events. It ends once its socket has left the store, its agent has ended, or no session has come for a while.

import CLinuxShims
import Glibc
import HostSupport
import Primitives
import SystemIO

struct ScanServer {
    enum Mode: String {
        /// Ends with its first session.
        case once
        /// Stays where it watches the volumes. Its standard output is the agent's pidfd.
        case stay
        /// As `once`, and copies no file.
        case live
    }

    /// Several times the interval between two copies.
    private static let idleMilliseconds = 300_000

    private let mode: Mode
    private let directory: String
    private let roots: [SnapshotRoot]

    init(_ mode: Mode, into directory: String, of roots: [SnapshotRoot]) {
        self.mode = mode
        self.directory = directory
        self.roots = roots
    }

    static func socket(in directory: String) -> String { directory + "/worker" }

    /// The socket's inode, whose number no other file gets while the socket is open.
    private var socketInode: UInt64? {
        var status = stat()
        return stat(ScanServer.socket(in: directory), &status) == 0 ? UInt64(status.st_ino) : nil
    }

    func run() {
        // The job that has started this process may be killed before its session.
        guard Poll.wait(for: .input(STDIN_FILENO), milliseconds: 10_000) == .ready,
            var session = ScanServer.receive()
        else { return }
        let inode = socketInode
        let scan = SnapshotScan(into: directory, of: roots, .init(keepsContent: mode != .live))
        while serve(scan, FramedStream(descriptor: session[0])), mode == .stay, scan.isWatching {
            for descriptor in session { close(descriptor) }
            guard awaitSession(scan.tree.watch, inode), let next = ScanServer.receive(), socketInode == inode
            else {
                return
            }
            session = next
        }
    }

    private static func receive() -> [Int32]? {
        var descriptors: [Int32] = [-1, -1]
        var byte: UInt8 = 0
        var count = 0
        var sender: pid_t = 0
        let size = mesh_receive(STDIN_FILENO, &byte, 1, &descriptors, 2, &count, &sender)
        return size == 1 && count == 2 ? descriptors : nil
    }

    /// - Returns: false where the worker is to end.
    private func awaitSession(_ watch: DirectoryWatch?, _ inode: UInt64?) -> Bool {
        let end = MonotonicTime.awakeMilliseconds() + ScanServer.idleMilliseconds
        while MonotonicTime.awakeMilliseconds() < end, socketInode == inode {
            var sources = [STDIN_FILENO, STDOUT_FILENO, watch?.descriptor ?? -1].map(Poll.Source.input)
            Poll.wait(for: &sources, milliseconds: 1_000)
            if sources[1].isReady { return false }
            if sources[0].isReady { return true }
            guard sources[2].isReady else { continue }
            watch?.drain()
            // The kernel merges a file's writes meanwhile, and a busy program doesn't wake this process for each.
            usleep(20_000)
        }
        return false
    }

    /// - Returns: whether the session has ended with a saved snapshot.
    private func serve(_ scan: SnapshotScan, _ stream: FramedStream) -> Bool {
        var isSaved = false
        while let request = try? ScanMessage(canonical: try stream.receive(atMost: ScanMessage.bytesMaximum))
        {
            var outcome = ScanMessage.Outcome.same
            var answer: ScanMessage?
            do {
                switch request {
                case .begin(let wanted): guard wanted == roots else { return false }
                case .pass(let pass):
                    isSaved = false
                    if try scan.run(pass) { outcome = .changed }
                case .save:
                    try scan.save()
                    isSaved = true
                case .read(let node, let blocks):
                    answer = .blocks(try scan.read(blocks.map { Int(clamping: $0) }, of: node))
                case .state, .blocks, .failure: return false
                }
            } catch is SnapshotScan.Late {
                outcome = .late
            } catch {
                try? stream.send(ScanMessage.failure(CommandError(error)).encoded())
                return false
            }
            try? stream.send(
                (answer
                    ?? .state(
                        outcome, isWatching: scan.isWatching, obstacle: scan.obstacle, overrun: scan.overrun))
                    .encoded())
        }
        return isSaved
    }

    /// An agent of 0.2.0 starts this release's worker from the moment that it is installed, and reads a whole index.
    static func serveFormerAgent(_ directory: String, _ volumes: [String]) {
        mkdir(directory + "/pages", 0o700)
        let roots = volumes.map { SnapshotRoot(name: String($0.split(separator: "/").last ?? ""), path: $0) }
        let scan = SnapshotScan(into: directory, of: roots, .init(watchedNodesMinimum: .max))
        let stream = FramedStream(descriptor: STDIN_FILENO)
        while let request = try? CBOR(canonical: try stream.receive(atMost: ScanMessage.bytesMaximum)) {
            var answer = CBOR.unsigned(ScanMessage.Outcome.same.rawValue)
            do {
                if let numbers = request.asArray?.compactMap(\.asUnsigned), let deadline = numbers.first {
                    let pass = SnapshotScan.Pass(
                        mapped: Set(numbers.dropFirst()), deadline: Int(clamping: deadline))
                    if try scan.run(pass) { answer = .unsigned(ScanMessage.Outcome.changed.rawValue) }
                } else {
                    try scan.save()
                    try FileBytes.overwrite(directory + "/index", with: try scan.tree.index.whole().encoded())
                }
            } catch is SnapshotScan.Late {
                answer = .unsigned(ScanMessage.Outcome.late.rawValue)
            } catch { answer = .texts([CommandError(error).what, CommandError(error).fix]) }
            try? stream.send(answer.encoded())
        }
    }
}
