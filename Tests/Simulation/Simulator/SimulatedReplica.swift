import Primitives
import ReplicatedState

/// A replica's core on a simulated disk, with clients that speak RESP and messages that wait to be carried.
package final class SimulatedReplica {
    package private(set) var id: InstanceID
    package var disk = SimulatedDisk()
    package var settings: StateReplica.Settings
    package private(set) var isReady = false
    package private(set) var failure: String?
    package private(set) var logged: [String] = []
    package private(set) var isClosed = false
    /// Messages on their way to other replicas.
    package var outbox: [(to: InstanceID, message: [UInt8])] = []
    package var now: Now
    /// The number of effects and disk operations left before the process crashes; nil: no crash.
    package var effectsLeft: Int?
    package private(set) var isDead = false
    /// A deliberate bug in the core.
    package var mutant = ReplicatedStore.InjectedDefect.none
    /// Small, so that replicas that were away have to take over a state.
    package var absentLogBytesMaximum = 2_000

    private var replica: StateReplica
    private var queue = SimulatedDiskQueue()
    private var replies: [ClientID: [UInt8]] = [:]
    /// Background jobs that haven't run; they do in turn with the disk's operations.
    package private(set) var jobs: [BackgroundJob] = []
    /// Jobs wait until this is false again.
    package var holdsJobs = false
    private var isJobsTurn = false

    package init(
        _ number: UInt8, group: StateGroupID, fsync: StateLogConfiguration.FsyncPolicy = .always,
        segmentBytes: Int = Limits.stateSegmentBytesMinimum
    ) {
        id = InstanceID([UInt8](repeating: number, count: 16))!
        now = Now(
            monotonic: MonotonicTime(nanoseconds: 1_000_000_000), wall: WallTime(seconds: 1_800_000_000))
        var server = StateConfiguration()
        server.consistency = .eventual
        settings = StateReplica.Settings(
            name: [number], group: group, fsync: fsync, server: server, seed: UInt64(number),
            segmentBytes: segmentBytes)
        replica = StateReplica(settings, at: now)
        restart()
    }

    package var operations: Int { queue.operations }
    /// The disk's next operation; nil if it is idle, or its job has no operations.
    package var nextOperation: DiskOperation? { queue.next }
    package var isDiskIdle: Bool { queue.isIdle && jobs.isEmpty }
    /// The store and the keyspace may differ.
    package var isWorking: Bool { replica.hasBackgroundWork }

    /// As a process that is killed, and started again; with an `id`, as another instance.
    package func restart(as id: InstanceID? = nil) {
        queue.forget()
        self.id = id ?? self.id
        replies = [:]
        outbox = []
        jobs = []
        isReady = false
        failure = nil
        isClosed = false
        effectsLeft = nil
        isDead = false
        replica = StateReplica(settings, at: now)
        turn { $0.openLog(at: $1, effects: &$2) }
    }

    package func losePower(random: inout SeededRandom) {
        disk.losePower(random: &random)
        restart()
    }

    /// Ends the process. Messages already sent stay in flight; all its other work stops.
    package func kill() {
        isDead = true
        queue.forget()
        replies = [:]
        jobs = []
    }

    /// False: the process has ended, or ends here.
    private func goesOn() -> Bool {
        if effectsLeft == 0 { kill() }
        if let left = effectsLeft { effectsLeft = left - 1 }
        return !isDead
    }

    package func close() { turn { $0.close(at: $1, effects: &$2) } }
    package func leave() { turn { $0.beginShutdown(at: $1, effects: &$2) } }

    // MARK: Clients

    package func connect() -> ClientID {
        replica.acceptClient(remoteAddress: "client", localAddress: "state", at: now)!
    }

    package func send(_ words: String..., from client: ClientID) { send(words, from: client) }

    private func send(_ words: [String], from client: ClientID) {
        send(SimulatedReplica.request(words), from: client)
    }

    /// Requests as they are on the wire, all in one turn.
    package func send(_ requests: [UInt8], from client: ClientID) {
        requests.withUnsafeBytes { replica.receive($0, from: client, at: now) }
        turn { _, _, _ in }
    }

    package static func request(_ words: [String]) -> [UInt8] {
        var request = Array("*\(words.count)\r\n".utf8)
        for word in words { request += Array("$\(word.utf8.count)\r\n\(word)\r\n".utf8) }
        return request
    }

    /// The client has closed its connection.
    package func hangUp(_ client: ClientID) {
        replica.handleClientClosed(client, at: now)
        turn { _, _, _ in }
    }

    package func wantsInput(_ client: ClientID) -> Bool { replica.wantsInput(from: client) }

    /// The replies since the last call.
    package func takeReplies(_ client: ClientID) -> String {
        String(decoding: takeReplyBytes(client), as: UTF8.self)
    }

    package func takeReplyBytes(_ client: ClientID) -> [UInt8] {
        replies.isEmpty ? [] : replies.removeValue(forKey: client) ?? []
    }

    /// Sends one request, lets the disk finish, and takes the answer.
    package func ask(_ words: String...) -> String {
        let client = connect()
        send(words, from: client)
        settle()
        defer { replica.handleClientClosed(client, at: now) }
        return takeReplies(client)
    }

    // MARK: Others

    package func meet(_ other: InstanceID) { turn { $0.handleReplicaConnected(other, at: $1, effects: &$2) } }
    package func part(_ other: InstanceID) {
        turn { $0.handleReplicaDisconnected(other, at: $1, effects: &$2) }
    }
    package func receive(_ message: [UInt8], from other: InstanceID) {
        turn { $0.receive(message, from: other, at: $1, effects: &$2) }
    }

    // MARK: Inside

    package func change(_ body: (inout StateReplica) -> Void) { body(&replica) }
    package var gossip: StateGossip.Statistics { replica.gossip.statistics }

    package var name: ReplicaID { replica.store.replica }
    package var version: VersionVector { replica.store.version }
    package var statistics: ReplicatedStore.Statistics { replica.store.statistics }
    /// The weight of the changes that are kept for other replicas.
    package var logWeight: Int { replica.store.log.approximateMemorySize }
    package var stateHash: UInt64 { replica.store.stateHash() }
    /// The store's visible contents, and the digest of the keyspace that clients see.
    package var shown: [Mutation] { replica.store.mutationsToPopulateKeyspace() }
    package var keyspaceDigest: [UInt8] { replica.server.keyspace.hexDigestOfAllData() }

    // MARK: Time and the disk

    package var nextDeadline: MonotonicTime? { replica.nextDeadline() }

    /// Runs the work whose deadline has come.
    package func wake() { turn { _, _, _ in } }

    package func pass(_ duration: MonotonicTime.Duration) {
        now.monotonic = now.monotonic + duration
        now.wall.milliseconds += Int64(duration.nanoseconds / 1_000_000)
        wake()
    }

    /// Performs one operation. False: there is none.
    @discardableResult
    package func step() -> Bool {
        isJobsTurn.toggle()
        if !jobs.isEmpty, !holdsJobs, isJobsTurn || queue.isIdle, !isDead {
            let job = jobs.removeFirst()
            job.run()
            turn { _, _, _ in job.markDone() }
            return true
        }
        guard !queue.isIdle, goesOn(), let step = queue.step(&disk) else { return false }
        if case .ended(let outcome) = step { turn { $0.handle(outcome, at: $1, effects: &$2) } }
        return true
    }

    package func settle() {
        while step() || wakeIfDue() {}
    }

    /// Incremental work asks for the next turn at once.
    private func wakeIfDue() -> Bool {
        guard settings.server.largeElements != .max, !isDead, let due = nextDeadline, due <= now.monotonic
        else { return false }
        wake()
        return true
    }

    /// Handles one input, as the sidecar's loop does.
    private func turn(_ input: (inout StateReplica, Now, inout [StateReplica.Effect]) -> Void) {
        guard !isDead else { return }
        var effects: [StateReplica.Effect] = []
        if replica.store.mutant != mutant { replica.store.mutant = mutant }
        replica.store.absentLogBytesMaximum = absentLogBytesMaximum
        input(&replica, now, &effects)
        replica.runEndOfLoopIterationWork(at: now, effects: &effects)
        jobs += replica.takeBackgroundJobs()
        for effect in effects {
            guard goesOn() else { return }
            switch effect {
            case .perform(let job): queue.add(job)
            case .send(let message, let other): outbox.append((other, message))
            case .ready: isReady = true
            case .leads: break
            case .failed(let why): failure = why
            case .log(_, let text): logged.append(text)
            case .told, .troubled, .published: break
            case .closed: isClosed = true
            }
        }
        guard goesOn() else { return }
        replica.takeOutput { client, bytes, _ in replies[client, default: []] += bytes }
    }
}
