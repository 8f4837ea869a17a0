// A further program in a workload that runs: what is said about it at the workload's own socket, a packet each.
//
//   whoever asks ─► begin, with the order as a file, since arguments may be longer than a packet, and with what is to
//                   be the program's standard input, output and error
//                ─► signals for it, for as long as it runs
//                ◄─ why it didn't start, or how it ended
//
// The connection stands for whoever asks: once it is closed, the program is hung up on.

import Primitives

package struct ProgramOrder: Hashable, Sendable {
    /// The program and its arguments, byte for byte, as the system takes them.
    package var words: [[UInt8]]
    /// `NAME=value`; these override the workload's variables.
    package var environment: [[UInt8]] = []
    /// The working directory; nil for the workload's.
    package var directory: [UInt8]?
    /// Whether standard input is a terminal that becomes the program's controlling terminal.
    package var hasTerminal = false
    /// A probe to run in place of a program; `words` then only names the process.
    package var probe: ServiceProbe?
    /// The workload's program whose files and user are used; nil for the first.
    package var program: String?
    /// Which of the workload's programs this is a run of; nil for a further one.
    package var run: String?
    /// The signal that the program gets in place of SIGTERM.
    package var stopSignal: Int32?
    /// `NAME`, `UID` or either with `:GROUP`; nil for the workload's user.
    package var user: String?
    /// Whether the program gets no streams, and outlives the connection.
    package var isDetached: Bool = false
    /// Replaces the program. Earlier releases ignore it, and run `words`.
    package var transfer: FileTransfer?

    package init(words: [[UInt8]]) { self.words = words }
}

package enum ProgramRequest: Hashable, Sendable {
    /// Beside it are four descriptors: the order's file, standard input, output and error.
    case begin
    /// `toGroup`: for all that it has started too, as a terminal sends it.
    case signal(Int32, toGroup: Bool)
    /// Sent instead of an order: attaches to the current run of the named program, to signal it and learn of its end. The program
    /// doesn't end with the connection.
    case follow(String)
}

package enum ProgramReport: Hashable, Sendable {
    /// `exitCode`: as a shell gives it, 126 or 127, or 125 where it isn't the program's fault.
    case notStarted(what: String, fix: String, exitCode: Int32)
    /// By the status of wait(2).
    case ended(waitStatus: Int32)
}

extension MeshPaths {
    /// In an instance's directory: where its workload takes orders for programs.
    package static let ordersSocketName = "exec.sock"
    /// The file with a `ProgramStatus` for each program of a workload that has several.
    package static let programsName = "programs"
}

// MARK: - Encoding

extension ProgramOrder {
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
        /// Earlier releases refuse an order with an odd key.
        static let user: UInt64 = 67
        static let isDetached: UInt64 = 69
    }

    package func encoded() -> [UInt8] {
        var fields = VersionedFields()
        fields.known[Key.words] = .byteStrings(words)
        if !environment.isEmpty { fields.known[Key.environment] = .byteStrings(environment) }
        fields.known[Key.directory] = directory.map { .bytes($0) }
        if hasTerminal { fields.known[Key.hasTerminal] = .bool(true) }
        fields.known[Key.probe] = probe.map(\.item)
        fields.known[Key.program] = program.map { .text($0) }
        fields.known[Key.run] = run.map { .text($0) }
        fields.known[Key.stopSignal] = stopSignal.map { .bitPattern($0) }
        fields.known[Key.user] = user.map { .text($0) }
        if isDetached { fields.known[Key.isDetached] = .bool(true) }
        fields.known[Key.transfer] = transfer?.item
        return fields.encoded()
    }

    package init(canonical bytes: [UInt8]) throws(VersionedFields.Refusal) {
        try self.init(canonical: bytes, needsWords: true)
    }

    /// - Parameter needsWords: false for `mesh run`, which has the service's own command if there are none.
    package init(canonical bytes: [UInt8], needsWords: Bool) throws(VersionedFields.Refusal) {
        let fields = try VersionedFields(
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
            if let item = fields[Key.probe] { probe = try ServiceProbe(item) }
            if fields.has(Key.program) { program = try fields.text(Key.program, "program") }
            if fields.has(Key.run) { run = try fields.text(Key.run, "run") }
            if fields.has(Key.stopSignal) {
                stopSignal = Int32(try fields.unsigned(Key.stopSignal, "stop signal", in: 1...64))
            }
            if fields.has(Key.user) { user = try fields.text(Key.user, "user") }
            isDetached = fields.isTrue(Key.isDetached)
            if let item = fields[Key.transfer] { transfer = try FileTransfer(item) }
            guard words.first.map({ !$0.isEmpty }) ?? !needsWords else { throw .unexpected(field: "words") }
            // A NUL byte would truncate a C string.
            for text in words + environment + [directory ?? []] where text.contains(0) {
                throw .unexpected(field: "text")
            }
        } catch { throw .malformed(error) }
    }
}

extension ProgramRequest {
    package func encoded() -> [UInt8] {
        switch self {
        case .begin: CBOR.array([.unsigned(1)]).encoded()
        case .signal(let number, let toGroup):
            CBOR.array([.unsigned(2), .bitPattern(number), .bool(toGroup)])
                .encoded()
        case .follow(let program): CBOR.array([.unsigned(3), .text(program)]).encoded()
        }
    }

    package init(canonical bytes: [UInt8]) throws(CBORError) {
        let (kind, fields) = try CBORFields.message(bytes, of: "request")
        switch (kind, fields.count) {
        case (1, 0): self = .begin
        case (2, 2):
            self = try .signal(Int32(fields.unsigned(0, "signal", in: 1...64)), toGroup: fields.bool(1))
        case (3, 1): self = .follow(try fields.text(0, "program"))
        default: throw fields.refusal()
        }
    }
}

extension ProgramReport {
    package func encoded() -> [UInt8] {
        switch self {
        case .notStarted(let what, let fix, let code):
            CBOR.array([
                .unsigned(1), .text(what), .text(fix), .bitPattern(code),
            ]).encoded()
        case .ended(let status):
            CBOR.array([.unsigned(2), .bitPattern(status)]).encoded()
        }
    }

    package init(canonical bytes: [UInt8]) throws(CBORError) {
        let (kind, fields) = try CBORFields.message(bytes, of: "report")
        switch (kind, fields.count) {
        case (1, 3):
            self = try .notStarted(what: fields.text(0), fix: fields.text(1), exitCode: fields.bitPattern(2))
        case (2, 1): self = .ended(waitStatus: try fields.bitPattern(0))
        default: throw fields.refusal()
        }
    }
}
