// A replica of a workload's strong state: its clients' commands, the log that all replicas share, and the keyspace behind it.
//
// Theory of operation
//
//       clients ──▶ StateServer ── requests ──▶ RaftCore ◀──▶ replicas
//                       ▲                        │    │
//                       └── committed changes ───┘    └── records ──▶ RaftStorage ──▶ disk
//
//   A shell hands in what happens and carries out the effects; `endTurn` closes each turn of its loop. What clients
//   have asked in a turn goes to the leader as one request (`StateServer+Group.swift` says which of it). The leader runs
//   it on its own keyspace at once, and its changes become one entry with the answers; they leave once the entry is
//   committed. Reads run here, behind a round that the leader vouches for.
//
//   **One keyspace.** `position` is the last entry that it has. At a follower that is what is committed; at the leader it is
//   ahead. A client that has read an uncommitted change is answered once it is committed. A leader that was cut off may have run
//   what the others never hear of: where its log is cut below `position` the keyspace is read again from the disk (`reopen`),
//   while this replica says nothing.
//
//   **Snapshots**, for the own disk and for others, hold what is committed and nothing else. So a leader lets requests
//   wait for a moment until it isn't ahead any more.

import Primitives

package struct StrongReplica {
    package typealias Effect = StateReplica.Effect

    package struct Settings: Sendable {
        /// This replica's permanent name: its directory's 16 random bytes.
        package var name: [UInt8]
        /// The group in the file headers: specific to the workload, and different from an eventual state's.
        package var files: StateGroup
        /// The group that this replica is to begin, where its directory is empty; nil: it waits for one that is there.
        package var founds: UInt64?
        package var server: StateConfiguration
        /// The group's timeouts and its number of voters.
        package var core: RaftConfiguration
        /// A random seed for the keyspace's hashes and random choices, and for elections.
        package var seed: UInt64
        package var segmentBytes: Int
        /// This replica runs beside others, maybe for a moment only.
        package var isGuest = false
        /// The group in the file headers of the workload's other kind of state.
        package var otherFiles: StateGroup?
        /// The workload's name as `mesh state` takes it, and its directory, for messages to the user.
        package var workload = "NAME"
        package var directory = "the directory"

        package init(
            name: [UInt8], files: StateGroup, founds: UInt64?, server: StateConfiguration, voters: Int,
            seed: UInt64, segmentBytes: Int = Limits.stateSegmentBytes
        ) {
            self.name = name
            self.files = files
            self.founds = founds
            self.server = server
            self.seed = seed
            self.segmentBytes = segmentBytes
            core = RaftConfiguration(
                id: StrongReplica.node(named: name), heartbeatInterval: .milliseconds(200),
                electionTimeout: .seconds(1),
                votersMaximum: voters, batchBytes: Limits.groupBatchBytes, deferral: Limits.groupDeferralDelay
            )
        }
    }

    enum Phase {
        case opening
        case serving
        /// The keyspace was ahead of what the group agreed to; the log is closed, and read again.
        case reopening
        case closing
        case ended
    }

    package internal(set) var server: StateServer
    /// Nil until the log is read.
    package internal(set) var core: RaftCore?
    var storage: RaftStorage
    var phase = Phase.opening
    let settings: Settings
    var clock = GroupClock()

    /// The last entry that the keyspace has.
    package internal(set) var position: UInt64 {
        get { server.position }
        set { server.position = newValue }
    }
    var peers: [StrongPeer] = []
    /// The clients of each submitted Raft request, in order, by request number.
    var asked: [UInt64: [ClientID]] = [:]
    var reading: [UInt64: [ClientID]] = [:]
    var lastRead: UInt64 = 0
    var busyLeader: BusyLeader?
    /// Requests that the leader runs once it isn't ahead any more.
    var waiting: [(RaftRequestID, [UInt8])] = []
    /// The number of the pending request that expires keys.
    var endsKeys: UInt64?
    /// Replicas that are about to end, as the leader knows it.
    var leavers: [RaftNodeID] = []
    /// How often other replicas were started, as they have said.
    var incarnations: [RaftNodeID: UInt64] = [:]
    /// Replicas that last sent a hello as release 0.1.0.
    var older: [RaftNodeID] = []
    /// The keyspace events that the others know this replica to publish.
    var announcedEvents: KeyEventClasses = []
    var installing: RaftSnapshot?
    var summaries = SummaryFacts()
    var isSaveWanted = false
    var isSnapshotWanted = false
    /// The log has been cut below what the keyspace has.
    var hasDiverged = false
    /// Another replica was asked to lead meanwhile.
    var isReplaced = false
    /// Whether the old log has closed, and the number of outstanding disk jobs of any log.
    var isClosed = false
    var jobs = 0
    /// Records that arrived while the log was being read again.
    var lateRecords: [RaftRecord] = []
    var lateReads: [UInt64] = []
    /// The group's problem as the owner knows it; a suspected problem and its start; and the problem that was reported.
    var trouble: GroupTrouble?
    var suspicion: GroupTrouble?
    var suspectedAt = MonotonicTime(nanoseconds: 0)
    var toldTrouble: GroupTrouble.Kind?
    var nextCheck = MonotonicTime(nanoseconds: 0)
    /// The disk has forgotten what this replica has said.
    var isOutdated = false
    /// The keepalive for when this replica's thread is busy, as the owner last got it, and the values that it was built from.
    var pulse: GroupKeepalive?
    var pulseLeader: RaftNodeID?
    var arePeersNew = true
    var pulseGiven: ((GroupKeepalive?) -> Void)?
    /// The last turn, and whether it came much later than the one before.
    var lastTurn: MonotonicTime?
    var wasLate = false
    var effects: [Effect] = []
    let published = PublishedMessages()
    let facts = GroupFacts()
    /// A turn has passed since the facts were gathered.
    var areFactsOld = true
    var hooks: StateHooks

    package init(_ settings: Settings, at now: Now) {
        self.settings = settings
        var configuration = settings.server
        configuration.consistency = .strong
        configuration.remember("appendfsync", "always")
        configuration.keyspace.stringBytesMaximum = Limits.groupRequestBytesMaximum
        configuration.keyspace.requestBytesMaximum = Limits.groupRequestBytesMaximum
        server = StateServer(configuration: configuration, seed: settings.seed, now: now)
        storage = RaftStorage(group: settings.files, segmentBytes: settings.segmentBytes)
        hooks = facts.hooks(published)
        server.setHooks(hooks)
    }

    package var isServing: Bool {
        if case .serving = phase { return true }
        return false
    }

    /// A replica's ID in the group.
    package static func node(named name: [UInt8]) -> RaftNodeID {
        RaftNodeID(name.prefix(8).reduce(0) { $0 << 8 | UInt64($1) })
    }

    // MARK: Life

    /// Reads the log. `ready` or `failed` follows.
    package mutating func open(at now: Now, effects out: inout [Effect]) {
        storing(at: now) { storage, found in storage.open(&found) }
        take(&out)
    }

    /// `closed` follows once the log has ended in order.
    package mutating func close(at now: Now, effects out: inout [Effect]) {
        phase = .closing
        storing(at: now) { storage, found in storage.close(at: now.monotonic, &found) }
        take(&out)
    }

    package mutating func handle(_ outcome: DiskOutcome, at now: Now, effects out: inout [Effect]) {
        jobs -= 1
        storing(at: now) { storage, found in storage.handle(outcome, at: now.monotonic, &found) }
        openAgain(at: now)
        if isServing { turn(at: now) }
        take(&out)
    }

    // MARK: Time and turns

    /// Runs due timers, and submits the clients' requests to the group.
    package mutating func endTurn(at now: Now, effects out: inout [Effect]) {
        if isServing {
            server.advance(to: clock.now(now))
            let hasHeard = hasHeardOthers(at: now)
            if let deadline = core?.nextDeadline, deadline <= now.monotonic, hasHeard {
                core?.handleDeadline(at: now.monotonic)
                welcome(at: now)
            }
            // Not with the deadline, which a follower's leader puts off again and again.
            lookAtGroup(at: now)
            sendHelloAgain()
            ask(at: now)
            endKeys(at: now)
            release(at: now)
            sendPublished()
            turn(at: now)
            areFactsOld = true
            for notice in server.takeNotices() { effects.append(.log(.warning, notice)) }
            server.queuedBytes = core?.log.byteCount ?? 0
        }
        if let deadline = storage.nextDeadline, deadline <= now.monotonic {
            storing(at: now) { storage, found in storage.handleDeadline(at: now.monotonic, &found) }
        }
        storing(at: now) { storage, found in storage.flush(at: now.monotonic, &found) }
        sendMessages(at: now)
        take(&out)
    }

    package mutating func nextDeadline(at now: Now) -> MonotonicTime? {
        guard isServing else { return storage.nextDeadline }
        var next = MonotonicTime?.earlier(server.nextDeadline, core?.nextDeadline)
        next = .earlier(next, storage.nextDeadline)
        if core?.leader == nil || trouble != nil { next = .earlier(next, nextCheck) }
        next = .earlier(next, nextBusyDeadline(at: now))
        return .earlier(next, nextEnd(at: now))
    }

    mutating func take(_ out: inout [Effect]) {
        out += effects
        effects.removeAll(keepingCapacity: true)
    }

    /// Feeds all pending input to Raft and the storage, until they produce no more effects.
    mutating func turn(at now: Now) {
        var isGoing = true
        while isGoing, isServing {
            core?.flush(at: now.monotonic)
            leavePulse(at: now)
            let given = core?.takeEffects() ?? []
            for effect in given { carryOut(effect, at: now) }
            server.committed = core?.commitIndex ?? 0
            isGoing = !given.isEmpty
            if hasDiverged, mayReopen(at: now) { return reopen(at: now) }
            storing(at: now) { storage, found in storage.flush(at: now.monotonic, &found) }
            if makeSnapshots(at: now) { isGoing = true }
        }
    }
}

extension Limits {
    /// The size of a request, and so of a string. With its changes it has to fit one entry.
    static let groupRequestBytesMaximum = 32 << 20
    /// The size of one request's changes and answers, which have to fit a message to another replica and a record on the disk.
    static let groupEntryBytesMaximum = 90 << 20
}
