// An eventual replica of a workload's state: its clients' commands, the replicated store behind them, the log that keeps it, and
// the gossip that brings it to the others.
//
// Theory of operation
//
//       clients ──▶ StateServer ── mutations ──▶ ReplicatedStore ── delta ──▶ StateLog ──▶ disk
//                       ▲                            ▲     │
//                       └──────── mutations ─────────┘     └── delta ──▶ StateGossip ◀──▶ replicas
//
//   A shell hands in what happens and carries out the effects; `endTurn` closes each turn of its loop. Then
//   what the clients' commands changed becomes one delta, which goes to the log and to the replicas, and the
//   answers may leave: at once, or, under `fsync: always`, when the log says that the delta is on disk.
//   Answers keep the order in which they were given, so that one which waits holds up those behind it.
//
//   What replicas send is joined, put into the log and shown to the clients. The log holds deltas, own and
//   others', and to join them again changes nothing; so a snapshot of the store, taken while deltas go on,
//   and the deltas behind it make the store again, in whatever state the process died. A whole state that was
//   taken over from another replica is in no record: a snapshot follows, and answers wait for that too.
//
//   Each start takes a new epoch of the replica's name, which is on disk before the first command runs. So no
//   dot is ever used twice, though the last deltas of the epoch before may have reached others and not the
//   disk: they come back as another replica's.

import Primitives

package struct StateReplica {
    package enum Effect {
        case perform(DiskJob)
        case send([UInt8], to: InstanceID)
        /// A local client has published a message for other workloads.
        case published(ByteString, to: ByteString)
        /// Clients are served from here on.
        case ready
        /// Whether the others depend on this replica: it gives that away before an orderly end.
        case leads(Bool)
        /// The log can't be opened, or an answer can't be kept: the process must end.
        case failed(String)
        case log(LogLevel, String)
        /// For the log, and for the person at the terminal, where there is one.
        case told(String)
        /// The current problem of a strong state's group; nil once it is resolved.
        case troubled(GroupTrouble?)
        case closed
    }

    package struct Settings: Sendable {
        /// This replica's permanent name, from its directory and the identity.
        package var name: [UInt8]
        package var group: StateGroup
        package var fsync: StateLogConfiguration.FsyncPolicy
        package var server: StateConfiguration
        /// A random seed for the keyspace's hashes and random choices.
        package var seed: UInt64
        package var segmentBytes: Int
        /// The group in the file headers of the workload's other kind of state.
        package var otherFiles: StateGroup?
        /// Whether a start takes its epoch from the clock (StateReplica+Epochs.swift), or counts on from the last one.
        package var takesEpochsFromClock = false

        package init(
            name: [UInt8], group: StateGroup, fsync: StateLogConfiguration.FsyncPolicy,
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

    enum Phase {
        case opening
        /// The new epoch is on its way to the disk.
        case beginning(record: UInt64)
        case serving
        /// The replica has said farewell, and makes no more changes.
        case left
        case closing
        case ended
    }

    package internal(set) var server: StateServer
    package var store: ReplicatedStore
    package var gossip: StateGossip
    /// Replicas that came before the own log was read.
    var early: [InstanceID] = []
    package internal(set) var log: StateLog
    var phase = Phase.opening
    let settings: Settings
    /// The highest epoch of the own name that the log knows.
    var lastEpoch: UInt32 = 0
    var epochBegin: Now?
    /// The process ends when this record is on the disk, since the others have passed its epoch.
    var restartRecord: UInt64?
    /// Replicas that won't come back, as the log knows it.
    var keptDepartures: Set<UInt64> = []
    /// Replicas whose changes wait for the clocks.
    var clockRefusals: [ReplicaID: ClockRefusal] = [:]
    var refusals = RefusalNotes()
    /// The process is to end soon.
    var isLeaving = false
    /// The ended replicas and the peers that were told of them, and for how many rounds.
    var endsTold: (basis: [ReplicaID], rounds: Int) = ([], 0)
    /// The size at which the log of a replica without peers is next collected.
    var loneWeight = Limits.loneLogBytes
    let facts = ReplicaFacts()
    let published = PublishedMessages()
    /// Nil where every published message goes to all replicas.
    var routes: MessageRoutes?
    var hooks: StateHooks
    /// The log has outgrown its snapshot, or the store holds what no record of the log says.
    var isSnapshotWanted = false
    var mergeKeeping = MergeKeeping.kept
    /// The snapshot that is read, while the log opens.
    var snapshot: StateImport?
    /// The snapshot that is written.
    var export: SnapshotJob?
    var background = ReplicaBackground()
    /// Answers that wait for the disk, in their order.
    var held: [HeldAnswer] = []
    /// The last record of the log that the answers of this turn follow upon, and how far the disk is.
    var lastRecord: UInt64 = 0
    var durable: UInt64 = 0
    var effects: [Effect] = []
    /// An empty array that is reused for the next turn's changes.
    private var taken: [Mutation] = []

    struct HeldAnswer {
        let client: ClientID
        let bytes: [UInt8]
        let closes: Bool
        let record: UInt64
    }

    enum RecordType {
        static let delta: UInt8 = 1
        /// An epoch that the own replica has begun: 4 bytes, big-endian.
        static let epoch: UInt8 = 2
        /// A replica that won't come back: the hash of its name, 8 bytes, big-endian.
        static let departure: UInt8 = 3
        /// A replica that has shut down cleanly: the hash of its name, and its epoch.
        static let end: UInt8 = 4
    }

    package init(_ settings: Settings, at now: Now) {
        self.settings = settings
        let replica = ReplicaID(naming: settings.name, epoch: 0)
        var configuration = settings.server
        configuration.keyspace = .replicated
        configuration.remember("appendfsync", settings.fsync.redisName)
        configuration.keyspace.streamSequence = replica.hash % (KeyspaceSettings.streamSequenceStep - 1) + 1
        server = StateServer(configuration: configuration, seed: settings.seed, now: now)
        store = ReplicatedStore(replica: replica, hash: server.keyspace.hash)
        gossip = StateGossip(group: settings.group)
        gossip.largeElements = configuration.largeElements
        server.keyspace.large.isUnderstood = true
        log = StateLog(
            configuration: StateLogConfiguration(
                group: settings.group, segmentBytes: settings.segmentBytes, fsync: settings.fsync))
        hooks = StateReplica.hooks(facts, published)
        server.setHooks(hooks)
    }

    package var isServing: Bool {
        if case .serving = phase { return true }
        return false
    }

    // MARK: Life

    /// Reads the log. `ready` or `failed` follows.
    package mutating func open(at now: Now, effects: inout [Effect]) {
        var jobs: [StateLogEffect] = []
        log.open(effects: &jobs)
        carryOut(jobs, at: now)
        take(&effects)
    }

    /// Writes what isn't written, and that the log ended in order; then `closed`.
    package mutating func close(at now: Now, effects: inout [Effect]) {
        background.closesNext = background.job != nil
        if background.closesNext { return }
        if isServing {
            commit(at: now)
            keepDepartures()
            sayFarewell(at: now)
        }
        phase = .closing
        var jobs: [StateLogEffect] = []
        log.close(at: now.monotonic, effects: &jobs)
        carryOut(jobs, at: now)
        take(&effects)
    }

    package mutating func handle(_ outcome: DiskOutcome, at now: Now, effects: inout [Effect]) {
        var jobs: [StateLogEffect] = []
        log.handle(outcome, at: now.monotonic, effects: &jobs)
        carryOut(jobs, at: now)
        take(&effects)
    }

    // MARK: Time and turns

    /// Runs due timers, and sends this turn's changes on their way.
    package mutating func endTurn(at now: Now, effects: inout [Effect]) {
        if background.closesNext, let job = background.job, job.isDone {
            takeBack(from: job, at: now)
            close(at: now, effects: &effects)
        }
        if isServing {
            continueWork(at: now)
            lockWriters()
            server.advance(to: now)
            if !commitSoon(at: now), !isWorking {
                gossipDeadline(at: now)
                settleAlone(at: now)
                keepDepartures()
                bidFarewell(at: now)
            }
            sendPublished()
            noteConditionals()
        }
        var jobs: [StateLogEffect] = []
        if let deadline = log.nextDeadline, deadline <= now.monotonic {
            log.handleDeadline(at: now.monotonic, effects: &jobs)
        }
        if isServing { beginSnapshot() }
        log.flush(at: now.monotonic, effects: &jobs)
        carryOut(jobs, at: now)
        if isServing {
            noteFacts()
            lockWriters()
        }
        take(&effects)
    }

    /// The disk is slower than the changes: clients and replicas wait, and nothing more piles up here.
    var isBehind: Bool { log.unwrittenBytes > Limits.replicatedBacklogBytesMaximum }

    package mutating func nextDeadline() -> MonotonicTime? {
        guard isServing else { return log.nextDeadline }
        if hasWork { return server.now.monotonic }
        return .earlier(
            .earlier(server.nextDeadline, log.nextDeadline), isWorking ? nil : gossip.nextDeadline)
    }

    mutating func take(_ out: inout [Effect]) {
        out += effects
        effects.removeAll(keepingCapacity: true)
    }
}

// MARK: - Changes

extension StateReplica {
    /// Sends the clients' changes to the log and to the other replicas.
    mutating func commit(at now: Now) {
        var mutations: [Mutation] = []
        swap(&mutations, &taken)
        server.keyspace.swapMutations(&mutations)
        var deltas: [[UInt8]] = []
        store.commitAll(mutations, at: now) { deltas.append($0) }
        for delta in deltas { keep(delta) }
        if !deltas.isEmpty { gossip(.committed, at: now) }
        mutations.removeAll(keepingCapacity: mutations.capacity <= 1 << 11)
        swap(&mutations, &taken)
        correct(at: now)
    }

    /// Applies the store's corrections, which the keyspace couldn't know when it ran the command.
    private mutating func correct(at now: Now) {
        // A command's job would overwrite them with its copies.
        guard !store.corrections.isEmpty, server.background.command == nil else { return }
        let corrections = store.corrections
        store.corrections = []
        show(corrections, at: now)
    }

    /// Makes other replicas' changes visible to the clients.
    mutating func show(_ mutations: [Mutation], at now: Now) {
        guard !mutations.isEmpty else { return }
        // First, so that what a woken client changes comes after.
        commit(at: now)
        server.apply(mutations, now: now)
    }

    /// Logs a delta. The change has happened, so it is never refused; `isBehind` and the refusal of writes bound the backlog.
    mutating func keep(_ delta: [UInt8], checksum: UInt32? = nil) {
        do {
            lastRecord = try log.append(delta, type: RecordType.delta, isReserved: true, checksum: checksum)
        } catch {
            // The store has it already, so that an answer would promise what a restart forgets.
            effects.append(.failed("cannot save a change: \(error)"))
        }
    }
}

// MARK: - Answers

extension StateReplica {
    /// Visits the answers that may leave.
    package mutating func takeOutput(
        _ visit: (ClientID, UnsafeRawBufferPointer, _ closes: Bool) -> Void
    ) {
        let mustWait = settings.fsync == .always
        if mustWait, awaitedRecord > durable || !held.isEmpty || mergeKeeping != .kept {
            hold(visit)
            release(visit)
        } else {
            server.takeOutput(visit)
        }
    }
    /// Answers that have seen a job's changes stay in the server until those are on the disk.
    private var awaitedRecord: UInt64 { background.records?.before ?? lastRecord }

    /// On a full disk, holds only the answers to writes made before that was known, and later answers on the same connections.
    private mutating func hold(_ visit: (ClientID, UnsafeRawBufferPointer, _ closes: Bool) -> Void) {
        let record = awaitedRecord
        let isFull = server.writeRefusal != nil
        var added: [HeldAnswer] = []
        let waiting = isFull ? Set(held.map(\.client)) : []
        server.takeOutput { client, bytes, closes in
            if isFull, !waiting.contains(client) { return visit(client, bytes, closes) }
            added.append(HeldAnswer(client: client, bytes: Array(bytes), closes: closes, record: record))
        }
        held += added
    }

    private mutating func release(_ visit: (ClientID, UnsafeRawBufferPointer, _ closes: Bool) -> Void) {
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
    /// How many of them one delta takes: all, unless they are larger than what a record holds.
    var countForDelta: Int {
        var bytes = 0
        for (index, mutation) in enumerated() {
            bytes += mutation.valueBytes
            if bytes > Limits.replicatedDeltaBytesMaximum { return Swift.max(index, 1) }
        }
        return count
    }
}
