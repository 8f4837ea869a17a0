// Work that grows with a collection is done on other threads, so that other clients are answered meanwhile.
//
// Theory of operation
//
//   The core has no threads. It hands out jobs (`takeJobs`), each of which owns what it changes and shares the rest
//   copy-on-write. The shell runs a job anywhere, then calls `finish` on the state's thread and ends a turn.
//
//   - A value that is removed is freed by a job.
//   - RENAME, COPY, MOVE and FLUSHDB record one `LargeChange`, however much they move.
//   - A command that has to touch many elements runs in a job, on copies of its keys (StateServer+Background.swift).
//   - An eventual replica lends its store to a job (StateReplica+Background.swift).
//
//   Requests for the keys of a job wait (`KeyLock`), which keeps every command atomic.
import Primitives

/// `@unchecked Sendable`: between `takeJobs` and `finish` only `run` touches what a subclass holds.
package class BackgroundJob: @unchecked Sendable {
    /// A client waits for this job. The shell doesn't queue it behind jobs for which nobody waits.
    package let isUrgent: Bool
    var isDone = false

    init(isUrgent: Bool) { self.isUrgent = isUrgent }

    /// On any thread.
    package func run() {}

    /// On the state's thread, after `run`.
    package final func finish() { isDone = true }
}

private final class FreeingJob: BackgroundJob, @unchecked Sendable {
    var garbage: [Any] = []

    override func run() { garbage = [] }
}

/// Many mutations as one, which are listed only where they are needed.
///
/// `@unchecked Sendable`: `mutations` reads copies that nobody changes.
package final class LargeChange: Hashable, @unchecked Sendable {
    /// A short form of the change, if it has one, for a strong state's log.
    enum Summary: Hashable {
        /// Copies the value, without its expiry, to a new key.
        case copy(ByteString, to: ByteString)
        case flush(database: Int)
    }

    let summary: Summary?
    /// Empty where only the summary was read from a log.
    let mutations: () -> [Mutation]

    /// The only key that it changes; nil: it may be any.
    let key: ByteString?

    init(_ summary: Summary?, key: ByteString? = nil, _ mutations: @escaping () -> [Mutation] = { [] }) {
        self.summary = summary
        self.mutations = mutations
        if case .copy(_, let target)? = summary { self.key = target } else { self.key = key }
    }

    package static func == (left: LargeChange, right: LargeChange) -> Bool {
        left === right || left.summary != nil && left.summary == right.summary
    }

    package func hash(into hasher: inout Hasher) { hasher.combine(summary) }
}

/// Keys, in whichever database, for which requests wait.
struct KeyLock {
    /// Nil: all keys.
    var keys: Set<ByteString>? = []
    var holdsReads = false

    /// - Parameter stored: a key as mutations name it; nil: all keys.
    mutating func add(_ stored: ByteString?) {
        guard let stored else {
            keys = nil
            return
        }
        if let key = Keyspace.resolve(stored)?.key { keys?.insert(key) }
    }

    /// - Parameter key: nil: any key.
    func holds(_ key: ByteString?, writes: Bool) -> Bool {
        guard writes || holdsReads else { return false }
        guard let key, let keys else { return true }
        return keys.contains(key)
    }
}

/// A keyspace's state of background work.
struct LargeWork {
    /// Work on at least this many elements is large; `max`: the shell runs no jobs.
    var threshold = Int.max
    /// The reader of the mutations understands a `LargeChange`.
    var isUnderstood = false
    /// Elements that the large changes among the recorded mutations stand for.
    var elements = 0
    /// A snapshot shares the store's collections, so the first change of one copies it.
    var isSnapshotRunning = false
    /// The command that ran has done nothing, and is to run in a job.
    var isDeferred = false
    /// Counts the batches of mutations that jobs commit; see `StateClient.seen`.
    var batch: UInt64 = 2

    /// The locks of the command that runs in a job, and of the store's job.
    var commandLock: KeyLock? { didSet { noteLocks() } }
    var storeLock: KeyLock? { didSet { noteLocks() } }
    var holdsWriters = false
    private(set) var locksKeys = false

    var jobs: [BackgroundJob] = []
    fileprivate var garbage: [Any] = []

    var isEnabled: Bool { threshold != .max }

    private mutating func noteLocks() { locksKeys = commandLock != nil || storeLock != nil }

    func holds(_ key: ByteString?, writes: Bool) -> Bool {
        commandLock?.holds(key, writes: writes) == true || storeLock?.holds(key, writes: writes) == true
    }

    /// Releases the last reference to a value on another thread.
    mutating func free(_ value: Any) { if isEnabled { garbage.append(value) } }

    mutating func takeJobs() -> [BackgroundJob] {
        if !garbage.isEmpty {
            let job = FreeingJob(isUrgent: false)
            swap(&job.garbage, &garbage)
            jobs.append(job)
        }
        guard !jobs.isEmpty else { return [] }
        defer { jobs = [] }
        return jobs
    }
}

extension Keyspace {
    /// Disposes of a removed value with this many elements.
    @inline(__always)
    mutating func discard(_ value: @autoclosure () -> Any, elements: Int) {
        guard elements >= large.threshold else { return }
        large.free(value())
        if isRecording { large.elements += elements }
    }

    func recordsAsOne(_ elements: Int) -> Bool {
        elements >= large.threshold && large.isUnderstood && isRecording
    }

    mutating func record(_ change: LargeChange, elements: Int) {
        large.elements += elements
        record(.large(change))
    }

    /// Records that `target` has the value that `source` had before this command.
    mutating func recordCopy(of value: Value, from source: ByteString, to target: ByteString) {
        let frozen = value.copied()
        let settings = settings
        let change = LargeChange(.copy(source, to: target)) {
            var scratch = Keyspace(seed: 0)
            scratch.settings = settings
            scratch.mutationBytesMaximum = .max
            scratch.recordWhole(frozen, under: target)
            return scratch.mutations
        }
        record(change, elements: value.pieces)
    }

    /// A command asks this before it changes or answers anything. True: it returns, and is run again in a job.
    ///
    /// Transactions and scripts run at once, and so does everything in a strong state.
    mutating func defers(touching elements: Int) -> Bool {
        large.isDeferred = elements >= large.threshold && mayWait && !isInScript && settings.hasReplicas
        return large.isDeferred
    }
}

extension Limits {
    /// Work on so many elements takes a few milliseconds, and is done in the background.
    package static let largeElements = 2_048
    /// Where only bytes are known, so many count as one element.
    static let largeElementBytes = 128
}
