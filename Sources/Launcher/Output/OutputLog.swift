// Copies the program's output to its log.
//
// Theory of operation
//
//   program ─ a pipe each for standard output and error ─► launcher ─ entries, a line each ─► files
//
//   The launcher reads in its one loop, as much as a pipe holds at a time, and writes before it reads again: nothing
//   waits in its memory, and what it had read isn't lost with it. A line whose end hasn't come is an entry of its
//   own, which the next one of its stream goes on with.

import CLinuxShims
import Glibc
import Primitives
import SystemIO
import Workloads

struct OutputLog {
    /// The launcher's ends; -1 once nobody writes any more.
    private(set) var readers: [Int32] = [-1, -1]
    /// The program's standard output and error. Closed here once it has them.
    let writers: [Int32]
    private var files: OutputFiles
    private let buffer: UnsafeMutableRawBufferPointer
    private var entries: [UInt8] = []

    /// Nil where the configuration wants none, or the program has the terminal.
    static func make(_ plan: LaunchPlan, program: String? = nil) throws(LaunchFailure) -> OutputLog? {
        guard let keeping = plan.configuration.log, isatty(1) == 0 else { return nil }
        return try OutputLog(
            try OutputFiles(
                plan.configuration.workload, keeping, in: plan.paths, owner: plan.account.userID,
                program: program))
    }

    init(_ files: OutputFiles) throws(LaunchFailure) {
        self.files = files
        var writers: [Int32] = []
        for index in readers.indices {
            var ends: [Int32] = [-1, -1]
            try checked(mesh_pipe(&ends), "pipe")
            // A program that writes more than there is room for waits.
            _ = fcntl(ends[1], F_SETFL, 0)
            readers[index] = ends[0]
            writers.append(ends[1])
        }
        self.writers = writers
        buffer = .allocate(byteCount: OutputLog.bufferBytes, alignment: 16)
    }

    /// A pipe's capacity.
    private static let bufferBytes = 64 << 10

    /// Descriptors that no process but the launcher may have.
    var descriptors: [Int32] { readers + files.descriptors }

    // MARK: Reading

    /// Takes what has come, at most a pipe's content. False: there is nothing.
    @discardableResult
    mutating func take(_ index: Int) -> Bool {
        guard readers[index] >= 0 else { return false }
        let count = read(readers[index], buffer.baseAddress, buffer.count)
        if count < 0, errno == EAGAIN || errno == EINTR { return false }
        guard count > 0 else {
            close(readers[index])
            readers[index] = -1
            return false
        }
        keep(UnsafeRawBufferPointer(rebasing: buffer[..<count]), of: index == 0 ? .stdout : .stderr)
        return true
    }

    private mutating func keep(_ bytes: UnsafeRawBufferPointer, of stream: OutputLine.Stream) {
        let time = WallTime.current()
        let whole = OutputLine.head(time, stream, isWhole: true)
        let part = OutputLine.head(time, stream, isWhole: false)
        var start = 0
        var held = 0
        while start < bytes.count {
            let room = min(OutputLine.textBytesMaximum, bytes.count - start)
            let newline = memchr(bytes.baseAddress! + start, Int32(UInt8(ascii: "\n")), room)
            let end = newline.map { UnsafeRawPointer($0) - bytes.baseAddress! } ?? start + room
            // Files end between entries.
            if entries.count + whole.count + end - start + 1 > OutputLog.batchBytes {
                flush(holding: held, at: time)
                held = 0
            }
            entries += newline == nil ? part : whole
            entries += UnsafeRawBufferPointer(rebasing: bytes[start..<end])
            entries.append(UInt8(ascii: "\n"))
            let next = newline == nil ? end : end + 1
            held += next - start
            start = next
        }
        flush(holding: held, at: time)
    }

    /// Bytes of one write; below the smallest size limit of a file.
    private static let batchBytes = 60 << 10

    private mutating func flush(holding count: Int, at time: WallTime) {
        files.append(entries[...], holding: count, at: time)
        entries.removeAll(keepingCapacity: true)
    }

    // MARK: The end

    /// Drains the output once every process of the workload has ended, and logs the outcome.
    mutating func finish(_ outcome: Outcome, _ why: String? = nil) {
        note(outcome.text + (why.map { ": it \($0)" } ?? ""))
    }

    /// Takes what is left.
    mutating func drain() { for index in readers.indices { while take(index) {} } }

    /// Adds a line of mesh's own after what the program has said.
    mutating func note(_ text: String) {
        drain()
        let time = WallTime.current()
        let line = text.split(separator: "\n").joined(separator: " ")
        entries = OutputLine.head(time, .mesh, isWhole: true) + Array("\(line)\n".utf8)
        flush(holding: 0, at: time)
    }
}

extension Outcome {
    /// For the log's last line.
    var text: String {
        switch self {
        case .workload(let status, let failure):
            "ended with \(WaitStatus(raw: status).text)" + (failure.map { ": \($0.line)" } ?? "")
        case .failure(let failure): "failed to start: \(failure.line)"
        case .signal(let signal): "ended with signal \(signal) during startup"
        }
    }
}

extension LaunchFailure {
    fileprivate var line: String { description.split(separator: "\n").joined(separator: " ") }
}
