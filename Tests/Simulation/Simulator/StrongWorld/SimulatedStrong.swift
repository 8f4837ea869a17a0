import Primitives
import ReplicatedState

/// A replica of a strong state on a simulated disk, with clients that speak RESP.
final class SimulatedStrong {
    let index: Int
    var settings: StrongReplica.Settings
    var clock: SimulatedClock
    var disk = SimulatedDisk()
    private(set) var queue = SimulatedDiskQueue()
    /// Nil while the process is away.
    private var replica: StrongReplica?
    /// Increases with each start and each end.
    private(set) var incarnation = 0
    private(set) var failure: String?
    private(set) var replies: [ClientID: [UInt8]] = [:]
    private(set) var closed: Set<ClientID> = []
    var outbox: [(to: InstanceID, message: [UInt8])] = []
    /// The number of effects left before the process crashes.
    var effectsLeft: Int?
    var pausedUntil = MonotonicTime(nanoseconds: 0)
    /// A command runs until this time. Meanwhile the replica handles nothing, and only its prepared heartbeats are sent.
    var worksUntil = MonotonicTime(nanoseconds: 0)
    var worksSince = MonotonicTime(nanoseconds: 0)
    private var pulse: RaftKeepalive?
    var wakesAt: MonotonicTime?
    var isDiskBusy = false
    private(set) var leaderships = 0
    /// The notices for the user's terminal, and the trouble that `mesh status` shows.
    private(set) var told: [String] = []
    private(set) var trouble: RaftGroupProblem?
    var log: ((String) -> Void)?

    init(_ index: Int, voters: Int, isWitness: Bool) {
        self.index = index
        let group = StateGroupID([UInt8](repeating: 9, count: 16))!
        var settings = StrongReplica.Settings(
            name: [UInt8](repeating: UInt8(index + 1), count: 16), files: group,
            founds: index == 0 ? 77 : nil,
            server: StateConfiguration(), voters: voters, seed: UInt64(index) &* 0x9E37_79B9 + 5,
            segmentBytes: Limits.stateSegmentBytesMinimum)
        settings.core.heartbeatInterval = .milliseconds(50)
        settings.core.electionTimeout = .milliseconds(200)
        settings.core.entriesKept = 20
        settings.core.batchBytes = 400
        settings.server.largeElements = 50
        settings.core.isWitness = isWitness
        self.settings = settings
        clock = SimulatedClock(drift: Int64(index) * 70 - 100, offset: Int64(index) * 3_600_000)
    }

    var isRunning: Bool { replica != nil }
    var instance: InstanceID {
        InstanceID(
            [UInt8](repeating: UInt8(index), count: 8) + Array(repeating: UInt8(incarnation & 255), count: 8))!
    }
    var digest: [UInt8] { replica?.server.keyspace.hexDigestOfAllData() ?? [] }
    var isServing: Bool { replica?.isServing ?? false }
    var position: UInt64 { replica?.appliedIndex ?? 0 }
    var isLeading: Bool { replica?.core?.isLeader ?? false }

    /// For a report of what is wrong.
    var status: String { replica?.status ?? "away" }

    func start(at time: MonotonicTime) {
        incarnation += 1
        let now = clock.now(at: time)
        replica = StrongReplica(settings, at: now)
        pulse = nil
        replica!.setKeepaliveHandler { [unowned self] in pulse = $0 }
        failure = nil
        wakesAt = nil
        isDiskBusy = false
        effectsLeft = nil
        turn(at: time) { $0.openLog(at: $1, effects: &$2) }
    }

    func end(power: UInt64?) {
        replica = nil
        incarnation += 1
        queue.forget()
        replies = [:]
        closed = []
        outbox = []
        guard let power else { return }
        var random = SeededRandom(seed: power)
        disk.losePower(random: &random)
    }

    var isOver: Bool { effectsLeft == 0 }

    /// Sends the heartbeats that another thread sends while a command runs.
    func beat(at time: MonotonicTime) {
        guard isRunning, let pulse else { return }
        let since = clock.now(at: worksSince).monotonic
        outbox += pulse.dueMessages(at: clock.now(at: time).monotonic, busySince: since)
    }

    /// Sends the notices that the shell sends while scripts run, or after them.
    func tellOfScripts(_ duration: MonotonicTime.Duration?) {
        outbox += pulse?.scriptBusyMessages(scriptDuration: duration) ?? []
    }

    private func goesOn() -> Bool {
        if effectsLeft == 0 { return false }
        if let left = effectsLeft { effectsLeft = left - 1 }
        return true
    }

    func deadline(at time: MonotonicTime) -> MonotonicTime? { replica?.nextDeadline(at: clock.now(at: time)) }

    func stepDisk(at time: MonotonicTime) {
        guard case .ended(let outcome)? = queue.step(&disk) else { return }
        turn(at: time) { $0.handle(outcome, at: $1, effects: &$2) }
    }

    func connect(at time: MonotonicTime) -> ClientID? {
        replica?.acceptClient(remoteAddress: "client", localAddress: "state", at: clock.now(at: time))
    }

    func send(_ requests: [[String]], from client: ClientID, at time: MonotonicTime) {
        let bytes = requests.flatMap { SimulatedReplica.request($0) }
        turn(at: time) { replica, now, _ in
            bytes.withUnsafeBytes { replica.receive($0, from: client, at: now) }
        }
    }

    func hangUp(_ client: ClientID, at time: MonotonicTime) {
        replies[client] = nil
        turn(at: time) { replica, now, _ in replica.handleClientClosed(client, at: now) }
    }

    func forgetReplies(_ client: ClientID) { replies[client] = nil }

    /// Handles one input, as the sidecar's loop does.
    func turn(
        at time: MonotonicTime, _ input: (inout StrongReplica, Now, inout [StrongReplica.Effect]) -> Void
    ) {
        guard replica != nil, !isOver else { return }
        let now = clock.now(at: time)
        var effects: [StrongReplica.Effect] = []
        input(&replica!, now, &effects)
        replica!.runEndOfLoopIterationWork(at: now, effects: &effects)
        for job in replica!.takeBackgroundJobs() { job.run() }
        for effect in effects {
            guard goesOn() else { return }
            switch effect {
            case .perform(let job): queue.add(job)
            case .send(let message, let other): outbox.append((other, message))
            case .failed(let why): failure = why
            case .leads(let leads): if leads { leaderships += 1 }
            case .log(_, let text): log?("\(time.nanoseconds / 1_000_000) ms, replica \(index): \(text)")
            case .told(let text): told.append(text)
            case .troubled(let found): trouble = found
            case .published: break
            case .ready, .closed: break
            }
        }
        guard goesOn() else { return }
        replica!.takeOutput { client, bytes, closes in
            replies[client, default: []] += bytes
            if closes { closed.insert(client) }
        }
    }
}
