// Runs the Lua scripts of the workload's state store in a separate process.

import Glibc
import Primitives
import ReplicatedState
import SystemIO
import Transport

/// The keyspace's `ScriptEngine`, which delegates scripts to the script process. Runs on the state store's thread.
///
/// Scripts are atomic, so the thread blocks while one runs. The script process counts instructions, and aborts a script that
/// exceeds the limit. The process is killed if a script times out or the process violates the protocol, and the next script
/// starts a new one. Writes that an aborted script has already made remain.
final class ScriptProcessClient: ScriptEngine {
    /// An error after which the script process must be replaced.
    private struct Failure: Error {
        let reason: String
        init(_ reason: String) { self.reason = reason }
        init(_ error: SystemError) { self.init("script aborted: \(error)") }
    }

    private let starter: any ScriptProcessStarter
    private let log: (Int, String) -> Void
    private let timeout: MonotonicTime.Duration
    private var channel: Int32 = -1
    private var deadline = MonotonicTime(nanoseconds: 0)
    /// The source code of each function library that the script process has loaded, keyed by name.
    private var libraries: [ByteString: ByteString] = [:]
    private var waiting: ClientsWaitingForScript?
    /// Called about every 20 ms or more often while a script runs, with the clients that are waiting for the script to finish.
    var meanwhile: ((ClientsWaitingForScript, MonotonicTime) -> Void)?

    /// Creates an engine. The script process starts on first use.
    ///
    /// - Parameters:
    ///   - timeout: how long a script may run.
    ///   - log: receives scripts' log messages, with the Redis log level (0 to 3).
    init(
        starter: any ScriptProcessStarter, timeout: MonotonicTime.Duration = Limits.scriptTimeout,
        log: @escaping (Int, String) -> Void
    ) {
        self.starter = starter
        self.timeout = timeout
        self.log = log
    }

    deinit { if channel >= 0 { close(channel) } }

    static func logLevel(forRedisLevel number: Int) -> LogLevel {
        switch number {
        case ...1: .debug
        case 2: .notice
        default: .warning
        }
    }

    // MARK: ScriptEngine conformance

    func setWaitingClients(_ clients: ClientsWaitingForScript?) {
        waiting = clients
        if let clients { meanwhile?(clients, MonotonicTime.current()) }
    }

    func validationError(of script: ByteString) -> String? {
        do throws(Failure) {
            try beginScript()
            try send("C", script.bytes)
            let answer = try receive()
            switch answer.kind {
            case "K": return nil
            case "X": return ScriptProcessClient.errorMessage(answer.body)
            default: throw failureForMessage(kind: answer.kind, body: answer.body)
            }
        } catch {
            stopProcess()
            return error.reason
        }
    }

    func loadLibrary(_ library: ByteString, code: ByteString) -> LibraryLoadResult {
        // Restart the script process if it holds too many libraries, because it never unloads deleted ones.
        if libraries.count >= 2 * Limits.stateLibrariesMaximum { stopProcess() }
        var body: [UInt8] = []
        for text in [library, code] { ScriptProcessClient.appendLengthPrefixed(text, to: &body) }
        do throws(Failure) {
            try beginScript()
            try send("B", body)
            let answer = try executeCommandsUntilScriptEnds { _, _ in [] }
            if answer.first == UInt8(ascii: "-") {
                return .refused(ScriptProcessClient.errorMessage(Array(answer.dropFirst().dropLast(2))))
            }
            libraries[library] = code
            return .registered(answer.isEmpty ? [] : Array(try parseRequest(answer[...])))
        } catch {
            stopProcess()
            return .refused(error.reason)
        }
    }

    private static func errorMessage(_ bytes: [UInt8]) -> String {
        let text = sanitizedLine(bytes[...])
        return text.hasPrefix("ERR ") ? String(text.dropFirst(4)) : text
    }

    func runScript(
        _ script: ScriptSource, keys: [ByteString], arguments: [ByteString], version: UInt8,
        call: (ContiguousArray<ByteString>, _ version: UInt8) -> [UInt8]
    ) -> [UInt8] {
        var body: [UInt8] = [version == 3 ? 1 : 0]
        var kind: Unicode.Scalar = "E"
        switch script {
        case .text(let text): ScriptProcessClient.appendLengthPrefixed(text, to: &body)
        case .function(let name, let library, let code):
            if channel >= 0, isClosed { stopProcess() }
            if libraries[library] != code, case .refused(let problem) = loadLibrary(library, code: code) {
                return Array("-ERR \(problem)\r\n".utf8)
            }
            kind = "G"
            for text in [name, library] { ScriptProcessClient.appendLengthPrefixed(text, to: &body) }
        }
        for list in [keys, arguments] {
            ScriptProcessClient.appendLength(list.count, to: &body)
            for item in list { ScriptProcessClient.appendLengthPrefixed(item, to: &body) }
        }
        do throws(Failure) {
            try beginScript()
            try send(kind, body)
            return try executeCommandsUntilScriptEnds(using: call)
        } catch {
            stopProcess()
            return Array("-ERR \(error.reason)\r\n".utf8)
        }
    }

    /// Executes the script's Redis commands with `call` until the script finishes, and returns its reply.
    private func executeCommandsUntilScriptEnds(
        using call: (ContiguousArray<ByteString>, _ version: UInt8) -> [UInt8]
    ) throws(Failure) -> [UInt8] {
        var lines = 0
        while true {
            let (kind, body) = try receive()
            switch kind {
            case "Q":
                let version: UInt8 = (body.first ?? 0) & 2 == 0 ? 2 : 3
                try send("R", call(try parseRequest(body.dropFirst()), version))
            case "L":
                lines += 1
                guard lines <= Limits.scriptLogLinesMaximum else { continue }
                log(Int(body.first ?? 48) - 48, ScriptProcessClient.sanitizedLine(body.dropFirst()))
            case "D": return body
            case "X": return Array("-\(ScriptProcessClient.sanitizedLine(body[...]))\r\n".utf8)
            default: throw failureForMessage(kind: kind, body: body)
            }
        }
    }

    /// Parses a RESP array of bulk strings sent by the script process.
    private func parseRequest(_ bytes: ArraySlice<UInt8>) throws(Failure) -> ContiguousArray<ByteString> {
        var parser = RequestParser()
        bytes.withUnsafeBytes { parser.append($0) }
        guard case .request = parser.next() else {
            throw Failure("script aborted: malformed call from the script process")
        }
        return parser.arguments
    }

    /// Returns the error for a failure report or an unexpected message from the script process.
    private func failureForMessage(kind: Unicode.Scalar, body: [UInt8]) -> Failure {
        Failure(
            kind == "F"
                ? ScriptProcessClient.sanitizedLine(body[...])
                : "script aborted: unexpected message type \(kind.value)")
    }

    /// Returns `bytes` as truncated text. Bytes below 32, such as newline and escape, are replaced with spaces to protect log
    /// lines and terminals.
    private static func sanitizedLine(_ bytes: ArraySlice<UInt8>) -> String {
        String(decoding: bytes.prefix(Limits.scriptTextMaximum).map { $0 < 32 ? 32 : $0 }, as: UTF8.self)
    }

    // MARK: Communicating with the script process

    /// Starts the timeout for a new script, and starts the script process if it isn't running.
    private func beginScript() throws(Failure) {
        deadline = MonotonicTime.current() + timeout
        if channel >= 0, isClosed { stopProcess() }
        guard channel < 0 else { return }
        guard let ends = Socket.pair(isBlocking: true) else { throw Failure(SystemError("socketpair")) }
        defer { close(ends.1) }
        // Set a short socket timeout, so that blocking calls return periodically and the deadline is checked.
        Socket.setTimeouts(milliseconds: 20, on: ends.0)
        do throws(SystemError) { try starter.startScriptProcess(channel: ends.1) } catch {
            close(ends.0)
            throw Failure(error)
        }
        channel = ends.0
    }

    /// Whether the script process has exited since the last script, or has sent unexpected data between scripts.
    private var isClosed: Bool {
        var byte: UInt8 = 0
        let count = recv(channel, &byte, 1, Int32(MSG_PEEK | MSG_DONTWAIT))
        return count >= 0 || errno != EAGAIN
    }

    private func stopProcess() {
        guard channel >= 0 else { return }
        close(channel)
        channel = -1
        libraries = [:]
        starter.killScriptProcess()
    }

    private func send(_ kind: Unicode.Scalar, _ body: [UInt8]) throws(Failure) {
        guard body.count < Limits.scriptMessageMaximum else {
            throw Failure(
                "script aborted: requested \(body.count) bytes, limit is \(Limits.scriptMessageMaximum)"
            )
        }
        var message: [UInt8] = []
        message.reserveCapacity(body.count + 5)
        ScriptProcessClient.appendLength(body.count + 1, to: &message)
        message.append(UInt8(truncatingIfNeeded: kind.value))
        message += body
        var offset = 0
        while offset < message.count {
            let sent = message.withUnsafeBytes {
                Glibc.send(
                    channel, $0.baseAddress! + offset, $0.count - offset, Int32(MSG_NOSIGNAL))
            }
            if sent > 0 { offset += sent } else { try throwOnIOErrorOrTimeout() }
        }
    }

    private func receive() throws(Failure) -> (kind: Unicode.Scalar, body: [UInt8]) {
        let head = try readFromScriptProcess(exactly: 5)
        let count = head.prefix(4).reversed().reduce(0) { $0 << 8 | Int($1) }
        guard count >= 1, count <= Limits.scriptMessageMaximum else {
            throw Failure("script aborted: invalid message size of \(count) bytes")
        }
        return (Unicode.Scalar(head[4]), try readFromScriptProcess(exactly: count - 1))
    }

    private func readFromScriptProcess(exactly count: Int) throws(Failure) -> [UInt8] {
        var bytes = [UInt8](repeating: 0, count: count)
        var offset = 0
        while offset < count {
            let got = bytes.withUnsafeMutableBytes {
                Glibc.read(channel, $0.baseAddress! + offset, count - offset)
            }
            if got == 0 { throw Failure("script aborted: the script process exited") }
            if got > 0 { offset += got }
            if got < 0 || offset < count || count == 5 { try throwOnIOErrorOrTimeout(syscallResult: got) }
        }
        return bytes
    }

    /// Throws if the last system call failed fatally or the script's deadline has passed. Also calls `meanwhile`.
    private func throwOnIOErrorOrTimeout(syscallResult result: Int = -1) throws(Failure) {
        if result < 0, errno != EINTR, errno != EAGAIN {
            throw Failure(SystemError("script process"))
        }
        let now = MonotonicTime.current()
        if let waiting { meanwhile?(waiting, now) }
        guard now < deadline else {
            throw Failure("script aborted: timed out after \(timeout.seconds) s")
        }
    }

    private static func appendLength(_ count: Int, to bytes: inout [UInt8]) {
        for shift in [0, 8, 16, 24] { bytes.append(UInt8(truncatingIfNeeded: count >> shift)) }
    }

    private static func appendLengthPrefixed(_ text: ByteString, to bytes: inout [UInt8]) {
        appendLength(text.count, to: &bytes)
        bytes += text.bytes
    }
}

extension Limits {
    /// The maximum number of instructions that one script may execute, which is about a second of CPU time.
    static let scriptInstructionsMaximum: UInt64 = 200_000_000
    /// The wall-clock time limit of a script, regardless of its instruction count.
    static let scriptTimeout = MonotonicTime.Duration.seconds(5)
    /// The maximum size of a message to or from the script process: a script's arguments, a command's reply, or the script's reply.
    static let scriptMessageMaximum = 64 << 20
    /// The address space limit of the script process, which bounds a script's memory.
    static let scriptMemoryMaximum: rlim_t = 1 << 30
    /// The maximum number of lines that one script may log.
    static let scriptLogLinesMaximum = 100
    /// The maximum length of a script's error message or log line, in bytes.
    static let scriptTextMaximum = 4096
}
