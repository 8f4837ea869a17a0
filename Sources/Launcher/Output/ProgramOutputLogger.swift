// Copies the program's output to its log.
//
// Theory of operation
//
//   program ─ a pipe each for stdout and stderr ─► launcher ─ one entry per line ─► files
//
//   The launcher's event loop reads up to a pipe's capacity at a time, and writes it before reading again. So output doesn't
//   accumulate in memory, where it would be lost if the launcher died. An incomplete line becomes its own entry, which the
//   stream's next entry continues.

import CLinuxShims
import Glibc
import Primitives
import SystemIO
import Workloads

struct ProgramOutputLogger {
    /// The read ends of the stdout and stderr pipes. Each becomes -1 at end of file.
    private(set) var readers: [Int32] = [-1, -1]
    /// The write ends of the stdout and stderr pipes. The launcher closes them once the program has inherited them. In a workload
    /// with several programs, the launcher keeps each program's write ends open for that program's later runs.
    let writers: [Int32]
    private var files: RotatingLogFiles
    private let buffer: UnsafeMutableRawBufferPointer
    private var entries: [UInt8] = []

    /// Opens the log, or returns nil if logging isn't configured or the program's output goes to a terminal.
    static func make(_ plan: LaunchPlan, program: String? = nil) throws(LaunchFailure) -> ProgramOutputLogger?
    {
        guard let keeping = plan.configuration.log, isatty(1) == 0 else { return nil }
        return try ProgramOutputLogger(
            try RotatingLogFiles(
                plan.configuration.workload, keeping, in: plan.paths, owner: plan.account.userID,
                program: program))
    }

    init(_ files: RotatingLogFiles) throws(LaunchFailure) {
        self.files = files
        var writers: [Int32] = []
        for index in readers.indices {
            var ends: [Int32] = [-1, -1]
            try checked(mesh_pipe(&ends), "pipe")
            // Make the write end blocking, so that the program waits when the pipe is full.
            _ = fcntl(ends[1], F_SETFL, 0)
            readers[index] = ends[0]
            writers.append(ends[1])
        }
        self.writers = writers
        buffer = .allocate(byteCount: ProgramOutputLogger.bufferBytes, alignment: 16)
    }

    /// The size of the read buffer, which equals a pipe's capacity.
    private static let bufferBytes = 64 << 10

    /// The descriptors that only the launcher may hold open.
    var descriptors: [Int32] { readers + files.descriptors }

    // MARK: Reading

    /// Reads up to a pipe's capacity from stream `index` (0 for stdout, 1 for stderr) and logs it. Returns false if nothing was read.
    @discardableResult
    mutating func copyPipeOutputToLog(streamIndex index: Int) -> Bool {
        guard readers[index] >= 0 else { return false }
        let count = read(readers[index], buffer.baseAddress, buffer.count)
        if count < 0, errno == EAGAIN || errno == EINTR { return false }
        guard count > 0 else {
            close(readers[index])
            readers[index] = -1
            return false
        }
        appendOutput(UnsafeRawBufferPointer(rebasing: buffer[..<count]), of: index == 0 ? .stdout : .stderr)
        return true
    }

    private mutating func appendOutput(_ bytes: UnsafeRawBufferPointer, of stream: OutputLine.Stream) {
        let time = WallTime.current()
        let whole = OutputLine.entryPrefix(time, stream, isWhole: true)
        let part = OutputLine.entryPrefix(time, stream, isWhole: false)
        var start = 0
        var held = 0
        while start < bytes.count {
            let room = min(OutputLine.textBytesMaximum, bytes.count - start)
            let newline = memchr(bytes.baseAddress! + start, Int32(UInt8(ascii: "\n")), room)
            let end = newline.map { UnsafeRawPointer($0) - bytes.baseAddress! } ?? start + room
            // Flush only between entries, so that rotation never splits an entry.
            if entries.count + whole.count + end - start + 1 > ProgramOutputLogger.batchBytes {
                writeBufferedEntries(outputByteCount: held, at: time)
                held = 0
            }
            entries += newline == nil ? part : whole
            entries += UnsafeRawBufferPointer(rebasing: bytes[start..<end])
            entries.append(UInt8(ascii: "\n"))
            let next = newline == nil ? end : end + 1
            held += next - start
            start = next
        }
        writeBufferedEntries(outputByteCount: held, at: time)
    }

    /// The maximum size of one write, which is below the smallest allowed log file size.
    private static let batchBytes = 60 << 10

    private mutating func writeBufferedEntries(outputByteCount count: Int, at time: WallTime) {
        files.append(entries[...], outputByteCount: count, at: time)
        entries.removeAll(keepingCapacity: true)
    }

    // MARK: Shutdown

    /// Drains the output and logs the outcome. Call this after all of the workload's processes have exited.
    mutating func logLaunchOutcome(_ outcome: LaunchOutcome, reason why: String? = nil) {
        logMessage(outcome.text + (why.map { ": it \($0)" } ?? ""))
    }

    /// Reads and logs all remaining output.
    mutating func drain() {
        for index in readers.indices { while copyPipeOutputToLog(streamIndex: index) {} }
    }

    /// Logs a message from mesh itself, after any pending output of the program.
    mutating func logMessage(_ text: String) {
        drain()
        let time = WallTime.current()
        let line = text.split(separator: "\n").joined(separator: " ")
        entries = OutputLine.entryPrefix(time, .mesh, isWhole: true) + Array("\(line)\n".utf8)
        writeBufferedEntries(outputByteCount: 0, at: time)
    }
}

extension LaunchOutcome {
    /// A description of the outcome, used as the last line of the log.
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
