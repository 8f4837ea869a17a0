// The shell around a replica: what it decides is carried out here, on the state's thread.

import Glibc
import Logging
import Primitives
import ReplicatedState
import SidecarProtocol
import StateFiles
import Transport

/// A replica's shell, whatever the kind of the replica.
protocol StateKeeping: StateLoopOwner {
    func start()
    func replicaUp(_ peer: InstanceID)
    func replicaDown(_ peer: InstanceID)
    func received(_ message: [UInt8], from peer: InstanceID)
    func hear(_ messages: [ChannelOutbox.Message])
    var role: String? { get }
    func leave()
    func close(_ done: @escaping () -> Void)
}

/// `@unchecked Sendable`: made and used on the state's thread, apart from the disk's outcomes, which are posted.
final class StateKeeper<Replica: SharedState & ~Copyable>: StateKeeping, @unchecked Sendable {
    private let loop: StateLoop
    private let logger: Logger
    private let report: @Sendable (StateService.Event) -> Void
    private let outbox: ChannelOutbox?
    private let pulse: StatePulse?
    private var replica: Replica
    private var disk: StateDisk?
    /// Jobs that the disk's thread has, or whose outcomes are on their way.
    private var jobs = 0
    /// One that this thread does itself, once all answers of the turn are written.
    private var ownJob: DiskJob?
    /// How long the disk took for the last one.
    private var lastSpan = MonotonicTime.Span.seconds(1)
    private var effects: [StateReplica.Effect] = []
    private var whenClosed: (() -> Void)?
    private var isReady = false
    /// What the workload's config grants its state, in bytes.
    let memory: Int

    init(
        _ settings: StateService.Settings, _ replica: consuming Replica, loop: StateLoop, logger: Logger,
        report: @escaping @Sendable (StateService.Event) -> Void
    ) {
        self.loop = loop
        self.logger = logger
        self.report = report
        outbox = settings.outbox
        pulse = settings.pulse
        memory = Int(clamping: settings.configuration.memory)
        self.replica = replica
        self.replica.use(
            ScriptClient(starter: LauncherScriptStarter(launcher: Sidecar.launcherSocket)) {
                logger.log(level: ScriptClient.level($0), "script: \($1)")
            })
        if let pulse { self.replica.leavePulses { pulse.leave($0) } }
        do {
            disk = try StateDisk(folder: settings.slot.folder) { [weak loop] outcome, span in
                loop?.post(isUrgent: false) { [weak self] in
                    self?.jobs -= 1
                    self?.handle(outcome, after: span)
                }
            }
        } catch {
            report(.failed("\(error)"))
        }
    }

    /// Others hear meanwhile that this replica lives, however long a command takes.
    private func work(_ body: (Now) -> Void) {
        let now = Now.current()
        pulse?.begins(at: now.monotonic)
        body(now)
    }

    func start() {
        replica.open(at: Now.current(), effects: &effects)
        carryOut()
    }

    private func handle(_ outcome: DiskOutcome, after span: MonotonicTime.Span) {
        lastSpan = span
        work { replica.handle(outcome, at: $0, effects: &effects) }
        carryOut()
    }

    /// To wake the disk's thread and be woken takes as long as a quick disk's sync, which nobody here has anything else to
    /// do than wait for.
    private func perform(_ job: DiskJob) {
        if jobs == 0, ownJob == nil, job.isCommit, lastSpan < replica.syncPatience {
            ownJob = job
            return
        }
        giveAway()
        jobs += 1
        disk?.perform(job)
    }

    private func giveAway() {
        guard let job = ownJob else { return }
        ownJob = nil
        jobs += 1
        disk?.perform(job)
    }

    func finishTurn() -> Bool {
        guard let job = ownJob, let disk else { return false }
        ownJob = nil
        pulse?.awaitsDisk(at: Now.current().monotonic)
        let (outcome, span) = disk.performHere(job)
        handle(outcome, after: span)
        return true
    }

    // MARK: Clients

    func accepted(from address: String, to local: String) -> ClientID? {
        replica.accepted(from: address, to: local, at: Now.current())
    }

    func received(_ bytes: UnsafeRawBufferPointer, from client: ClientID) {
        replica.received(bytes, from: client, at: Now.current())
    }

    func givenUp(_ client: ClientID, because reason: String) {
        logger.warning("state: client \(client.number) is disconnected: \(reason)")
    }
    func closed(_ client: ClientID) { replica.closed(client, at: Now.current()) }
    func paused(_ client: ClientID, _ isPaused: Bool) { replica.paused(client, isPaused) }
    func wantsInput(from client: ClientID) -> Bool { isReady && replica.wantsInput(from: client) }

    func turnEnded() {
        work { replica.endTurn(at: $0, effects: &effects) }
        carryOut()
        replica.takeOutput { client, bytes, closes in
            if !bytes.isEmpty { loop.write(bytes, to: client) }
            if closes { loop.end(client) }
        }
        pulse?.ends()
    }

    var readsLater: Bool { replica.answersAwaitDisk }
    var wantsOutcomes: Bool { replica.wantsOutcomes }
    func nextDeadline() -> MonotonicTime? { replica.nextDeadline(at: Now.current()) }

    // MARK: Replicas

    var role: String? { replica.role }

    func replicaUp(_ peer: InstanceID) {
        replica.replicaUp(peer, at: Now.current(), effects: &effects)
        carryOut()
    }

    func replicaDown(_ peer: InstanceID) {
        replica.replicaDown(peer, at: Now.current(), effects: &effects)
        carryOut()
    }

    func received(_ message: [UInt8], from peer: InstanceID) {
        work { replica.received(message, from: peer, at: $0, effects: &effects) }
        carryOut()
    }

    func hear(_ messages: [ChannelOutbox.Message]) {
        for (channel, text) in messages { replica.hear(ByteString(text), on: ByteString(channel)) }
    }

    // MARK: The end

    func leave() {
        replica.leave(at: Now.current(), effects: &effects)
        carryOut()
    }

    /// - Parameter done: called on this thread when everything is on disk.
    func close(_ done: @escaping () -> Void) {
        whenClosed = done
        guard isReady else { return done() }
        replica.close(at: Now.current(), effects: &effects)
        carryOut()
    }

    private func carryOut() {
        // An effect's outcome comes later, by the loop.
        let batch = effects
        effects.removeAll(keepingCapacity: true)
        for effect in batch {
            switch effect {
            case .perform(let job): perform(job)
            case .send(let message, let peer): report(.send(message, to: peer))
            case .published(let text, let channel): outbox?.put(channel, text)
            case .ready:
                isReady = true
                report(.opened)
                loop.resumeReading()
                logger.info("state ready: \(replica.summary)")
            case .leads(let leads): report(.leads(leads))
            case .failed(let why): report(.failed(why))
            case .log(let level, let text): logger.log(level: Logger.Level(level), "state: \(text)")
            case .told(let text):
                logger.notice("\(text)")
                report(.told(text))
            case .troubled(let trouble): report(.troubled(trouble))
            case .closed: whenClosed?()
            }
        }
    }
}

extension StateService.Settings {
    /// On the state's thread.
    func keeper(
        on loop: StateLoop, logger: Logger, report: @escaping @Sendable (StateService.Event) -> Void
    ) -> any StateKeeping {
        var random = SystemRandomNumberGenerator()
        let now = Now.current()
        if let founding {
            let replica = StrongReplica(strong(founding, seed: random.next()), at: now)
            return StateKeeper(self, replica, loop: loop, logger: logger, report: report)
        }
        let replica = StateReplica(eventual(seed: random.next()), at: now)
        return StateKeeper(self, replica, loop: loop, logger: logger, report: report)
    }

    private func strong(_ founding: GroupFile.Beginning, seed: UInt64) -> StrongReplica.Settings {
        var server = StateConfiguration()
        server.memoryMaximum = Int(clamping: configuration.memory)
        let founds: UInt64? = if case .founds(let group) = founding { group } else { nil }
        var settings = StrongReplica.Settings(
            name: slot.name, files: group, founds: founds, server: server,
            voters: Int(configuration.replicas), seed: seed)
        settings.isGuest = isGuest
        settings.core.isWitness = isWitness
        settings.otherFiles = otherGroup
        (settings.workload, settings.folder) = (workload, slot.folder.path)
        return settings
    }

    private func eventual(seed: UInt64) -> StateReplica.Settings {
        var server = StateConfiguration()
        server.consistency = .eventual
        server.conditional =
            switch configuration.conditional {
            case .allow: .allow
            case .warn: .warn
            case .deny: .deny
            }
        server.memoryMaximum = Int(clamping: configuration.memory)
        let fsync: StateLogConfiguration.FsyncPolicy =
            switch configuration.fsync {
            case .always: .always
            case .interval: .interval(.milliseconds(100))
            case .none: .none
            }
        var settings = StateReplica.Settings(
            name: slot.name, group: group, fsync: fsync, server: server, seed: seed)
        settings.otherFiles = otherGroup
        return settings
    }
}
