// Background jobs commit and merge large changes while clients are served; see BackgroundWorkState.swift.
//
// Theory of operation
//
//   The store is handed to one job at a time. The resulting deltas are the same as without jobs. Meanwhile clients keep using the
//   keyspace. The clients' mutations and other replicas' messages wait for the store. The client that sent the large command is
//   answered once that command's delta is in the log.
//
//   Another replica's large delta takes three steps. First, a job decodes the delta to find its keys. Next, writes to those keys
//   wait while a second job merges the delta. Finally, reads wait too, while the delta is applied to the keyspace in parts.
//
//   All writers wait in these cases:
//   - While a job's deltas keep the disk backlog above its limit.
//   - While a follow-up job commits the changes made during the previous job, so that the chain of jobs ends.
//   - Under `fsync: always`, until the job's deltas are on disk. Reads of other keys don't wait for the disk in this case.
import Primitives

/// An eventually consistent replica's bookkeeping for background jobs.
struct BackgroundJobState {
    enum MergeStage {
        case decoding(DeltaDecodingJob)
        case joining
        /// The merged delta is being applied to the keyspace in parts. The associated value holds the mutations that haven't been
        /// applied yet.
        case applying(ArraySlice<Mutation>)
    }

    /// The job that currently holds the store. While this job is set, the replica's own `store` has no keys, and must not be changed.
    var job: StoreUpdateJob?
    var join: MergeStage?
    /// The gossip inputs that arrived while the store was busy, and their total size.
    var inbox: [StateGossip.Input] = []
    var inboxBytes = 0
    /// Two log record numbers, used under `fsync: always`. `before` is the last record written before a background job. `last` is
    /// the job's own last record, once known.
    var records: (before: UInt64, last: UInt64?)?
    /// Clients may be sent the replies for all batches of changes up to this batch number.
    var answered: UInt64 = .max
    /// Whether the current job is a follow-up job, which commits the changes that clients made while the previous job ran.
    var isCatchingUp = false
    /// Whether disk writes are backed up because of a background job's changes. If so, only clients that write have to wait for
    /// the disk.
    var isDraining = false
    var closesNext = false
}

final class StoreUpdateJob: BackgroundJob, @unchecked Sendable {
    enum StoreOperation {
        case commit([Mutation])
        case join(DeltaDecodingJob)
    }

    private var work: StoreOperation?
    private let now: Now
    private let partSize: Int
    var store: ReplicatedStore
    var gossip: StateGossip
    /// The job's results. `effects` holds the gossip layer's actions other than `apply`. `checksums` has a checksum for each
    /// delta (set of replicated changes) in `effects`. `mutations` are the changes to apply to the keyspace.
    var effects: [StateGossip.Effect] = []
    var checksums: [UInt32] = []
    var mutations: [Mutation] = []

    init(_ work: StoreOperation, _ store: ReplicatedStore, _ gossip: StateGossip, partSize: Int, at now: Now)
    {
        self.work = work
        self.store = store
        self.gossip = gossip
        self.partSize = partSize
        self.now = now
        super.init(isUrgent: true)
    }

    override func run() {
        var found: [StateGossip.Effect] = []
        switch work.take() {
        case .commit(let mutations)?:
            store.commitInBatches(mutations, at: now) { found.append(.joined($0)) }
            gossip.handle(.committed, store: &store, at: now, effects: &found)
        case .join(let decoded)?:
            gossip.mergeDeferredDeltasIntoStore(decoded.deltas, from: decoded.peer, &store, now, &found)
            decoded.deltas = []
        case nil: break
        }
        for effect in found {
            if case .joined(let delta) = effect { checksums.append(CRC32C.checksum(delta)) }
            if case .apply(let some) = effect {
                some.forEach(appendMutationInParts)
            } else {
                effects.append(effect)
            }
        }
    }

    private func appendMutationInParts(_ mutation: Mutation) {
        guard case .insertElements(let key, let index, let elements) = mutation else {
            return mutations.append(mutation)
        }
        for start in stride(from: 0, to: elements.count, by: partSize) {
            mutations.append(
                .insertElements(key, index: index + start, Array(elements[start...].prefix(partSize))))
        }
    }
}

/// A job that decodes another replica's deltas to find the keys that they change.
final class DeltaDecodingJob: BackgroundJob, @unchecked Sendable {
    let peer: InstanceID
    var deltas: [[UInt8]]
    var lock = KeyLock()

    init(_ deltas: [[UInt8]], from peer: InstanceID) {
        self.deltas = deltas
        self.peer = peer
        super.init(isUrgent: true)
    }

    override func run() {
        var last: ByteString?
        for bytes in deltas {
            for operation in (try? Delta(encoded: bytes))?.operations ?? [] {
                if case .deleteAll = operation.action { return lock.lockKey(mutationKey: nil) }
                if operation.key != last { lock.lockKey(mutationKey: operation.key) }
                last = operation.key
            }
        }
    }
}

extension StateReplica {
    package mutating func takeBackgroundJobs() -> [BackgroundJob] { server.keyspace.large.takePendingJobs() }

    /// Whether background work is in progress. Meanwhile, the keyspace that clients see may differ from the replicated store.
    package var hasBackgroundWork: Bool {
        background.job != nil || background.join != nil || background.records != nil
    }

    // MARK: Event loop turns

    /// Collects the results of finished jobs, and resumes the work that waited for them.
    mutating func continueBackgroundWork(at now: Now) {
        guard server.keyspace.large.isEnabled else { return }
        let wasLent = background.job != nil
        if let job = background.job, job.isDone { finishStoreUpdateJob(job, at: now) }
        if let last = background.records?.last, durable >= last || server.writeRefusal != nil {
            background.records = nil
        }
        guard background.job == nil else { return server.finishCommandJob(now: now) }
        if background.records == nil {
            // Commit local changes first, because they must be in the store before a remote delta is merged.
            if commitOrStartCommitJob(at: now) {
                background.isCatchingUp = wasLent
                return updateClientBackpressure()
            }
            background.answered = .max
            continueMergingDeltas(at: now)
        }
        // Handle other replicas' messages before the waiting writers, so that a series of large commands can't starve them.
        for _ in 0..<(server.keyspace.large.holdsWriters ? background.inbox.count : 2) where mayReadInbox {
            let input = background.inbox.removeFirst()
            if case .message(_, let bytes) = input { background.inboxBytes -= bytes.count }
            handleGossipInput(input, at: now)
        }
        if !hasBackgroundWork { runGossipRoundIfDue(at: now) }
        if background.job == nil, background.records == nil, !isJoining { releaseStoreLock() }
        updateClientBackpressure()
        if server.keyspace.large.holdsWriters, !mustWritersWait {
            server.keyspace.large.holdsWriters = false
            server.retryRequestsWaitingForLock()
        }
        server.finishCommandJob(now: now)
    }

    /// Whether changes from another replica are being merged or applied. The keys that they affect are locked meanwhile.
    private var isJoining: Bool {
        switch background.join {
        case .joining?, .applying?: true
        case .decoding?, nil: false
        }
    }

    private var mustWritersWait: Bool {
        background.isCatchingUp || background.isDraining || background.records != nil
    }

    private mutating func releaseStoreLock() {
        guard let lock = server.keyspace.large.storeLock.take() else { return }
        server.keyspace.large.freeInBackground(lock)
        server.retryRequestsWaitingForLock()
    }

    /// Updates which clients must wait and which may be answered. This method must not run requests, because it is also called
    /// after the changes of the current event loop iteration have been committed.
    mutating func updateClientBackpressure() {
        if !isDiskBacklogged { background.isDraining = false }
        if mustWritersWait { server.keyspace.large.holdsWriters = true }
        server.committed = background.answered
        server.isHeld =
            isDiskBacklogged && !background.isDraining
            || hasBackgroundWork && server.keyspace.mutationBytes > Limits.replicatedTurnBytesMaximum

    }

    /// Whether background work can make progress now. If so, the next event loop iteration should run immediately.
    var hasReadyBackgroundWork: Bool {
        guard background.job == nil, background.records == nil else { return false }
        if server.keyspace.large.holdsWriters, !mustWritersWait { return true }
        return switch background.join {
        case .applying?: true
        case .decoding(let job)?: job.isDone && server.background.command == nil
        case .joining?, nil: !background.inbox.isEmpty && mayReadInbox || isCommitLarge
        }
    }

    // MARK: Committing to the store

    private var isCommitLarge: Bool {
        let large = server.keyspace.large.threshold
        return server.keyspace.large.elements >= large || server.keyspace.mutations.count / 8 >= large
    }

    /// Commits the recorded mutations, in a background job if they are large. Returns true if a job now holds the store.
    mutating func commitOrStartCommitJob(at now: Now) -> Bool {
        guard background.job == nil else { return true }
        // Under `fsync: always`, a job needs the key lock and `background.records` for itself. So start no job while a merge of
        // another replica's changes is in progress, or while an earlier job still uses `background.records`.
        guard isCommitLarge, background.records == nil, background.join == nil || settings.fsync != .always
        else {
            commitPendingMutations(at: now)
            server.keyspace.large.batch += 1
            return false
        }
        let mutations = server.takeMutations()
        if settings.fsync == .always {
            var lock = KeyLock(holdsReads: true)
            for mutation in mutations.prefix(Limits.largeElements + 1) {
                lock.lockKey(mutationKey: mutation.key)
            }
            if mutations.count > Limits.largeElements { lock.lockKey(mutationKey: nil) }
            server.keyspace.large.storeLock = lock
            for id in server.listed { server.clients[id]?.seen = server.keyspace.large.batch }
        }
        startStoreUpdateJob(for: .commit(mutations), at: now)
        server.keyspace.large.batch += 1
        return true
    }

    private mutating func startStoreUpdateJob(for work: StoreUpdateJob.StoreOperation, at now: Now) {
        let job = StoreUpdateJob(work, store, gossip, partSize: partSize, at: now)
        store.entries.removeAll()
        store.log = DeltaRetransmissionLog()
        store.open = nil
        store.unsettled = GarbageCollectionQueue()
        background.job = job
        background.answered = server.keyspace.large.batch - 1
        if settings.fsync == .always { background.records = (lastRecord, nil) }
        server.keyspace.large.jobs.append(job)
    }

    mutating func finishStoreUpdateJob(_ job: StoreUpdateJob, at now: Now) {
        swap(&store, &job.store)
        swap(&gossip, &job.gossip)
        background.job = nil
        background.isCatchingUp = false
        background.isDraining = true
        var checksums = job.checksums[...]
        for effect in job.effects {
            guard case .joined(let delta) = effect else {
                performGossipEffects([effect], at: now)
                continue
            }
            persistDelta(delta, checksum: checksums.popFirst())
        }
        background.records?.last = lastRecord
        if case .joining? = background.join { background.join = .applying(job.mutations[...]) }
        server.keyspace.large.freeInBackground(job)
    }

    // MARK: Merging changes from other replicas

    private var partSize: Int { max(server.keyspace.large.threshold / 2, 1) }

    private var mayReadInbox: Bool {
        !background.inbox.isEmpty && mayJoin
    }

    private var mayJoin: Bool { !hasBackgroundWork && server.background.command == nil && !isCommitLarge }

    /// Handles a gossip input now, or queues it until the store is free.
    mutating func handleOrQueueGossip(_ input: StateGossip.Input, at now: Now) {
        if background.inbox.isEmpty, mayJoin { return handleGossipInput(input, at: now) }
        if case .message(_, let bytes) = input {
            // If the queue is full, drop the message as if the network had lost it.
            guard background.inboxBytes < Limits.earlyDeltaBytesMaximum else { return }
            background.inboxBytes += bytes.count
        }
        background.inbox.append(input)
    }

    mutating func startDeltaDecodingJob(_ deltas: [[UInt8]], from peer: InstanceID) {
        let job = DeltaDecodingJob(deltas, from: peer)
        background.join = .decoding(job)
        server.keyspace.large.jobs.append(job)
    }

    /// Advances the merge of another replica's large delta by one step. All local changes must already be in the store.
    private mutating func continueMergingDeltas(at now: Now) {
        switch background.join {
        case .decoding(let job)? where job.isDone && server.background.command == nil:
            // Wait until all local changes are committed. The replicated store may have corrected the keyspace and so woken
            // blocked clients, which may have made more changes.
            guard server.keyspace.mutations.isEmpty else { return }
            // Lock all keys if changes that arrived out of order are waiting, because those changes may be merged next and may
            // touch any key.
            server.keyspace.large.storeLock = store.early.count > 0 ? KeyLock(keys: nil) : job.lock
            job.lock = KeyLock()
            background.join = .joining
            startStoreUpdateJob(for: .join(job), at: now)
        case .applying(var rest)?:
            var part = [Mutation]()
            var elements = 0
            while elements < partSize, let next = rest.popFirst() {
                part.append(next)
                if case .insertElements(_, _, let some) = next {
                    elements += some.count
                } else {
                    elements += 1
                }
            }
            server.keyspace.large.storeLock?.holdsReads = true
            background.join = rest.isEmpty ? nil : .applying(rest)
            if rest.isEmpty {
                server.keyspace.large.freeInBackground((rest, server.keyspace.large.storeLock.take()))
            }
            server.applyPartOfReplicatedChange(part, isLastPart: rest.isEmpty, now: now)
            if rest.isEmpty { server.retryRequestsWaitingForLock() }
        default: break
        }
    }
}

extension ReplicatedStore {
    /// Returns whether a delta removes many elements. While a snapshot is running (`isShared`), any change to a large collection
    /// counts too.
    func isExpensiveToMerge(_ delta: Delta, threshold: Int, isSnapshotRunning isShared: Bool) -> Bool {
        var elements = 0
        for operation in delta.operations {
            switch operation.action {
            case .deleteAll: elements += footprint / Limits.largeElementBytes
            case .delete, .expire: elements += (entries[operation.key]?.footprint ?? 0) / 64
            default: if isShared, (entries[operation.key]?.footprint ?? 0) / 64 >= threshold { return true }
            }
        }
        return elements >= threshold
    }
}
