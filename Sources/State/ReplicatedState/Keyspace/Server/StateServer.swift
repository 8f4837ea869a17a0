// The workload's state as its clients see it: connections, and the one keyspace behind them.
//
// Theory of operation
//
//   A shell opens connections, hands over the bytes that arrive, and takes the bytes to send; it owns the
//   sockets and the clock. Nothing happens but by a call of one of the methods below, and the same calls
//   make the same bytes, so a simulator drives the server as the sidecar does.
//
//   While a connection's requests run, its output is the keyspace's reply buffer: `enter` puts the one away
//   and takes the other out. A reply goes to nobody else but by `enter` of that connection. Its parser is
//   the server's own for as long.
//
//   Order within one call: the requests of the connection, each followed by whoever it wakes; then the
//   requests that those woken had sent meanwhile. What is changed stands in `mutations` in that order. A
//   shell that makes writes durable before they are answered takes the mutations first, and the output when
//   they are on disk.
//
//   Memory: a connection's output is bounded, since its requests aren't run while it has more than its limit, or
//   while the shell can't get rid of what it was given. Meanwhile its input goes on to be read, up to a part of
//   `memory` for all connections: clients send long pipelines before they read. The shell doesn't read while
//   `wantsInput` is false.

import Primitives

/// Never to be copied, and yet not `~Copyable`: checking that for structures as large as this one and the replicas takes
/// the compiler as long as all of its other work on the module.
package struct StateServer {
    package var keyspace: Keyspace
    package var configuration: StateConfiguration
    /// The bytes that the workload's config grants; no client may set `maxmemory` higher. 0: no limit.
    let memoryGranted: Int
    package var scripts: ScriptCache
    let table = CommandTable.standard
    /// The last command that was looked up, and the word that it was looked up by.
    var called: (word: ByteString, command: RedisCommand)

    /// Never iterated in dictionary order, which varies between runs.
    var clients: [ClientID: StateClient] = [:]
    /// The client whose requests are running.
    var current: StateClient
    /// The parser of the connection whose requests run.
    var parser = RequestParser()
    let nobody: StateClient
    var now: Now
    let started: Now
    var lastID: UInt64 = 0

    /// Subscribers of a channel, of a pattern, in the order of their subscribing.
    var channels: HashTable<[ClientID]>
    var patterns: HashTable<[ClientID]>

    /// The clients that are notified of changed keys, and the pending notices.
    var tracking: TrackingTable
    var invalidations: [Invalidation] = []
    /// The indices of broadcasting clients' pending notices, by prefix.
    var broadcasts: [ClientID: [ByteString: Int]] = [:]

    /// The timeouts of blocked clients.
    var timeouts = TimerQueue<ClientID, MonotonicTime>()
    /// Connections with output, in the order in which they got it.
    var listed: [ClientID] = []
    /// Connections that may go on: they were woken, or their output was taken.
    var woken: [ClientID] = []
    /// Bytes that arrived and aren't run yet, of all connections.
    var unreadInput = 0
    /// Connections whose requests wait for the end of the turn, or of `isHeld`.
    var waiting: [ClientID] = []
    var background = ServerBackground()
    /// Memory of the replica, as of the last turn: what it knows of keys, and changes for the disk and other replicas.
    var replicationBytes = 0
    var queuedBytes = 0

    // Under `consistency: strong`; see StateServer+Group.swift.

    let isShared: Bool
    /// Requests are run, and aren't postponed.
    var isDeciding = false
    /// Clients whose requests the owner is to take.
    var askers: [ClientID] = []
    /// The stand-in client under which the leader runs other replicas' requests, and what it would wait for.
    let guest: StateClient
    var guestWait: Wait?
    var wakeups = Wakeups()
    /// The last entry of the group's log that the keyspace has, and the last that is committed.
    package var position: UInt64 = 0
    package var committed: UInt64 = .max

    let administration = Administration()
    /// There are users, monitors or a pause.
    var isGuarded = false
    /// The clock at the end of the last command, and the nanoseconds from which a command is examined as well as counted.
    var tick: UInt64 = 0
    var observedDuration = UInt64.max
    /// When a pause ends, or idle connections are looked for.
    var alarm: MonotonicTime?

    var expiresActively = true
    var statistics = ServerStatistics()
    /// Conditional commands already reported under `conditional: warn`, and those still to report.
    var warned: Set<String> = []
    var warnings: [String] = []
    /// For the log.
    var notices: [String] = []
    var nextNotice = MonotonicTime(nanoseconds: 0)
    var hooks = StateHooks()
    /// The error, with its code, that every write gets while changes can't be stored.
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
        tracking = TrackingTable(
            hash: keyspace.hash,
            bytesMaximum: memoryGranted > 0
                ? memoryGranted / Limits.trackedKeysPart : Limits.trackedBytesMaximum)
        if isShared {
            keyspace.ends = .min
            keyspace.catalog.isOrdered = true
            expiresActively = false
        }
        setTime(now)
        settleGuards()
    }

    // MARK: Connections

    /// A new connection. Returns nil at the limit of connections, and the shell closes it.
    package mutating func open(address: String, localAddress: String, now: Now) -> ClientID? {
        setTime(now)
        guard clients.count < configuration.clientsMaximum else {
            statistics.refusedConnections += 1
            return nil
        }
        lastID += 1
        statistics.connections += 1
        let client = StateClient(
            id: ClientID(lastID), address: address, localAddress: localAddress, now: now,
            isAuthenticated: isOpen)
        clients[client.id] = client
        return client.id
    }

    /// Bytes that arrived on a connection.
    package mutating func receive(_ bytes: UnsafeRawBufferPointer, from id: ClientID, now: Now) {
        setTime(now)
        guard let client = clients[id], !client.isClosing else { return }
        statistics.inputBytes += bytes.count
        client.lastUse = now
        client.parser.append(bytes)
        client.isHungry = false
        work(client)
        finish()
    }

    /// Whether to read from this connection. `mutating` as what runs commands is: see `work`.
    package mutating func wantsInput(_ id: ClientID) -> Bool {
        guard let client = clients[id] else { return false }
        if client.isClosing { return false }
        if client.isHungry { return true }
        let share = memoryGranted / Limits.stateUnreadInputPart
        let least = Limits.stateUnreadInputBytesMaximum
        return client.parser.pendingBytes < (unreadInput < share ? max(share, least) : least)
    }

    /// The connection is gone.
    package mutating func close(_ id: ClientID, now: Now) {
        setTime(now)
        if let client = clients[id] { forget(client) }
        finish()
    }

    // MARK: Time

    /// When `advance` is due, if ever.
    package var nextDeadline: MonotonicTime? {
        mutating get {
            if !woken.isEmpty || !askers.isEmpty || !waiting.isEmpty && !isHeld { return now.monotonic }
            var next = MonotonicTime?.earlier(timeouts.next, alarm)
            if expiresActively, let expiry = keyspace.nextExpiry {
                // A key is gone in the millisecond after its last.
                let wait = UInt64(clamping: expiry &+ 1 &- now.wall.milliseconds)
                let limit = UInt64(Limits.stateExpiryCheckInterval.milliseconds)
                let time = now.monotonic + .milliseconds(min(wait, limit))
                next = min(next ?? time, time)
            }
            return next
        }
    }

    /// Runs due timers and unfinished work.
    package mutating func advance(to now: Now) {
        setTime(now)
        if !keyspace.catalog.changed.isEmpty { readCatalog() }
        if let alarm, alarm <= now.monotonic { ring() }
        while let id = timeouts.popDue(at: now.monotonic) {
            if let client = clients[id] { giveUp(client) }
        }
        if !isTurnFull, !waiting.isEmpty {
            for id in waiting { clients[id]?.isWaiting = false }
            woken += waiting
            waiting.removeAll(keepingCapacity: true)
        }
        if expiresActively { _ = keyspace.expireDue(atMost: Limits.stateExpiriesAtOnce) }
        if !keyspace.ready.isEmpty { serveReady() }
        for id in wakeups.woken.keys.sorted() where clients[id] == nil { forgetWakeup(of: id) }
        publishEvents()
        for number in keyspace.databases.indices { keyspace.databases[number].items.step(100) }
        finish()
    }

    mutating func setTime(_ now: Now) {
        self.now = now
        tick = configuration.system.clock()
        keyspace.now = now.wall.milliseconds
        if !isShared { keyspace.ends = keyspace.now }
    }

    // MARK: Output and mutations

    /// Visits every connection that has output, which is then gone, or that is to be closed.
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
            if let piece = nextPiece(for: client) {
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
            if client.isClosing { remove(client) } else if hadMore { woken.append(id) }
        }
    }

    package var hasOutput: Bool { !listed.isEmpty }

    /// The connection can't take bytes, or can again: its requests wait meanwhile.
    package mutating func setPaused(_ id: ClientID, _ isPaused: Bool) {
        guard let client = clients[id], client.isPaused != isPaused else { return }
        client.isPaused = isPaused
        if !isPaused { woken.append(id) }
    }

    /// Takes the mutations since the last call, in order.
    package mutating func takeMutations() -> [Mutation] {
        var taken: [Mutation] = []
        keyspace.swapMutations(&taken)
        return taken
    }

    /// Commands that were atomic on this replica only, each once, since the last call.
    package mutating func takeWarnings() -> [String] {
        guard !warnings.isEmpty else { return [] }
        defer { warnings = [] }
        return warnings
    }

    /// Lines for the log, since the last call.
    package mutating func takeNotices() -> [String] {
        guard !notices.isEmpty else { return [] }
        defer { notices = [] }
        return notices
    }

    /// No more requests run until there is room for what they change; those that came wait.
    package var isHeld = false

    /// A turn whose changes are to be taken before the next request runs.
    var isTurnFull: Bool { isHeld || keyspace.mutationBytes > Limits.replicatedTurnBytesMaximum }

    /// Applies changes that were made elsewhere. They wake blocked clients, and invalidate watches.
    package mutating func apply(_ mutations: [Mutation], now: Now) {
        setTime(now)
        keyspace.apply(mutations)
        if !keyspace.catalog.changed.isEmpty { readCatalog() }
        disturb()
        serveReady()
        publishEvents()
        finish()
    }
}

/// Facts that the sidecar adds to INFO, and what it does for commands that need it.
package struct StateHooks {
    /// A section of INFO, by its name in small letters, without its heading.
    package var sections: [(name: String, heading: String, fields: () -> [(String, String)])] = []
    /// How many replicas have all that was written: WAIT's answer.
    package var acknowledgedReplicas: () -> Int = { 0 }
    /// The replicas of this state, sorted by name; nil: it has none.
    package var replicas: (() -> [ReplicaDescription])?
    /// Declares a replica permanently gone, by the hash of its name. Returns the reason for a refusal, or nil.
    package var forget: ((UInt64) -> String?)?
    /// Begins a snapshot of the log; nil: nothing is kept on a disk.
    package var beginSnapshot: (() -> Void)?
    /// When the last snapshot was complete; nil: none was, since the start.
    package var lastSnapshot: () -> WallTime? = { nil }
    package var scriptEngine: (any ScriptEngine)?
    /// DEBUG SLEEP, where a test wants it.
    package var sleep: (MonotonicTime.Duration) -> Void = { _ in }
    /// A message was published here, and goes to the other replicas' subscribers too.
    package var published: (_ channel: ByteString, _ message: ByteString) -> Void = { _, _ in }

    package init() {}
}

extension StateServer {
    package mutating func setHooks(_ hooks: StateHooks) { self.hooks = hooks }
}

struct ServerStatistics: Sendable {
    var connections = 0
    var refusedConnections = 0
    var commands = 0
    var inputBytes = 0
    var outputBytes = 0
    var errors = 0
    var errorCodes: [String: Int] = [:]
    /// By the commands' numbers.
    var calls = [CallStatistics](repeating: CallStatistics(), count: CommandTable.standard.numbered.count)
    var conditionalCommands = 0
}
