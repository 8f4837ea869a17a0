import HostSupport
import Primitives
import ReplicatedState
import StateFiles

/// Drives a replica's log synchronously from a command: each step completes before the next one starts.
struct SynchronousStateLog {
    let directory: StateDirectory
    @Boxed private var log: StateLog
    private(set) var opening: StateLogOpenResult?
    private(set) var isClosed = false
    private var snapshotEnd: String?

    /// Locks the directory and opens the log, which performs the repairs that `configuration` permits.
    init(_ path: String, _ configuration: StateLogConfiguration) throws(CommandError) {
        do { directory = try StateDirectory(path: path) } catch {
            throw CommandError(error)
        }
        log = StateLog(configuration: configuration)
        var effects: [StateLogEffect] = []
        log.open(effects: &effects)
        try performEffects(effects)
    }

    /// Writes `chunks` as the log's snapshot.
    mutating func writeSnapshot(_ chunks: [[UInt8]]) throws(CommandError) {
        guard log.beginSnapshot() != nil else {
            throw CommandError(
                "cannot start a snapshot of the state in \(directory.path) now", fix: "try again")
        }
        for chunk in chunks {
            while !log.appendSnapshot(chunk) { try flush() }
        }
        log.endSnapshot()
        try flush()
        if let snapshotEnd {
            throw CommandError(
                "cannot write a snapshot of the state to \(directory.path): \(snapshotEnd)",
                fix: "free disk space")
        }
    }

    mutating func append(_ payload: [UInt8], type: UInt8) throws(CommandError) {
        do {
            if log.rejectionReason(forPayloadSize: payload.count) != nil { try flush() }
            _ = try log.appendRecord(payload, type: type)
        } catch let error as StateLogError {
            throw CommandError(
                "cannot write to the state files in \(directory.path): \(error)", fix: "fix this error first")
        } catch let error as CommandError {
            throw error
        } catch {
            throw CommandError("\(error)", fix: "fix this error first")
        }
    }

    mutating func close() throws(CommandError) {
        var effects: [StateLogEffect] = []
        try flush()
        log.close(at: SynchronousStateLog.now, effects: &effects)
        try performEffects(effects)
    }

    private mutating func flush() throws(CommandError) {
        var effects: [StateLogEffect] = []
        log.flush(at: SynchronousStateLog.now, effects: &effects)
        try performEffects(effects)
    }

    /// A constant time, because no operation here depends on a timer.
    private static let now = MonotonicTime(nanoseconds: 0)

    private mutating func performEffects(_ first: [StateLogEffect]) throws(CommandError) {
        var effects = first
        while !effects.isEmpty {
            let batch = effects
            effects = []
            for effect in batch {
                switch effect {
                case .perform(let job):
                    log.handle(directory.perform(job), at: SynchronousStateLog.now, effects: &effects)
                case .opened(let found): opening = found
                case .refused(let refusal):
                    throw CommandError(
                        "cannot open the state files in \(directory.path)", fix: refusal.description)
                case .crash(let why): throw CommandError(why, fix: "check the disk, and try again")
                case .full:
                    throw CommandError(
                        "the disk of \(directory.path) is full", fix: "free disk space, and try again")
                case .snapshotFailed(let why): snapshotEnd = why
                case .closed: isClosed = true
                case .chunk, .forget, .record, .durable, .snapshotWanted, .snapshotRoom, .snapshotDone,
                    .spaceReturned:
                    break
                }
            }
        }
    }
}
