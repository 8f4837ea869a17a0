// An eventually consistent replica of a workload's state. It combines the command server, the replicated store, the durable log,
// and the gossip with other replicas.
//
// Theory of operation
//
//       clients ──▶ StateServer ── mutations ──▶ ReplicatedStore ── delta ──▶ StateLog ──▶ disk
//                       ▲                            ▲     │
//                       └──────── mutations ─────────┘     └── delta ──▶ StateGossip ◀──▶ replicas
//
//   The I/O shell passes in events and performs the effects, and calls `runEndOfLoopIterationWork` after each turn of its loop.
//   The clients' changes then become one delta, which goes to the log and to the other replicas. Replies are sent immediately or,
//   under `fsync: always`, once the delta is on disk. Replies stay in order, so a waiting reply delays later ones.
//
//   Deltas from other replicas are merged, logged and made visible to clients. The log holds local and remote deltas, and merging
//   a delta again has no effect. So a snapshot taken while deltas keep arriving, plus the later deltas, recreates the store after
//   any crash. A whole state transferred from another replica is in no log record, so it triggers a snapshot, and under `fsync:
//   always`, replies wait for that too.
//
//   Each start uses a new epoch of the replica's ID, which is on disk before the first command runs. So no dot (change ID) is
//   reused, even if the previous epoch's last deltas reached other replicas but not the disk. They come back as another replica's
//   changes. StateReplica+Epochs.swift handles a disk that was rolled back.

import Primitives

package struct StateReplica {
    package enum Effect {
        case perform(DiskJob)
        case send([UInt8], to: InstanceID)
        /// A local client has published a message, which the sidecar may pass on to other workloads.
        case published(ByteString, to: ByteString)
        /// The replica is ready to serve clients.
        case ready
        /// Reports whether this replica is the leader of its Raft group. The value false has a second use: a replica that is
        /// shutting down sends it once the process may exit.
        case leads(Bool)
        /// The process must exit, for example because the log can't be opened or a change can't be saved.
        case failed(String)
        case log(LogLevel, String)
        /// A message for the log, and also for the user's terminal if there is one.
        case told(String)
        /// Under strong consistency, reports the Raft group's current problem. Nil means that the problem is resolved.
        case troubled(RaftGroupProblem?)
        case closed
    }

    package struct Settings: Sendable {
        /// This replica's permanent name. The name is chosen at random and stored in the replica's data directory.
        package var name: [UInt8]
        package var group: StateGroupID
        package var fsync: StateLogConfiguration.FsyncPolicy
        package var server: StateConfiguration
        /// A random seed for the keyspace's hashes and random choices.
        package var seed: UInt64
        package var segmentBytes: Int
        /// The ID that would mark the workload's state files if the workload used strong instead of eventual consistency. Used to
        /// explain the error if the files on disk have an unexpected ID.
        package var otherFiles: StateGroupID?
        /// Each start of a replica gets a new number, its epoch. If true, the number is derived from the clock
        /// (StateReplica+Epochs.swift), instead of by incrementing the last one.
        package var takesEpochsFromClock = false

        package init(
            name: [UInt8], group: StateGroupID, fsync: StateLogConfiguration.FsyncPolicy,
            server: StateConfiguration, seed: UInt64, segmentBytes: Int = Limits.stateSegmentBytes
        ) {
            self.name = name
            self.group = group
            self.fsync = fsync
            self.server = server
            self.seed = seed
            self.segmentBytes = segmentBytes
        }
    }

    enum LifecyclePhase {
        case opening
        /// The replica has chosen the number (epoch) that identifies this run, and waits until the log record with that number is
        /// on disk.
        case beginning(record: UInt64)
        case serving
        /// The replica has announced its shutdown, and makes no more changes.
        case left
        case closing
        case ended
    }

    package internal(set) var server: StateServer
    package var store: ReplicatedStore
    package var gossip: StateGossip
    /// Peers that connected before the local log had been read.
    var early: [InstanceID] = []
    package internal(set) var log: StateLog
    var phase = LifecyclePhase.opening
    let settings: Settings
    /// The highest epoch of this replica's ID that the log contains. Each start of the replica uses a new epoch.
    var lastEpoch: UInt32 = 0
    var epochBegin: Now?
    /// The process exits once this log record is synced to disk. Set when the replica must restart with a higher start number
    /// (epoch), for example because other replicas have already seen a later one.
    var restartRecord: UInt64?
    /// The permanently removed replicas that are already recorded in the log.
    var keptDepartures: Set<UInt64> = []
    /// Replicas whose changes are rejected because their clocks are ahead.
    var clockRefusals: [ReplicaID: ClockSkewRejection] = [:]
    var refusals = RejectionLogLimiter()
    /// Whether a clean shutdown has begun.
    var isLeaving = false
    /// The backoff state for telling peers which replicas have shut down. `basis` lists the stopped replicas and the current
    /// peers. `rounds` counts the gossip rounds since that list last changed.
    var endsTold: (basis: [ReplicaID], rounds: Int) = ([], 0)
    /// A replica without peers next collects garbage when its log of changes (deltas) reaches this size. A store that retains no
    /// changes for absent replicas doesn't wait for this size.
    var loneWeight = Limits.loneLogBytes
    let facts = ReplicaStatistics()
    let published = PublishedMessageQueue()
    /// Decides which replicas receive each pub/sub message. Nil if every message goes to all replicas.
    var routes: PublishedMessageRoutes?
    var hooks: StateServerCallbacks
    /// Whether a snapshot is needed, because a client has asked for one, the log has outgrown the last one, or the store has data
    /// that isn't in the log.
    var isSnapshotWanted = false
    var mergeKeeping = TransferredStateSaveStatus.kept
    /// The snapshot being read while the log opens.
    var snapshot: StateStreamDecoder?
    /// The job that encodes the snapshot being written.
    var export: SnapshotJob?
    var background = BackgroundJobState()
    /// Replies that are waiting for their changes to reach the disk, in order.
    var held: [ReplyAwaitingFsync] = []
    /// `lastRecord` is the number of the last log record that the replies of this event loop turn depend on. `durable` is the
    /// number of the last durable record.
    var lastRecord: UInt64 = 0
    var durable: UInt64 = 0
    var effects: [Effect] = []
    /// An empty array whose capacity is reused for the next turn's mutations.
    private var taken: [Mutation] = []

    struct ReplyAwaitingFsync {
        let client: ClientID
        let bytes: [UInt8]
        let closes: Bool
        let record: UInt64
    }

    enum LogRecordType {
        static let delta: UInt8 = 1
        /// The log record of a new epoch, the number that distinguishes each start of this replica. The payload is the epoch: 4
        /// bytes, big-endian.
        static let epoch: UInt8 = 2
        /// A record of a permanently removed replica: the hash of its name, 8 bytes, big-endian.
        static let departure: UInt8 = 3
        /// The log record which notes that a replica has shut down cleanly. The payload is the hash of that replica's name, and
        /// the number (epoch) of the run that ended.
        static let end: UInt8 = 4
    }

    package init(_ settings: Settings, at now: Now) {
        self.settings = settings
        let replica = ReplicaID(naming: settings.name, epoch: 0)
        var configuration = settings.server
        configuration.keyspace = .replicated
        configuration.storeSetting("appendfsync", settings.fsync.redisName)
        configuration.keyspace.streamSequence = replica.hash % (KeyspaceSettings.streamSequenceStep - 1) + 1
        server = StateServer(configuration: configuration, seed: settings.seed, now: now)
        store = ReplicatedStore(replica: replica, hash: server.keyspace.hash)
        gossip = StateGossip(group: settings.group)
        gossip.largeElements = configuration.largeElements
        server.keyspace.large.isUnderstood = true
        log = StateLog(
            configuration: StateLogConfiguration(
                group: settings.group, segmentBytes: settings.segmentBytes, fsync: settings.fsync))
        hooks = StateReplica.makeServerHooks(statistics: facts, publishQueue: published)
        server.setHooks(hooks)
    }

    package var isServing: Bool {
        if case .serving = phase { return true }
        return false
    }

    // MARK: Lifecycle

    /// Starts reading the log. A `ready` or `failed` effect follows.
    package mutating func openLog(at now: Now, effects: inout [Effect]) {
        var jobs: [StateLogEffect] = []
        log.open(effects: &jobs)
        handleLogEffects(jobs, at: now)
        movePendingEffects(into: &effects)
    }

    /// Writes all pending records and a clean shutdown marker. A `closed` effect follows.
    package mutating func close(at now: Now, effects: inout [Effect]) {
        background.closesNext = background.job != nil
        if background.closesNext { return }
        if isServing {
            commitPendingMutations(at: now)
            persistRemovedReplicas()
            announceShutdownToPeers(at: now)
        }
        phase = .closing
        var jobs: [StateLogEffect] = []
        log.close(at: now.monotonic, effects: &jobs)
        handleLogEffects(jobs, at: now)
        movePendingEffects(into: &effects)
    }

    package mutating func handle(_ outcome: DiskJobOutcome, at now: Now, effects: inout [Effect]) {
        var jobs: [StateLogEffect] = []
        log.handle(outcome, at: now.monotonic, effects: &jobs)
        handleLogEffects(jobs, at: now)
        movePendingEffects(into: &effects)
    }

    // MARK: Timers and event loop turns

    /// Runs due timers, and sends this turn's changes to the log and to the other replicas.
    package mutating func runEndOfLoopIterationWork(at now: Now, effects: inout [Effect]) {
        if background.closesNext, let job = background.job, job.isDone {
            finishStoreUpdateJob(job, at: now)
            close(at: now, effects: &effects)
        }
        if isServing {
            continueBackgroundWork(at: now)
            updateClientBackpressure()
            server.runDueWork(at: now)
            if !commitOrStartCommitJob(at: now), !hasBackgroundWork {
                runGossipRoundIfDue(at: now)
                collectGarbageIfNoPeers(at: now)
                persistRemovedReplicas()
                finishShutdownIfIdle(at: now)
            }
            forwardPublishedMessages()
            logServerWarnings()
        }
        var jobs: [StateLogEffect] = []
        if let deadline = log.nextDeadline, deadline <= now.monotonic {
            log.handleDeadline(at: now.monotonic, effects: &jobs)
        }
        if isServing { beginSnapshotIfNeeded() }
        log.flush(at: now.monotonic, effects: &jobs)
        handleLogEffects(jobs, at: now)
        if isServing {
            refreshStatistics()
            updateClientBackpressure()
        }
        movePendingEffects(into: &effects)
    }

    /// Whether the disk backlog exceeds its limit. If so, clients normally must wait, and other replicas' messages are dropped.
    var isDiskBacklogged: Bool { log.unwrittenBytes > Limits.replicatedBacklogBytesMaximum }

    package mutating func nextDeadline() -> MonotonicTime? {
        guard isServing else { return log.nextDeadline }
        if hasReadyBackgroundWork { return server.now.monotonic }
        return .earlier(
            .earlier(server.nextDeadline, log.nextDeadline), hasBackgroundWork ? nil : gossip.nextDeadline)
    }

    mutating func movePendingEffects(into out: inout [Effect]) {
        out += effects
        effects.removeAll(keepingCapacity: true)
    }
}

// MARK: - Committing and applying changes

extension StateReplica {
    /// Sends the clients' changes to the log and to the other replicas.
    mutating func commitPendingMutations(at now: Now) {
        var mutations: [Mutation] = []
        swap(&mutations, &taken)
        server.keyspace.swapRecordedMutations(with: &mutations)
        var deltas: [[UInt8]] = []
        store.commitInBatches(mutations, at: now) { deltas.append($0) }
        for delta in deltas { persistDelta(delta) }
        if !deltas.isEmpty { passInputToGossip(.committed, at: now) }
        mutations.removeAll(keepingCapacity: mutations.capacity <= 1 << 11)
        swap(&mutations, &taken)
        syncKeyspaceWithStoreCorrections(at: now)
    }

    /// Corrects the keyspace where the replicated store computed a different value, for example a sum that rounds differently or
    /// overflows in the store.
    private mutating func syncKeyspaceWithStoreCorrections(at now: Now) {
        // Postpone the corrections while a command runs in a background job, because the command's results would overwrite them.
        guard !store.corrections.isEmpty, server.background.command == nil else { return }
        let corrections = store.corrections
        store.corrections = []
        applyToKeyspace(corrections, at: now)
    }

    /// Makes other replicas' changes, or the store's corrections, visible to the clients.
    mutating func applyToKeyspace(_ mutations: [Mutation], at now: Now) {
        guard !mutations.isEmpty else { return }
        // Commit pending local changes first. Applying `mutations` may wake blocked clients, and the changes of those clients
        // must be committed after `mutations`.
        commitPendingMutations(at: now)
        server.apply(mutations, now: now)
    }

    /// Appends an encoded change (delta) to the log. This happens even if disk writes are lagging, because the change has already
    /// been applied. The backlog is limited elsewhere: by `isDiskBacklogged`, and by rejecting writes.
    mutating func persistDelta(_ delta: [UInt8], checksum: UInt32? = nil) {
        do {
            lastRecord = try log.appendRecord(
                delta, type: LogRecordType.delta, isReserved: true, checksum: checksum)
        } catch {
            // Fail the replica. The store already has the change, so a reply would confirm a write that would be lost on restart.
            effects.append(.failed("cannot save a change: \(error)"))
        }
    }
}

// MARK: - Replies

extension StateReplica {
    /// Passes the replies that may be sent now to `visit`. Under `fsync: always`, replies wait until their changes are durable.
    /// While the disk is full, some replies don't wait; see `holdRepliesUntilDurable`.
    package mutating func takeOutput(
        _ visit: (ClientID, UnsafeRawBufferPointer, _ closes: Bool) -> Void
    ) {
        let mustWait = settings.fsync == .always
        if mustWait, awaitedRecord > durable || !held.isEmpty || mergeKeeping != .kept {
            holdRepliesUntilDurable(visit)
            releaseDurableReplies(visit)
        } else {
            server.takeOutput(visit)
        }
    }
    /// The number of the log record that must be on disk before the current replies are sent. A background job's records aren't
    /// awaited here, because the server itself holds back the replies that reflect the job's changes until they are on disk.
    private var awaitedRecord: UInt64 { background.records?.before ?? lastRecord }

    /// Delays the server's replies until their changes are on disk. If the disk is full, replies go straight to `visit` instead,
    /// unless their connection is still waiting for the reply to an earlier write.
    private mutating func holdRepliesUntilDurable(
        _ visit: (ClientID, UnsafeRawBufferPointer, _ closes: Bool) -> Void
    ) {
        let record = awaitedRecord
        let isFull = server.writeRefusal != nil
        var added: [ReplyAwaitingFsync] = []
        let waiting = isFull ? Set(held.map(\.client)) : []
        server.takeOutput { client, bytes, closes in
            if isFull, !waiting.contains(client) { return visit(client, bytes, closes) }
            added.append(
                ReplyAwaitingFsync(client: client, bytes: Array(bytes), closes: closes, record: record))
        }
        held += added
    }

    private mutating func releaseDurableReplies(
        _ visit: (ClientID, UnsafeRawBufferPointer, _ closes: Bool) -> Void
    ) {
        guard mergeKeeping == .kept else { return }
        var released = 0
        while released < held.count, held[released].record <= durable {
            let answer = held[released]
            answer.bytes.withUnsafeBytes { visit(answer.client, $0, answer.closes) }
            released += 1
        }
        held.removeFirst(released)
    }
}

extension ArraySlice<Mutation> {
    /// How many mutations from the start of this slice fit in one replicated change (delta), whose values may total
    /// `Limits.replicatedDeltaBytesMaximum`. The first mutation counts even if it is larger.
    var countFittingOneDelta: Int {
        var bytes = 0
        for (index, mutation) in enumerated() {
            bytes += mutation.valueBytes
            if bytes > Limits.replicatedDeltaBytesMaximum { return Swift.max(index, 1) }
        }
        return count
    }
}
