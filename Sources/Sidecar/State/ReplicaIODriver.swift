// The I/O driver of a replica, which performs the replica's effects on the state thread.

import Glibc
import Identity
import Primitives
import ReplicatedState
import StateFiles
import SystemIO
import Transport
import Workloads

/// A type-erased driver for either kind of replica.
protocol AnyReplicaIODriver: StateEventLoopDelegate {
    func start()
}

/// `@unchecked Sendable`: created and used only on the state thread. Disk results are posted to that thread.
final class ReplicaIODriver<Replica: StateStoreReplica>: AnyReplicaIODriver, @unchecked Sendable {
    private let loop: StateEventLoop
    private let reporter: StateProcessReportSender
    private let end: @Sendable () -> Void
    private let pulse: StateThreadKeepalive?
    private let scripts: BusyScriptHandler
    private var replica: Replica
    private var disk: StateDiskThread?
    /// The background worker threads: `urgent` for jobs that clients are waiting for, and `other` for the rest.
    private var workers: (urgent: BackgroundJobThread, other: BackgroundJobThread)?
    /// The number of disk jobs that have been submitted but whose results haven't been handled yet.
    private var jobs = 0
    /// A disk job that the state thread will run itself, after the current iteration's replies have been written.
    private var ownJob: DiskJob?
    /// How long the disk took for the last job.
    private var lastDuration = MonotonicTime.Duration.seconds(1)
    private var effects: [StateReplica.Effect] = []
    /// Whether other workloads subscribe to this workload's Redis pub/sub channels.
    private var isWatched = false
    private var isReady = false
    /// The memory limit that the workload's config sets for its state store, in bytes.
    let memory: Int

    init(_ settings: StateStoreProcessSettings, _ replica: Replica, in around: ReplicaDriverDependencies) {
        loop = around.loop
        reporter = around.reporter
        pulse = around.pulse
        end = around.end
        memory = Int(clamping: settings.configuration.memory)
        self.replica = replica
        scripts = BusyScriptHandler(loop: loop, reporter: reporter, pulse: pulse)
        let engine = ScriptProcessClient(starter: reporter) { [reporter] in
            reporter.enqueueReport(.log(ScriptProcessClient.logLevel(forRedisLevel: $0), "script: \($1)"))
        }
        engine.meanwhile = scripts.pollDuringScript
        self.replica.setScriptEngine(engine)
        if let pulse { self.replica.setKeepaliveHandler { pulse.setRaftKeepalive($0) } }
        do {
            disk = try StateDiskThread(directory: around.directory) { [weak loop] outcome, duration in
                loop?.post(isUrgent: false) { [weak self] in
                    self?.jobs -= 1
                    self?.handle(outcome, after: duration)
                }
            }
            let deliver: @Sendable (BackgroundJob) -> Void = { [weak loop] job in
                loop?.post { job.markDone() }
            }
            workers = (
                try BackgroundJobThread(named: "mesh-state-work", deliver: deliver),
                try BackgroundJobThread(named: "mesh-state-tidy", deliver: deliver)
            )
        } catch {
            reportFailureAndExit("\(error)")
        }
    }

    /// Runs `body` with keepalives enabled, so that other replicas know that this one is alive during a long command.
    /// `RaftKeepalive` limits how long they are sent.
    private func runWithPeerKeepalives(_ body: (Now) -> Void) {
        let now = Now.current()
        pulse?.markStateThreadBusy(at: now.monotonic)
        body(now)
    }

    func start() {
        replica.openLog(at: Now.current(), effects: &effects)
        performEffects()
        // Handle any requests that arrived together with the settings.
        loop.post { self.processRequests() }
    }

    private func handle(_ outcome: DiskJobOutcome, after duration: MonotonicTime.Duration) {
        lastDuration = duration
        runWithPeerKeepalives { replica.handle(outcome, at: $0, effects: &effects) }
        performEffects()
    }

    /// Schedules a disk job. A commit runs on the state thread if the disk is fast. Handing it to the disk thread would take as
    /// long as the sync, while the state thread only waited.
    private func perform(_ job: DiskJob) {
        if jobs == 0, ownJob == nil, job.isCommit, lastDuration < replica.inlineSyncThreshold {
            ownJob = job
            return
        }
        moveDeferredJobToDiskThread()
        jobs += 1
        disk?.enqueue(job)
    }

    private func moveDeferredJobToDiskThread() {
        guard let job = ownJob else { return }
        ownJob = nil
        jobs += 1
        disk?.enqueue(job)
    }

    func runWorkDeferredUntilRepliesSent() -> Bool {
        guard let job = ownJob, let disk else { return false }
        ownJob = nil
        pulse?.markWaitingForDisk(at: MonotonicTime.current())
        let (outcome, duration) = disk.performOnCurrentThread(job)
        handle(outcome, after: duration)
        return true
    }

    // MARK: Clients

    func acceptClient(from address: String, to local: String) -> ClientID? {
        replica.acceptClient(remoteAddress: address, localAddress: local, at: Now.current())
    }

    func handleInput(_ bytes: UnsafeRawBufferPointer, from client: ClientID) {
        replica.receive(bytes, from: client, at: Now.current())
    }

    func willDisconnect(_ client: ClientID, because reason: String) {
        reporter.enqueueReport(.log(.warning, "state: client \(client.number) is disconnected: \(reason)"))
    }
    func handleClientDisconnected(_ client: ClientID) {
        replica.handleClientClosed(client, at: Now.current())
    }
    func setClientPaused(_ client: ClientID, _ isPaused: Bool) { replica.setClientPaused(client, isPaused) }
    func wantsInput(from client: ClientID) -> Bool { isReady && replica.wantsInput(from: client) }

    func handleLoopIterationEnd() {
        runWithPeerKeepalives { replica.runEndOfLoopIterationWork(at: $0, effects: &effects) }
        performEffects()
        reporter.flush()
        replica.takeOutput { client, bytes, closes in
            if !bytes.isEmpty { loop.write(bytes, to: client) }
            if closes { loop.closeAfterFlush(client) }
        }
        for job in replica.takeBackgroundJobs() {
            (job.isUrgent ? workers?.urgent : workers?.other)?.enqueue(job)
        }
        pulse?.markIdle()
        scripts.handleLoopIterationEnd()
        if !scripts.postponed.isEmpty { loop.post { self.processRequests() } }
    }

    var canDeferReads: Bool { replica.repliesAwaitDiskSync }
    var wantsImmediateWakeup: Bool { replica.needsDiskOutcomesNow }
    func nextDeadline() -> MonotonicTime? { replica.nextDeadline(at: Now.current()) }

    // MARK: Requests from the sidecar

    func readSidecarRequests() {
        // Read repeatedly, so that the backlog left by a long command is processed before any replica is declared dead.
        for _ in 0..<64 {
            let input = reporter.channel.readAvailable()
            guard input != .end else { return end() }
            processRequests()
            guard input == .more else { return }
        }
    }

    private func processRequests() {
        do throws(ChildProcessChannel.MalformedFrameError) {
            while let request = try nextRequest() {
                handleRequest(request)
                performEffects()
            }
        } catch { reportFailureAndExit("malformed message from the sidecar") }
    }

    private func nextRequest() throws(ChildProcessChannel.MalformedFrameError) -> StateProcessRequest? {
        if let request = scripts.dequeuePostponedSidecarRequest() { return request }
        guard let frame = try reporter.channel.nextFrame() else { return nil }
        return try StateProcessRequest(frame)
    }

    private func handleRequest(_ request: StateProcessRequest) {
        switch request {
        case .begin: break
        case .listen: if let socket = reporter.channel.takeDescriptor() { loop.listen(socket) }
        case .adopt(let address):
            if let socket = reporter.channel.takeDescriptor() { loop.addConnection(socket, from: address) }
        case .replicaUp(let peer): replica.handleReplicaConnected(peer, at: Now.current(), effects: &effects)
        case .replicaDown(let peer):
            replica.handleReplicaDisconnected(peer, at: Now.current(), effects: &effects)
        case .received(let message, let peer):
            runWithPeerKeepalives { replica.receive(message, from: peer, at: $0, effects: &effects) }
        case .hear(let channel, let text):
            replica.deliverPublishedMessage(ByteString(text), on: ByteString(channel))
        case .watch(let isWatched): self.isWatched = isWatched
        case .role: reporter.enqueueReport(.role(replica.role))
        case .leave: replica.beginShutdown(at: Now.current(), effects: &effects)
        case .close: if isReady { replica.close(at: Now.current(), effects: &effects) } else { end() }
        }
    }

    private func reportFailureAndExit(_ why: String) {
        reporter.send(.failed(why))
        end()
    }

    private func performEffects() {
        // A single pass is enough. Performing an effect adds nothing to `effects`, because the result arrives later through the
        // event loop.
        let batch = effects
        effects.removeAll(keepingCapacity: true)
        for effect in batch {
            switch effect {
            case .perform(let job): perform(job)
            case .send(let message, let peer): reporter.enqueueReport(.send(message, to: peer))
            case .published(let text, let channel):
                if isWatched { reporter.enqueueReport(.published(channel: channel.bytes, text: text.bytes)) }
            case .ready:
                isReady = true
                reporter.enqueueReport(.opened)
                loop.resumeReading()
                reporter.enqueueReport(.log(.info, "state ready: \(replica.summary)"))
            case .leads(let leads): reporter.enqueueReport(.leads(leads))
            case .failed(let why): reportFailureAndExit(why)
            case .log(let level, let text): reporter.enqueueReport(.log(level, "state: \(text)"))
            case .told(let text): reporter.enqueueReport(.told(text))
            case .troubled(let trouble): reporter.enqueueReport(.troubled(trouble))
            // Exit after this iteration's replies have been written.
            case .closed: loop.post(end)
            }
        }
    }
}

extension StateStoreProcessSettings {
    /// Creates the replica and its driver. Must be called on the state thread.
    func makeReplicaAndDriver(dependencies around: ReplicaDriverDependencies) -> any AnyReplicaIODriver {
        var random = SystemRandomNumberGenerator()
        let now = Now.current()
        if isStrong {
            return ReplicaIODriver(
                self, StrongReplica(strongSettings(seed: random.next(), at: now), at: now), in: around)
        }
        var replica = StateReplica(eventualSettings(seed: random.next()), at: now)
        if workload == WorkloadName.domainStore.description {
            // In the store that all hosts share, retain no change log for disconnected replicas. The log may contain the
            // plaintext of deployments that have since been encrypted, and a new replica would receive that plaintext.
            replica.store.absentLogBytesMaximum = 0
            replica.enablePublishedMessageRouting()
        }
        return ReplicaIODriver(self, replica, in: around)
    }

    private func strongSettings(seed: UInt64, at now: Now) -> StrongReplica.Settings {
        var server = StateConfiguration()
        server.system = .machine
        server.memoryMaximum = Int(clamping: configuration.memory)
        server.largeElements = Limits.largeElements
        var settings = StrongReplica.Settings(
            name: replica, files: group, founds: founds, server: server,
            voters: Int(configuration.replicas), seed: seed)
        settings.isGuest = isGuest
        settings.core.isWitness = isWitness
        settings.core.leastIncarnation = UInt64(clamping: now.wall.milliseconds)
        settings.otherFiles = otherGroup
        settings.workload = workload
        settings.directory = path
        return settings
    }

    private func eventualSettings(seed: UInt64) -> StateReplica.Settings {
        var server = StateConfiguration()
        server.system = .machine
        server.consistency = .eventual
        server.conditional =
            switch configuration.conditional {
            case .allow: .allow
            case .warn: .warn
            case .deny: .deny
            }
        server.memoryMaximum = Int(clamping: configuration.memory)
        server.largeElements = Limits.largeElements
        let fsync: StateLogConfiguration.FsyncPolicy =
            switch configuration.fsync {
            case .always: .always
            case .interval: .interval(.milliseconds(100))
            case .none: .none
            }
        var settings = StateReplica.Settings(
            name: replica, group: group, fsync: fsync, server: server, seed: seed)
        settings.otherFiles = otherGroup
        settings.takesEpochsFromClock = true
        return settings
    }
}
