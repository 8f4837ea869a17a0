// `mesh volume-files`: the worker process that reads and writes volumes' files with their images' user ids.

import Glibc
import HostSupport
import SystemIO

package final class SnapshotWorker {
    /// The name of the hidden subcommand that runs the worker.
    package static let subcommand = "volume-files"

    let stream: FramedStream
    private var process: pid_t = 0

    /// Starts a worker process, which exits when this object is deinitialized.
    init(_ task: [String]) throws {
        let (own, other) = try FramedStream.pair()
        defer { close(other.descriptor) }
        stream = own
        process = try SnapshotWorker.spawn(task, input: other.descriptor, output: nil)
    }

    deinit {
        shutdown(stream.descriptor, Int32(SHUT_RDWR))
        close(stream.descriptor)
        if process > 0 { ChildProcess.wait(for: process) }
    }

    static func spawn(_ task: [String], input: Int32, output: Int32?) throws -> pid_t {
        let words =
            [
                try ProgramSearch.requireMeshProgram("mesh-launch"), "--inside-ids",
                try ProgramSearch.requireMeshProgram(),
            ]
            + [SnapshotWorker.subcommand] + task
        let start = ChildProcess(
            words,
            descriptors: [
                .copy(input, to: STDIN_FILENO),
                output.map { .copy($0, to: STDOUT_FILENO) } ?? .null(STDOUT_FILENO),
            ])
        guard let started = start.spawn() else {
            throw CommandError(
                "cannot start \(words[0]): \(errorText(errno))", fix: "check its permissions")
        }
        return started
    }

    // MARK: Worker process entry points

    package static func runSubcommand(_ words: [String]) -> Never {
        Confinement.logFailures(Confinement.confineVolumeFilesProcess())
        exit(performTask(words))
    }

    /// Performs the task that `words` specify, and returns the exit code.
    package static func performTask(_ words: [String]) -> Int32 {
        do {
            if words.count == 2, words[0] == "unpack" {
                try SnapshotUnpacker.createVolumeTree(inSnapshot: words[1])
            }
            if words.count > 2, let mode = SnapshotScanServer.WorkerMode(rawValue: words[0]) {
                let roots = stride(from: 3, to: words.count, by: 2).map {
                    SnapshotSourceVolume(name: words[$0 - 1], path: words[$0])
                }
                SnapshotScanServer(mode, into: words[1], of: roots).run()
            }
            if words.count > 2, words[0] == "scan" {
                SnapshotScanServer.serveAgentExpectingUnpagedIndex(words[1], Array(words[2...]))
            }
            if words.count == 3, words[0] == "edit" {
                try VolumeEditWriter.runEditWorkerProcess(words[1], setAsideDirectory: words[2])
            }
            if words.first == "log" {
                try PostgresClusterLogReader.runLogReaderWorker(volumes: Array(words[1...]))
            }
            return 0
        } catch {
            StandardError.write(CommandError(error).what + "\n")
            return 1
        }
    }
}
