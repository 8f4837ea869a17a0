// Some work that is proportional to a collection's size runs on other threads, so that other clients are served meanwhile.
//
// Theory of operation
//
//   The core has no threads. It produces jobs (`takePendingJobs`), each of which owns the data that it changes and shares the
//   rest copy-on-write. The I/O shell runs a job on any thread, then calls `markDone` on the state's thread and ends the event
//   loop turn.
//
//   - A large removed value is freed by a job.
//   - RENAME, COPY, MOVE and FLUSHDB can record one `LazyMutationBatch`, however much data they move.
//   - A command that touches many elements may run in a job, on copies of its keys (StateServer+Background.swift).
//   - An eventually consistent replica hands its store to a job temporarily (StateReplica+Background.swift).
//
//   Writes to a job's keys wait (`KeyLock`), and for some jobs reads do too, so that every command stays atomic.
import Primitives

/// Work that runs off the state's thread. `@unchecked Sendable`: between `takePendingJobs` and `markDone`, only `run` accesses a
/// subclass's data.
package class BackgroundJob: @unchecked Sendable {
    /// Whether clients may be waiting for this job. An urgent job isn't queued behind jobs that aren't urgent.
    package let isUrgent: Bool
    var isDone = false

    init(isUrgent: Bool) { self.isUrgent = isUrgent }

    /// Performs the job. May be called on any thread.
    package func run() {}

    /// Marks the job as done. Must be called on the state's thread, after `run`.
    package final func markDone() { isDone = true }
}

private final class DeallocationJob: BackgroundJob, @unchecked Sendable {
    var garbage: [Any] = []

    override func run() { garbage = [] }
}

/// A single change that represents many mutations, which are generated only on demand.
///
/// `@unchecked Sendable`: `mutations` reads only copies that are never modified.
package final class LazyMutationBatch: Hashable, @unchecked Sendable {
    /// A compact description of a change, which the Raft log stores instead of the individual mutations.
    enum CompactForm: Hashable {
        /// Copies the value, without its expiry, to a new key.
        case copy(ByteString, to: ByteString)
        case flush(database: Int)
    }

    let summary: CompactForm?
    /// Generates the individual mutations. Returns an empty array if this change was read from a log that held only its summary.
    let mutations: () -> [Mutation]

    /// The only key that the change affects, or nil if it may affect any key.
    let key: ByteString?

    init(_ summary: CompactForm?, key: ByteString? = nil, _ mutations: @escaping () -> [Mutation] = { [] }) {
        self.summary = summary
        self.mutations = mutations
        if case .copy(_, let target)? = summary { self.key = target } else { self.key = key }
    }

    package static func == (left: LazyMutationBatch, right: LazyMutationBatch) -> Bool {
        left === right || left.summary != nil && left.summary == right.summary
    }

    package func hash(into hasher: inout Hasher) { hasher.combine(summary) }
}

/// A set of locked keys, in any database. Writes to them must wait, and so must reads if `holdsReads` is set.
struct KeyLock {
    /// The locked keys, or nil if all keys are locked.
    var keys: Set<ByteString>? = []
    var holdsReads = false

    /// Adds a key to the set of locked keys, or locks all keys if `stored` is nil. `stored` is encoded as in a mutation, together
    /// with its database.
    mutating func lockKey(mutationKey stored: ByteString?) {
        guard let stored else {
            keys = nil
            return
        }
        if let key = Keyspace.decodeMutationKey(stored)?.key { keys?.insert(key) }
    }

    /// Returns whether the lock blocks a read or write of `key`. A nil key means any key.
    func blocksAccess(_ key: ByteString?, writes: Bool) -> Bool {
        guard writes || holdsReads else { return false }
        guard let key, let keys else { return true }
        return keys.contains(key)
    }
}

/// A keyspace's bookkeeping for background jobs.
struct BackgroundWorkState {
    /// Work on at least this many elements runs in the background. `Int.max` disables background jobs.
    var threshold = Int.max
    /// Whether the code that consumes the recorded mutations supports `LazyMutationBatch`.
    var isUnderstood = false
    /// An estimate of the elements that the recorded large changes affect, such as `LazyMutationBatch` mutations and removals of
    /// large values.
    var elements = 0
    /// Whether a snapshot of a large store is sharing the store's collections, so that the first change to a collection copies it.
    var isSnapshotRunning = false
    /// Whether the last command returned without doing anything, and must be run again in a background job.
    var isDeferred = false
    /// Numbers the batches of mutations that are committed, whether or not by a background job. A reply that depends on a batch
    /// isn't sent to the client until that batch is committed; see `StateClient.seen`.
    var batch: UInt64 = 2

    /// `commandLock` has the keys locked by a command that is running in a background job. `storeLock` has the keys locked by a
    /// background job of the replicated store.
    var commandLock: KeyLock? { didSet { updateLocksKeysFlag() } }
    var storeLock: KeyLock? { didSet { updateLocksKeysFlag() } }
    var holdsWriters = false
    private(set) var locksKeys = false

    var jobs: [BackgroundJob] = []
    fileprivate var garbage: [Any] = []

    var isEnabled: Bool { threshold != .max }

    private mutating func updateLocksKeysFlag() { locksKeys = commandLock != nil || storeLock != nil }

    func blocksAccess(_ key: ByteString?, writes: Bool) -> Bool {
        commandLock?.blocksAccess(key, writes: writes) == true
            || storeLock?.blocksAccess(key, writes: writes) == true
    }

    /// Hands a value to a background job, which releases it on another thread. Does nothing if background jobs are disabled.
    mutating func freeInBackground(_ value: Any) { if isEnabled { garbage.append(value) } }

    mutating func takePendingJobs() -> [BackgroundJob] {
        if !garbage.isEmpty {
            let job = DeallocationJob(isUrgent: false)
            swap(&job.garbage, &garbage)
            jobs.append(job)
        }
        guard !jobs.isEmpty else { return [] }
        defer { jobs = [] }
        return jobs
    }
}

extension Keyspace {
    /// Frees a removed value in the background if `elements` reaches the threshold for background work.
    @inline(__always)
    mutating func freeInBackgroundIfLarge(_ value: @autoclosure () -> Any, elements: Int) {
        guard elements >= large.threshold else { return }
        large.freeInBackground(value())
        if isRecording { large.elements += elements }
    }

    func shouldRecordAsLazyBatch(elementCount elements: Int) -> Bool {
        elements >= large.threshold && large.isUnderstood && isRecording
    }

    mutating func recordLazyBatch(_ change: LazyMutationBatch, elements: Int) {
        large.elements += elements
        recordMutation(.large(change))
    }

    /// Records that `target` has the value that `source` had before this command.
    mutating func recordKeyCopy(of value: Value, from source: ByteString, to target: ByteString) {
        let frozen = value.copied()
        let settings = settings
        let change = LazyMutationBatch(.copy(source, to: target)) {
            var scratch = Keyspace(seed: 0)
            scratch.settings = settings
            scratch.mutationBytesMaximum = .max
            scratch.recordMutationsCreating(frozen, under: target)
            return scratch.mutations
        }
        recordLazyBatch(change, elements: value.storedElementCount)
    }

    /// Returns whether the command is large enough to run in a background job. A command calls this before it changes or replies
    /// anything, and must return if the result is true.
    ///
    /// Transactions, scripts and commands under strong consistency are never deferred.
    mutating func deferToBackgroundIfLarge(touching elements: Int) -> Bool {
        large.isDeferred = elements >= large.threshold && mayWait && !isInScript && settings.hasReplicas
        return large.isDeferred
    }
}

extension Limits {
    /// Work on at least this many elements takes a few milliseconds, and so runs in the background.
    package static let largeElements = 2_048
    /// The number of bytes that count as one element when only a size in bytes is known.
    static let largeElementBytes = 128
}
