// A request to run an additional program inside a running workload. The messages use the workload's own socket, one per packet.
//
//   requester ─► begin, with the request in a file, because arguments may be longer than a packet, and with the
//                program's standard input, output and error
//             ─► signals for the program, for as long as it runs
//             ◄─ why the program didn't start, or how it exited
//
// The connection represents the requester: when it closes, the program gets a hangup, unless it is detached.

import Primitives

package struct ProgramExecRequest: Hashable, Sendable {
    /// The program and its arguments, as the raw bytes that are passed to exec.
    package var words: [[UInt8]]
    /// Environment variables, each as `NAME=value`, which override the workload's.
    package var environment: [[UInt8]] = []
    /// The working directory; nil for the workload's.
    package var directory: [UInt8]?
    /// Whether standard input is a terminal that becomes the program's controlling terminal.
    package var hasTerminal = false
    /// A health check of a port, to run instead of a program. If set, `words` only gives the process its name.
    package var probe: HealthCheckPortProbe?
    /// The name of one of the workload's programs. The new process uses that program's files and user. Nil means the workload's
    /// own files and user, which are normally the first program's if there is a `primaryProgram`.
    package var program: String?
    /// The name of the program to run, if the workload's config defines that program. Nil for a program that the config doesn't define.
    package var run: String?
    /// The signal that the program gets instead of a SIGTERM from a requester that has attached with `follow`.
    package var stopSignal: Int32?
    /// The user to run as: `NAME` or `UID`, optionally with `:GROUP`; nil for the workload's user.
    package var user: String?
    /// Whether the program runs without standard streams, and outlives the connection.
    package var isDetached: Bool = false
    /// A file transfer to perform instead of running a program. Earlier releases ignore this field, and run the command in `words`.
    package var transfer: FileTransfer?

    package init(words: [[UInt8]]) { self.words = words }
}

package enum ProgramControlMessage: Hashable, Sendable {
    /// Starts a program. Four descriptors are attached: the file with the `ProgramExecRequest`, and standard input, output and error.
    case begin
    /// Sends a signal to the program, or with `toGroup` to its whole process group, as a terminal does.
    case signal(Int32, toGroup: Bool)
    /// Attaches to the named program, which is already running, instead of starting a new process. The requester can then signal
    /// the program and learn of its exit. The program doesn't stop when the connection closes.
    case follow(String)
}

package enum ProgramExecResult: Hashable, Sendable {
    /// The program couldn't be started. `exitCode` is 126 or 127 as in a shell, or 125 if the program isn't at fault.
    case notStarted(what: String, fix: String, exitCode: Int32)
    /// The program has exited, with this wait(2) status.
    case ended(waitStatus: Int32)
}

extension MeshPaths {
    /// The name of the socket in an instance's directory on which its workload accepts requests to run programs.
    package static let ordersSocketName = "exec.sock"
    /// The name of the file with a `ProgramStatus` for each program of a workload that has several.
    package static let programsName = "programs"
}

// MARK: - Encoding

extension ProgramExecRequest {
    private enum Key {
        static let words: UInt64 = 2
        static let environment: UInt64 = 3
        static let directory: UInt64 = 4
        static let hasTerminal: UInt64 = 5
        static let probe: UInt64 = 6
        static let program: UInt64 = 7
        static let run: UInt64 = 64
        static let stopSignal: UInt64 = 66
        static let transfer: UInt64 = 68
        /// `user` and `isDetached` have odd key numbers, which mark fields that a reader must understand. Earlier releases
        /// therefore reject a request that has either field.
        static let user: UInt64 = 67
        static let isDetached: UInt64 = 69
    }

    package func encoded() -> [UInt8] {
        var fields = VersionedCBORFields()
        fields.known[Key.words] = .byteStrings(words)
        if !environment.isEmpty { fields.known[Key.environment] = .byteStrings(environment) }
        fields.known[Key.directory] = directory.map { .bytes($0) }
        if hasTerminal { fields.known[Key.hasTerminal] = .bool(true) }
        fields.known[Key.probe] = probe.map(\.item)
        fields.known[Key.program] = program.map { .text($0) }
        fields.known[Key.run] = run.map { .text($0) }
        fields.known[Key.stopSignal] = stopSignal.map { .unsignedBitPattern(of: $0) }
        fields.known[Key.user] = user.map { .text($0) }
        if isDetached { fields.known[Key.isDetached] = .bool(true) }
        fields.known[Key.transfer] = transfer?.item
        return fields.encoded()
    }

    package init(canonical bytes: [UInt8]) throws(VersionedCBORFields.DecodingFailure) {
        try self.init(canonical: bytes, needsWords: true)
    }

    /// - Parameter needsWords: whether a command is required. False for `mesh run`, which falls back to the service's own command.
    package init(canonical bytes: [UInt8], needsWords: Bool) throws(VersionedCBORFields.DecodingFailure) {
        let fields = try VersionedCBORFields(
            canonical: bytes, of: "order", keys: Key.words...Key.program,
            later: [Key.run, Key.stopSignal, Key.user, Key.isDetached, Key.transfer]
        ).known
        do throws(CBORError) {
            self.init(words: try fields.byteStrings(Key.words, "words"))
            if fields.has(Key.environment) {
                environment = try fields.byteStrings(Key.environment, "environment")
            }
            if fields.has(Key.directory) { directory = try fields.bytes(Key.directory, "folder") }
            if fields.has(Key.hasTerminal) { hasTerminal = try fields.bool(Key.hasTerminal, "terminal") }
            if let item = fields[Key.probe] { probe = try HealthCheckPortProbe(item) }
            if fields.has(Key.program) { program = try fields.text(Key.program, "program") }
            if fields.has(Key.run) { run = try fields.text(Key.run, "run") }
            if fields.has(Key.stopSignal) {
                stopSignal = Int32(try fields.unsigned(Key.stopSignal, "stop signal", in: 1...64))
            }
            if fields.has(Key.user) { user = try fields.text(Key.user, "user") }
            isDetached = fields.isTrue(Key.isDetached)
            if let item = fields[Key.transfer] { transfer = try FileTransfer(item) }
            guard words.first.map({ !$0.isEmpty }) ?? !needsWords else { throw .unexpected(field: "words") }
            // Reject NUL bytes, which would truncate a C string.
            for text in words + environment + [directory ?? []] where text.contains(0) {
                throw .unexpected(field: "text")
            }
        } catch { throw .malformed(error) }
    }
}

extension ProgramControlMessage {
    package func encoded() -> [UInt8] {
        switch self {
        case .begin: CBOR.array([.unsigned(1)]).encoded()
        case .signal(let number, let toGroup):
            CBOR.array([.unsigned(2), .unsignedBitPattern(of: number), .bool(toGroup)])
                .encoded()
        case .follow(let program): CBOR.array([.unsigned(3), .text(program)]).encoded()
        }
    }

    package init(canonical bytes: [UInt8]) throws(CBORError) {
        let (kind, fields) = try CBORFields.decodeMessage(bytes, of: "request")
        switch (kind, fields.count) {
        case (1, 0): self = .begin
        case (2, 2):
            self = try .signal(Int32(fields.unsigned(0, "signal", in: 1...64)), toGroup: fields.bool(1))
        case (3, 1): self = .follow(try fields.text(0, "program"))
        default: throw fields.invalidFieldError()
        }
    }
}

extension ProgramExecResult {
    package func encoded() -> [UInt8] {
        switch self {
        case .notStarted(let what, let fix, let code):
            CBOR.array([
                .unsigned(1), .text(what), .text(fix), .unsignedBitPattern(of: code),
            ]).encoded()
        case .ended(let status):
            CBOR.array([.unsigned(2), .unsignedBitPattern(of: status)]).encoded()
        }
    }

    package init(canonical bytes: [UInt8]) throws(CBORError) {
        let (kind, fields) = try CBORFields.decodeMessage(bytes, of: "report")
        switch (kind, fields.count) {
        case (1, 3):
            self = try .notStarted(
                what: fields.text(0), fix: fields.text(1), exitCode: fields.int32FromBitPattern(2))
        case (2, 1): self = .ended(waitStatus: try fields.int32FromBitPattern(0))
        default: throw fields.invalidFieldError()
        }
    }
}
