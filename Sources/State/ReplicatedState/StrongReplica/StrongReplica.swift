// A strongly consistent replica of a workload's state. It combines the command server, its keyspace, and the Raft log that all
// replicas share.
//
// Theory of operation
//
//       clients ──▶ StateServer ── requests ──▶ RaftCore ◀──▶ replicas
//                       ▲                        │    │
//                       └── committed changes ───┘    └── records ──▶ RaftStorage ──▶ disk
//
//   The I/O shell passes in events and performs the effects, and calls `runEndOfLoopIterationWork` after each turn of its loop.
//   The clients' commands of one turn go to the leader as one request (`StateServer+Group.swift` decides which commands). The
//   leader runs it immediately on its own keyspace, and its changes and answers become one log entry. The answers are sent once
//   that entry is committed. Reads run locally, after the leader has confirmed a read index.
//
//   **There is only one keyspace.** `appliedIndex` is the last entry applied to it. On a follower that entry is committed; the
//   leader is ahead. A client that has read an uncommitted change is answered once it is committed. A partitioned leader may have
//   run requests that the others never receive. If its log is truncated below `appliedIndex`, the keyspace is reloaded from disk
//   (`beginKeyspaceReload`), and the replica takes no part in Raft meanwhile.
//
//   **Snapshots**, for the local disk and for other replicas, hold only committed state. So a leader briefly delays requests
//   until all its entries are committed.

import Primitives

package struct StrongReplica {
    package typealias Effect = StateReplica.Effect

    package struct Settings: Sendable {
        /// This replica's permanent name: the 16 random bytes stored in its directory.
        package var name: [UInt8]
        /// The ID that the headers of this replica's files contain. The ID is specific to the workload, and differs from the one
        /// that the eventually consistent store uses.
        package var files: StateGroupID
        /// The ID of the Raft group that this replica creates if its directory is empty. If nil, the replica waits to join an
        /// existing group.
        package var founds: UInt64?
        package var server: StateConfiguration
        /// The group's timeouts and its number of voters.
        package var core: RaftConfiguration
        /// A random seed for the keyspace's hashes and random choices, and for elections.
        package var seed: UInt64
        package var segmentBytes: Int
        /// Whether this replica may be short-lived, because it isn't managed and was started with `--join`.
        package var isGuest = false
        /// The ID that the file headers would contain if the workload used eventual consistency. Used to explain the error when
        /// the ID on disk isn't `files`.
        package var otherFiles: StateGroupID?
        /// Text for messages to the user. `workload` is the workload's name as `mesh state` expects it, and `directory` is the
        /// replica's directory.
        package var workload = "NAME"
        package var directory = "the directory"

        package init(
            name: [UInt8], files: StateGroupID, founds: UInt64?, server: StateConfiguration, voters: Int,
            seed: UInt64, segmentBytes: Int = Limits.stateSegmentBytes
        ) {
            self.name = name
            self.files = files
            self.founds = founds
            self.server = server
            self.seed = seed
            self.segmentBytes = segmentBytes
            core = RaftConfiguration(
                id: StrongReplica.nodeID(named: name), heartbeatInterval: .milliseconds(200),
                electionTimeout: .seconds(1),
                votersMaximum: voters, batchBytes: Limits.groupBatchBytes, deferral: Limits.groupDeferralDelay
            )
        }
    }

    enum Phase {
        case opening
        case serving
        /// The keyspace has changes that weren't committed, so the log is being closed and reloaded.
        case reopening
        case closing
        case ended
    }

    package internal(set) var server: StateServer
    /// The Raft state machine, or nil until the log has been read.
    package internal(set) var core: RaftCore?
    var storage: RaftStorage
    var phase = Phase.opening
    let settings: Settings
    var clock = RaftKeyExpiryClock()

    /// The index of the last log entry applied to the keyspace.
    package internal(set) var appliedIndex: UInt64 {
        get { server.position }
        set { server.position = newValue }
    }
    var peers: [ConnectedRaftReplica] = []
    /// The clients of each submitted Raft request, in order, by request number.
    var asked: [UInt64: [ClientID]] = [:]
    var reading: [UInt64: [ClientID]] = [:]
    var lastRead: UInt64 = 0
    var busyLeader: BusyLeaderState?
    /// Requests that the leader has delayed until all of its entries are committed.
    var waiting: [(RaftRequestID, [UInt8])] = []
    /// The number of the Raft request that the leader has submitted to expire keys. Nil if no such request is pending.
    var endsKeys: UInt64?
    /// On the leader, the replicas that have announced that they are about to exit.
    var leavers: [RaftNodeID] = []
    /// The latest incarnation (start number) that each other replica has reported.
    var incarnations: [RaftNodeID: UInt64] = [:]
    /// The replicas, other than witnesses, whose last hello came from release 0.1.0.
    var older: [RaftNodeID] = []
    /// The classes of keyspace events that this replica last announced to its peers.
    var announcedEvents: KeyspaceNotificationFlags = []
    var installing: RaftSnapshot?
    var summaries = ChangeSummaryCompatibility()
    var isSaveWanted = false
    var isSnapshotWanted = false
    /// Whether the keyspace has changes that aren't in the log, for example after a truncation.
    var hasDiverged = false
    /// Whether this replica has already asked to hand the Raft leadership to another replica, so that it can reload its log.
    var isReplaced = false
    /// `isClosed`: whether the log has been closed so that it can be reloaded.
    /// `jobs`: the number of unfinished disk jobs, of both the closed and the reopened log.
    var isClosed = false
    var jobs = 0
    /// Raft records and reads that were deferred while the log was being reloaded.
    var lateRecords: [RaftDiskRecord] = []
    var lateReads: [UInt64] = []
    /// `trouble`: the Raft group's last reported problem.
    /// `suspicion`: the most recently diagnosed problem, which was first seen at `suspectedAt`.
    /// `toldTrouble`: the kind of problem that was last shown to the user.
    var trouble: RaftGroupProblem?
    var suspicion: RaftGroupProblem?
    var suspectedAt = MonotonicTime(nanoseconds: 0)
    var toldTrouble: RaftGroupProblem.Kind?
    var nextCheck = MonotonicTime(nanoseconds: 0)
    /// Whether this replica's disk was rolled back to an older state: peers have seen a later incarnation (start number) of this
    /// replica than the disk records.
    var isOutdated = false
    /// The keepalive message that another thread sends while this replica's thread is busy. `pulseLeader` and `arePeersNew`
    /// detect a change of the leader or the peers, after which the message is rebuilt.
    var pulse: RaftKeepalive?
    var pulseLeader: RaftNodeID?
    var arePeersNew = true
    var pulseGiven: ((RaftKeepalive?) -> Void)?
    /// `lastTurn`: the time of the last event loop iteration.
    /// `wasLate`: whether that iteration ran late, and therefore skipped the check for peer timeouts.
    var lastTurn: MonotonicTime?
    var wasLate = false
    var effects: [Effect] = []
    let published = PublishedMessageQueue()
    let facts = RaftGroupStatistics()
    /// Whether an event loop iteration has passed since the Raft statistics in `facts` were collected.
    var areFactsOld = true
    var hooks: StateServerCallbacks

    package init(_ settings: Settings, at now: Now) {
        self.settings = settings
        var configuration = settings.server
        configuration.consistency = .strong
        configuration.storeSetting("appendfsync", "always")
        configuration.keyspace.stringBytesMaximum = Limits.groupRequestBytesMaximum
        configuration.keyspace.requestBytesMaximum = Limits.groupRequestBytesMaximum
        server = StateServer(configuration: configuration, seed: settings.seed, now: now)
        storage = RaftStorage(group: settings.files, segmentBytes: settings.segmentBytes)
        hooks = facts.makeStateServerHooks(publishingTo: published)
        server.setHooks(hooks)
    }

    package var isServing: Bool {
        if case .serving = phase { return true }
        return false
    }

    /// Returns the Raft node ID for a replica's name: its first eight bytes.
    package static func nodeID(named name: [UInt8]) -> RaftNodeID {
        RaftNodeID(name.prefix(8).reduce(0) { $0 << 8 | UInt64($1) })
    }

    // MARK: Lifecycle

    /// Starts reading the log. A `ready` or `failed` effect follows.
    package mutating func openLog(at now: Now, effects out: inout [Effect]) {
        withStorage(at: now) { storage, found in storage.open(&found) }
        drainEffects(into: &out)
    }

    /// Closes the log cleanly. A `closed` effect follows.
    package mutating func close(at now: Now, effects out: inout [Effect]) {
        phase = .closing
        withStorage(at: now) { storage, found in storage.close(at: now.monotonic, &found) }
        drainEffects(into: &out)
    }

    package mutating func handle(_ outcome: DiskJobOutcome, at now: Now, effects out: inout [Effect]) {
        jobs -= 1
        withStorage(at: now) { storage, found in storage.handle(outcome, at: now.monotonic, &found) }
        reopenLogIfClosed(at: now)
        if isServing { processRaftEffects(at: now) }
        drainEffects(into: &out)
    }

    // MARK: Timers and event loop turns

    /// Runs due timers, and submits the clients' requests to the Raft group. Call this after each event loop iteration.
    package mutating func runEndOfLoopIterationWork(at now: Now, effects out: inout [Effect]) {
        if isServing {
            server.runDueWork(at: clock.leaderAlignedTime(at: now))
            let hasHeard = shouldCheckPeerTimeouts(at: now)
            if let deadline = core?.nextDeadline, deadline <= now.monotonic, hasHeard {
                core?.handleDeadline(at: now.monotonic)
                addNewLearners(at: now)
            }
            // Check the Raft group for problems in every event loop iteration. Raft's own deadline won't do, because a follower
            // postpones it with each heartbeat.
            diagnoseRaftGroupIfDue(at: now)
            resendHellosIfKeyEventsChanged()
            submitClientRequests(at: now)
            expireKeysIfDue(at: now)
            allowDepartingReplicasToExit(at: now)
            broadcastPubSubMessages()
            processRaftEffects(at: now)
            areFactsOld = true
            for notice in server.takeLogMessages() { effects.append(.log(.warning, notice)) }
            server.queuedBytes = core?.log.byteCount ?? 0
        }
        if let deadline = storage.nextDeadline, deadline <= now.monotonic {
            withStorage(at: now) { storage, found in storage.handleDeadline(at: now.monotonic, &found) }
        }
        withStorage(at: now) { storage, found in storage.flush(at: now.monotonic, &found) }
        flushOutgoingMessages(at: now)
        drainEffects(into: &out)
    }

    package mutating func nextDeadline(at now: Now) -> MonotonicTime? {
        guard isServing else { return storage.nextDeadline }
        var next = MonotonicTime?.earlier(server.nextDeadline, core?.nextDeadline)
        next = .earlier(next, storage.nextDeadline)
        if core?.leader == nil || trouble != nil { next = .earlier(next, nextCheck) }
        next = .earlier(next, nextBusyLeaderDeadline(at: now))
        return .earlier(next, nextExpiryDeadline(at: now))
    }

    mutating func drainEffects(into out: inout [Effect]) {
        out += effects
        effects.removeAll(keepingCapacity: true)
    }

    /// Feeds all pending input to Raft and the storage, until they produce no more effects.
    mutating func processRaftEffects(at now: Now) {
        var isGoing = true
        while isGoing, isServing {
            core?.flushOutgoingMessages(at: now.monotonic)
            updateKeepalive(at: now)
            let given = core?.takeEffects() ?? []
            for effect in given { handleRaftEffect(effect, at: now) }
            server.committed = core?.commitIndex ?? 0
            isGoing = !given.isEmpty
            if hasDiverged, prepareForKeyspaceReload(at: now) { return beginKeyspaceReload(at: now) }
            withStorage(at: now) { storage, found in storage.flush(at: now.monotonic, &found) }
            if createSnapshotsAndResumeRequests(at: now) { isGoing = true }
        }
    }
}

extension Limits {
    /// The maximum size of a request, and so of a string. The request and its changes must fit in one log entry.
    static let groupRequestBytesMaximum = 32 << 20
    /// The maximum size of one request's changes and answers, which must fit in a message to another replica and in a log record.
    static let groupEntryBytesMaximum = 90 << 20
}
