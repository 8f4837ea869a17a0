// The Redis-compatible server for a workload's state: the client connections and their shared keyspace.
//
// Theory of operation
//
//   The I/O shell owns the sockets and the clock. It opens connections, passes in received bytes, and collects the bytes to send.
//   The server acts only when one of its methods is called, and the same calls produce the same bytes, so a simulator can drive
//   it as the sidecar does.
//
//   While a connection's requests run, its output buffer is swapped into the keyspace's reply buffer, and its parser into the
//   server. `setCurrentClient` switches the reply buffer between connections, and is how the server replies to another one.
//
//   Within one call, the connection's requests run in order, each followed by the blocked clients that it wakes. Then the
//   requests that those clients had sent meanwhile run. `takeMutations` returns the changes in that order. A shell that makes
//   writes durable before answering collects the mutations first, and the output once they are on disk.
//
//   Memory: a connection's output is bounded, because its requests aren't run while the output exceeds its limit or the shell
//   can't send it. Input is still read meanwhile, because clients send long pipelines before they read. Each connection may
//   buffer a fixed amount of input, and more while all connections together stay within a fraction of `memory`. The shell
//   doesn't read while `wantsInput` is false.

import Primitives

/// The Redis-compatible server for a workload's state store. This struct must not be copied. Declaring it and the replica structs
/// `~Copyable` would enforce that, but would double the module's compile time.
package struct StateServer {
    package var keyspace: Keyspace
    package var configuration: StateConfiguration
    /// The memory limit in bytes from the workload's config, or 0 for no limit. Clients can't set `maxmemory` higher.
    let memoryGranted: Int
    package var scripts: ScriptCache
    let table = CommandTable.standard
    /// A cache of the last command lookup: the name as sent, and the command found.
    var called: (word: ByteString, command: RedisCommand)

    /// The open connections. Results must not depend on this dictionary's order, which varies between runs.
    var clients: [ClientID: StateClient] = [:]
    /// The client whose requests are running.
    var current: StateClient
    /// The request parser of the connection that is currently being served.
    var parser = RequestParser()
    let nobody: StateClient
    var now: Now
    let started: Now
    var lastID: UInt64 = 0

    /// The subscribers of each channel and of each pattern, in subscription order.
    var channels: HashTable<[ClientID]>
    var patterns: HashTable<[ClientID]>

    /// The clients that are notified of changed keys, and the pending notices.
    var tracking: ClientTrackingTable
    var invalidations: [KeyInvalidationNotice] = []
    /// The index in `invalidations` of each pending notice for a client that uses `CLIENT TRACKING BCAST`, by client and key prefix.
    var broadcasts: [ClientID: [ByteString: Int]] = [:]

    /// The timeouts of blocked clients.
    var timeouts = TimerQueue<ClientID, MonotonicTime>()
    /// Connections with pending output, in the order in which it was produced.
    var listed: [ClientID] = []
    /// Connections that can continue running requests, because they were woken or their output was sent.
    var woken: [ClientID] = []
    /// The total bytes that all connections have sent and that haven't been run yet.
    var unreadInput = 0
    /// Connections whose requests are postponed until the next event loop turn, or until backpressure (`isHeld`) ends.
    var waiting: [ClientID] = []
    var background = BackgroundJobBookkeeping()
    /// The replica's memory use as of the last event loop turn. `replicationBytes` counts the keys' metadata, and `queuedBytes`
    /// the changes queued for the disk and other replicas.
    var replicationBytes = 0
    var queuedBytes = 0

    // Whether the state uses `consistency: strong`. The following fields apply to that mode; see StateServer+Group.swift.

    let isShared: Bool
    /// Under strong consistency, whether the current request is executed now. If false, requests are postponed so that they can
    /// go through Raft.
    var isDeciding = false
    /// Clients that have requests for the Raft group, which are postponed until `takeRaftRequests` collects them.
    var askers: [ClientID] = []
    /// A client without a connection, which the Raft leader uses to run the requests forwarded by any replica, including itself.
    /// `guestWait` is the condition on which this client's last command blocked.
    let guest: StateClient
    var guestWait: BlockedCommandCondition?
    var wakeups = BlockedClientWakeups()
    /// The index of the last Raft entry applied to the keyspace, and of the last committed entry. Under eventual consistency,
    /// `committed` is instead the last batch of changes whose replies may be sent.
    package var position: UInt64 = 0
    package var committed: UInt64 = .max

    let administration = AdminCommandState()
    /// Whether commands need extra checks, because there are monitors, a pause is active, or ACL users have ever been defined.
    var isGuarded = false
    /// `tick` is the latest clock reading, from which the next command is timed. A command that runs for at least
    /// `observedDuration` nanoseconds is passed to SLOWLOG, LATENCY and MONITOR.
    var tick: UInt64 = 0
    var observedDuration = UInt64.max
    /// The time at which CLIENT PAUSE ends or idle connections are next checked, whichever is earlier.
    var alarm: MonotonicTime?

    var expiresActively = true
    var statistics = ServerStatistics()
    /// Under `conditional: warn`, the commands that are atomic only on this replica: `warned` has all those used so far, and
    /// `warnings` those still to report.
    var warned: Set<String> = []
    var warnings: [String] = []
    /// Messages waiting to be written to the sidecar's log.
    var notices: [String] = []
    var nextNotice = MonotonicTime(nanoseconds: 0)
    var hooks = StateServerCallbacks()
    /// The error, with its code, with which writes are refused while changes can't be stored.
    package var writeRefusal: String?

    package init(configuration: StateConfiguration, seed: UInt64, now: Now) {
        keyspace = Keyspace(seed: seed)
        keyspace.settings = configuration.keyspace
        keyspace.large.threshold = configuration.largeElements
        self.configuration = configuration
        memoryGranted = configuration.memoryMaximum
        keyspace.reply.bytesMaximum =
            memoryGranted > 0
            ? max(memoryGranted, Limits.stateReplyBytesMinimum) : Limits.stateRequestBytesMaximum
        scripts = ScriptCache(hash: keyspace.hash)
        self.now = now
        started = now
        called = (ByteString(table.commands[0].name), table.commands[0])
        nobody = StateClient(
            id: ClientID(0), address: "", localAddress: "", now: now, isAuthenticated: true)
        current = nobody
        guest = StateClient(id: ClientID(0), address: "", localAddress: "", now: now, isAuthenticated: true)
        isShared = configuration.consistency == .strong
        channels = HashTable(hash: keyspace.hash)
        patterns = HashTable(hash: keyspace.hash)
        tracking = ClientTrackingTable(
            hash: keyspace.hash,
            bytesMaximum: memoryGranted > 0
                ? memoryGranted / Limits.trackedKeysPart : Limits.trackedBytesMaximum)
        if isShared {
            keyspace.ends = .min
            keyspace.catalog.isOrdered = true
            expiresActively = false
        }
        setTime(now)
        refreshPerCommandCheckFlags()
    }

    // MARK: Connections

    /// Registers a new connection. Returns nil if the connection limit is reached; the connection's socket must then be closed.
    package mutating func openConnection(address: String, localAddress: String, now: Now) -> ClientID? {
        setTime(now)
        guard clients.count < configuration.clientsMaximum else {
            statistics.refusedConnections += 1
            return nil
        }
        lastID += 1
        statistics.connections += 1
        let client = StateClient(
            id: ClientID(lastID), address: address, localAddress: localAddress, now: now,
            isAuthenticated: allowsUnauthenticatedAccess)
        clients[client.id] = client
        return client.id
    }

    /// Processes bytes received on a connection, and runs the complete requests.
    package mutating func receive(_ bytes: UnsafeRawBufferPointer, from id: ClientID, now: Now) {
        setTime(now)
        guard let client = clients[id], !client.isClosing else { return }
        statistics.inputBytes += bytes.count
        client.lastUse = now
        client.parser.append(bytes)
        client.isHungry = false
        processRequests(client)
        processWokenClients()
    }

    /// Returns whether to read from this connection. The method is `mutating` only to avoid copying the server; see
    /// StateServer+Requests.swift.
    package mutating func wantsInput(_ id: ClientID) -> Bool {
        guard let client = clients[id] else { return false }
        if client.isClosing { return false }
        if client.isHungry { return true }
        let share = memoryGranted / Limits.stateUnreadInputPart
        let least = Limits.stateUnreadInputBytesMaximum
        return client.parser.pendingBytes < (unreadInput < share ? max(share, least) : least)
    }

    /// Handles a connection that has closed.
    package mutating func handleConnectionClosed(_ id: ClientID, now: Now) {
        setTime(now)
        if let client = clients[id] { handleDisconnect(client) }
        processWokenClients()
    }

    // MARK: Timers

    /// The time at which `runDueWork` must be called next, or nil if nothing is pending.
    package var nextDeadline: MonotonicTime? {
        mutating get {
            if !woken.isEmpty || !askers.isEmpty || !waiting.isEmpty && !isHeld { return now.monotonic }
            var next = MonotonicTime?.earlier(timeouts.next, alarm)
            if expiresActively, let expiry = keyspace.nextExpiry {
                // A key expires one millisecond after its expiry time.
                let wait = UInt64(clamping: expiry &+ 1 &- now.wall.milliseconds)
                let limit = UInt64(Limits.stateExpiryCheckInterval.milliseconds)
                let time = now.monotonic + .milliseconds(min(wait, limit))
                next = min(next ?? time, time)
            }
            return next
        }
    }

    /// Runs due timers and unfinished work.
    package mutating func runDueWork(at now: Now) {
        setTime(now)
        if !keyspace.catalog.changed.isEmpty { reloadChangedUsersAndLibraries() }
        if let alarm, alarm <= now.monotonic { expirePauseAndCloseIdleClients() }
        while let id = timeouts.popDue(at: now.monotonic) {
            if let client = clients[id] { timeOutBlockedClient(client) }
        }
        if !isTurnFull, !waiting.isEmpty {
            for id in waiting { clients[id]?.isWaiting = false }
            woken += waiting
            waiting.removeAll(keepingCapacity: true)
        }
        if expiresActively { _ = keyspace.removeExpiredKeys(atMost: Limits.stateExpiriesAtOnce) }
        if !keyspace.ready.isEmpty { serveBlockedClients() }
        for id in wakeups.woken.keys.sorted() where clients[id] == nil { cancelWakeup(of: id) }
        publishKeyspaceEvents()
        for number in keyspace.databases.indices { keyspace.databases[number].items.rehashStep(100) }
        processWokenClients()
    }

    mutating func setTime(_ now: Now) {
        self.now = now
        tick = configuration.system.clock()
        keyspace.now = now.wall.milliseconds
        if !isShared { keyspace.ends = keyspace.now }
    }

    // MARK: Output and mutations

    /// Passes the connections' pending output to `visit`, and discards it. Output that is paused or not yet committed stays
    /// pending. If `closes` is true, the connection must be closed afterwards.
    package mutating func takeOutput(_ visit: (ClientID, UnsafeRawBufferPointer, _ closes: Bool) -> Void) {
        let taken = listed
        listed.removeAll(keepingCapacity: true)
        for id in taken {
            guard let client = clients[id] else {
                background.replies[id] = nil
                continue
            }
            if client.isPaused && !client.isClosing || client.seen > committed {
                listed.append(id)
                continue
            }
            if let piece = takeNextChunkOfLongOutput(for: client) {
                statistics.outputBytes += piece.count
                piece.withUnsafeBytes { visit(id, $0, false) }
                listed.append(id)
                continue
            }
            client.isListed = false
            statistics.outputBytes += client.output.count
            let hadMore = client.output.count >= Limits.stateUnreadReplyBytesMaximum
            client.output.withUnsafeBytes { visit(id, $0, client.isClosing) }
            client.output.removeAll(keepingCapacity: client.output.capacity <= 1 << 16)
            if client.isClosing { removeClient(client) } else if hadMore { woken.append(id) }
        }
    }

    package var hasOutput: Bool { !listed.isEmpty }

    /// Sets whether the connection's socket can't accept more output. While it is paused, its requests aren't run.
    package mutating func setOutputPaused(_ id: ClientID, _ isPaused: Bool) {
        guard let client = clients[id], client.isPaused != isPaused else { return }
        client.isPaused = isPaused
        if !isPaused { woken.append(id) }
    }

    /// Removes and returns the mutations recorded since the last call, in order.
    package mutating func takeMutations() -> [Mutation] {
        var taken: [Mutation] = []
        keyspace.swapRecordedMutations(with: &taken)
        return taken
    }

    /// Returns the commands used since the last call that are atomic on this replica only. Each command is reported once.
    package mutating func takeNonAtomicCommandWarnings() -> [String] {
        guard !warnings.isEmpty else { return [] }
        defer { warnings = [] }
        return warnings
    }

    /// Removes and returns the log messages produced since the last call.
    package mutating func takeLogMessages() -> [String] {
        guard !notices.isEmpty else { return [] }
        defer { notices = [] }
        return notices
    }

    /// Whether request processing is suspended for backpressure, until there is room for more changes.
    package var isHeld = false

    /// Whether requests must wait. They wait under backpressure (`isHeld`), and once the changes made in this iteration of the
    /// event loop exceed their size limit.
    var isTurnFull: Bool { isHeld || keyspace.mutationBytes > Limits.replicatedTurnBytesMaximum }

    /// Applies changes from other replicas. They wake blocked clients and invalidate watches.
    package mutating func apply(_ mutations: [Mutation], now: Now) {
        setTime(now)
        keyspace.apply(mutations)
        if !keyspace.catalog.changed.isEmpty { reloadChangedUsersAndLibraries() }
        markWatchersDirty()
        serveBlockedClients()
        publishKeyspaceEvents()
        processWokenClients()
    }
}

/// Callbacks through which the replica adds data to INFO and implements the commands that need it.
package struct StateServerCallbacks {
    /// Additional sections of INFO, each with its lower-case name, heading and fields.
    package var sections: [(name: String, heading: String, fields: () -> [(String, String)])] = []
    /// Returns the number of replicas that have acknowledged all writes, which is the reply to WAIT. Under strong consistency,
    /// this is the number of followers that a majority needs.
    package var acknowledgedReplicas: () -> Int = { 0 }
    /// Returns the replicas of this state, sorted by name. Nil unless the state is eventually consistent.
    package var replicas: (() -> [ReplicaDescription])?
    /// Permanently removes a replica, identified by the hash of its name. Returns an error message, or nil on success.
    package var forget: ((UInt64) -> String?)?
    /// Starts a snapshot of the log. Nil if the state isn't stored on disk.
    package var beginSnapshot: (() -> Void)?
    /// Returns when the last snapshot completed, or nil if none has since startup.
    package var lastSnapshot: () -> WallTime? = { nil }
    package var scriptEngine: (any ScriptEngine)?
    /// Implements DEBUG SLEEP for tests. The default does nothing.
    package var sleep: (MonotonicTime.Duration) -> Void = { _ in }
    /// Called when PUBLISH or SPUBLISH runs on this replica, so that the message is forwarded to the other replicas' subscribers.
    package var published: (_ channel: ByteString, _ message: ByteString) -> Void = { _, _ in }

    package init() {}
}

extension StateServer {
    package mutating func setHooks(_ hooks: StateServerCallbacks) { self.hooks = hooks }
}

struct ServerStatistics: Sendable {
    var connections = 0
    var refusedConnections = 0
    var commands = 0
    var inputBytes = 0
    var outputBytes = 0
    var errors = 0
    var errorCodes: [String: Int] = [:]
    /// The statistics of each command, indexed by command number.
    var calls = [CallStatistics](repeating: CallStatistics(), count: CommandTable.standard.numbered.count)
    var conditionalCommands = 0
}
