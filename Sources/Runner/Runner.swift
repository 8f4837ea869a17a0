// mesh-runner: keeps the workloads of its user running.
//
// Theory of operation
//
//   One thread, one epoll: the socket at which `mesh` asks, its clients, signals, and a descriptor of each launch's
//   process, which is readable once that has ended. Orders go to a placer (Placing), which assigns instances to this host.
//   The InstanceSupervisor says when each of those is started, checked and ended.
//
//   Launches are sessions of their own and live on without the runner. The next one finds them by their records, and
//   watches them as its own, but for their exit codes, which only a parent hears.

import CLinuxShims
import Glibc
import Identity
import Placement
import Primitives
import SystemIO
import Workloads

final class Runner {
    struct CheckName: Hashable {
        let slot: Slot
        let question: InstanceSupervisor.Question
    }

    enum Source {
        case listener
        case signals
        /// The files of `CalmWatch`.
        case files
        case client(ClientConnection)
        case launch(Slot, process: pid_t, pidfd: Int32)
        /// The FIFO on which a launch says that its program has exited.
        case exitNotice(process: pid_t)
        /// A launch that no longer belongs to an instance, and is delivering its program's last bytes.
        case drainingLaunch(process: pid_t, pidfd: Int32)
        /// A check's end or output.
        case check(CheckName)
        /// A single program of a workload that is being ended.
        case ending(ProgramStop)
        /// A sidecar's answer to a new config.
        case reload(Slot)
        /// The end of `mesh image pull`.
        case fetch(WorkloadName, pidfd: Int32)
        /// The end of an examination of volumes.
        case examination(WorkloadName, pidfd: Int32)
        /// The end of `mesh image update`.
        case update(Placing, pidfd: Int32)
        /// The end of the delivery of an alert.
        case delivery(pidfd: Int32)
    }

    let files: ManagedFiles
    let launch: Launch
    let log: (String) -> Void
    let listener: Int32
    var listenerToken: UInt64 = 0
    var recovery = RuntimeRecovery()
    private let signals: Int32
    private let epoll = mesh_epoll_create()
    var supervisor = InstanceSupervisor()
    var timetable = Timetable()
    private var clock = ClockWatch()
    var storeClock: StoreClock
    var scaling = Scaling()
    var gateway = GatewayWatch()
    var history: HistoryState
    var alerting: Alerting
    var troubles: HostTroubles
    /// The placer for the orders of this host alone.
    let own: Placing
    /// The placer for the domain's orders; nil where this host takes no part in one.
    var placing: Placing?
    var nodeNotice = NodeNotice()
    /// The connection of the relay to the hosts' shared state.
    var relay: UInt64?
    var isRelayBehind = false
    var calm = CalmWatch()
    var sources: [UInt64: Source] = [:]
    private var lastToken: UInt64 = 0
    /// Open connections, those of watchers included.
    var clients = 0
    var watchers = Watchers<WatchedState>()
    var instances: InstanceSearch
    var volumeUses: VolumeUses
    var hostAgent = HostAgentProcess()
    var dismissal: DismissalWatch
    /// The last deadline that each launch with a lease was told.
    var leaseDeadlines: [Slot: MonotonicTime] = [:]
    /// See `giveUpStrandedChanges`.
    var strandedChanges: Set<Slot> = []
    /// The volumes that were written from orders, as `NAMESPACE/NAME`.
    var carriedVolumes: Set<String> = []
    var exitNotices: [pid_t: (fifo: Int32, token: UInt64)] = [:]
    var draining: [pid_t: DrainingLaunch] = [:]
    var reloads: [Slot: Reload] = [:]
    var fetches: [WorkloadName: ImageFetch] = [:]
    /// An instance of each removed workload that has yet to end.
    var removed: [WorkloadName: InstanceSupervisor.Kept] = [:]
    var admissions: [WorkloadName: VolumeAdmission] = [:]
    private var checks: [CheckName: (check: RunningCheck, tokens: [UInt64])] = [:]
    private var isEnding = false
    /// The host shuts down: until then it waits for other hosts to take its work over.
    var handsOverUntil: MonotonicTime?
    /// Nil until the hand-over is finished.
    var closing: ShutdownStep?
    var announcement: ShutdownAnnouncement?
    /// When an idle runner exits; nil while it manages a workload or serves a client.
    private var idleUntil: MonotonicTime?
    /// When the memory for work that is done is given back; nil once it was.
    private var leanAt: MonotonicTime?

    /// - Parameters:
    ///   - listener: where `mesh` asks.
    ///   - signals: a descriptor of those that end the runner.
    init(
        files: ManagedFiles, launch: Launch, listener: Int32, signals: Int32, log: @escaping (String) -> Void
    ) {
        self.files = files
        self.launch = launch
        self.log = log
        self.listener = listener
        self.signals = signals
        own = Placing(own: files.paths, log: log)
        instances = InstanceSearch(paths: files.paths)
        volumeUses = VolumeUses(paths: files.paths)
        dismissal = DismissalWatch(files.paths)
        storeClock = StoreClock(files.paths)
        history = HistoryState(files.paths)
        alerting = Alerting(files.paths)
        troubles = HostTroubles(
            files.paths, known: alerting.status.troubles.filter { [own] in $0.host == own.host })
        listenerToken = watch(listener, as: .listener)
        watch(signals, as: .signals)
    }

    @discardableResult
    func watch(_ descriptor: Int32, as source: Source) -> UInt64 {
        lastToken += 1
        sources[lastToken] = source
        if mesh_epoll_add(epoll, descriptor, lastToken) < 0 {
            log("can't watch a descriptor: errno \(errno)")
        }
        return lastToken
    }

    /// For a descriptor that another process may have open too, and that closing wouldn't remove from the epoll.
    func unwatch(_ descriptor: Int32, _ token: UInt64) {
        _ = mesh_epoll_remove(epoll, descriptor)
        sources[token] = nil
    }

    // MARK: The loop

    /// Runs until no workload is managed any more, or the runner is told to end. Running programs go on.
    func run() {
        recall()
        carriedVolumes = findCarriedVolumes()
        var tokens = [UInt64](repeating: 0, count: 64)
        var due: MonotonicTime?
        while true {
            if !onlyBeats(before: due, at: MonotonicTime.current()) {
                guard work() else { return }
                due = nextTurn(at: MonotonicTime.current())
            }
            let count = mesh_epoll_wait(epoll, &tokens, 64, timeout(until: due))
            for token in tokens.prefix(Int(max(0, count))) { take(token) }
        }
    }

    /// A turn of all that the runner does.
    ///
    /// - Returns: false if it is to end.
    private func work() -> Bool {
        guard recoverRuntime(at: MonotonicTime.current()) else { return false }
        if calm.hasEvent, !calm.isCalm { leanAt = MonotonicTime.current() + .seconds(5) }
        if closing == nil {
            clock.look(at: Now.current(), for: &supervisor)
            startScheduled()
            scale(at: MonotonicTime.current())
        }
        settle()
        advanceShutdown(at: MonotonicTime.current())
        killLateEndings(at: MonotonicTime.current())
        tendDraining(at: MonotonicTime.current())
        tendHistory(at: MonotonicTime.current())
        if dismissal.current == nil {
            hostAgent.reconcile(own, placing, launch, at: MonotonicTime.current())
        }
        notifyWatchers()
        reviewCalm(at: MonotonicTime.current())
        let isWaiting: Bool = !draining.isEmpty || supervisor.kept.values.contains(where: \.phase.isEnding)
        if isEnding || closing == .done && !isWaiting { return false }
        return !isIdle(at: MonotonicTime.current())
    }

    private func isIdle(at now: MonotonicTime) -> Bool {
        guard supervisor.kept.isEmpty, own.placer.hostStatus.assignments.isEmpty, clients == 0,
            !alerting.isOn, !isExamining, draining.isEmpty
        else {
            idleUntil = nil
            return false
        }
        let until = idleUntil ?? now + Limits.runnerIdleTimeout
        idleUntil = until
        return until <= now
    }

    /// The earliest of the timers, but for the domain's, which heartbeats put off.
    private func nextTurn(at now: MonotonicTime) -> MonotonicTime? {
        let times = [
            supervisor.next, nextEnding, own.next, nextScheduled(at: now), scaling.next, idleUntil,
            nextHistory(at: now), hostAgent.next(at: now), placing?.leases.next, gateway.nextCheckAt,
            draining.values.compactMap(\.next).min(), recovery.next,
            admissions.values.compactMap(\.retryAt).min(), clock.next(for: supervisor, at: now),
            handsOverUntil.map { _ in now + .milliseconds(250) },
        ]
        return times.compactMap { $0 }.min()
    }

    /// The time to wait for, in milliseconds. Memory is given back before a long wait.
    private func timeout(until due: MonotonicTime?) -> Int32 {
        let now = MonotonicTime.current()
        let isOver: Bool = leanAt.map { $0 <= now } ?? false
        if isOver { leanAt = nil }
        let retryAt: MonotonicTime? = isRelayBehind && relay != nil ? now + .milliseconds(100) : nil
        let next = [due, placing?.next, placing?.beatsAt, leanAt, retryAt].compactMap { $0 }.min()
        let left: MonotonicTime.Duration? = next.map { $0 - now }
        // A timer's work maps megabytes of code again, which a long wait doesn't need.
        if isOver || leanAt == nil && left.map({ $0 > .seconds(5) }) != false { mesh_release_start_memory() }
        return left.map { $0.nanoseconds == 0 ? 0 : Int32(clamping: $0.milliseconds + 1) } ?? -1
    }

    private func take(_ token: UInt64) {
        if case .files? = sources[token] { return calm.takeSignal() }
        if token != relay { calm.hasEvent = true }
        switch sources[token] {
        case .listener?: accept()
        case .signals?:
            var signal = mesh_signal()
            var isAskedToEnd: Bool = false
            while mesh_read_signal(signals, &signal) == 0 {
                if signal.number == recovery.notice.signal {
                    recovery.checkAt = MonotonicTime.current() + RuntimeRecovery.delay
                } else {
                    isAskedToEnd = true
                }
            }
            guard isAskedToEnd else { return }
            // If only the runner ends, the next one takes over. When the host shuts down, there is no next one.
            if handsOverUntil == nil, HostShutdown.isNear {
                beginHandOver(at: MonotonicTime.current())
            } else {
                isEnding = true
            }
        case .client(let client)?: serve(client, token)
        case .launch(let name, let process, let pidfd)?:
            sources[token] = nil
            close(pidfd)
            closeExitNotice(of: process)
            ended(name, process)
            if draining.removeValue(forKey: process) != nil { ChildProcess.wait(for: process, unknown: -1) }
            removeUncarriedVolumes()
        case .exitNotice(let process)?:
            takeExitNotice(of: process)
            removeUncarriedVolumes()
        case .drainingLaunch(let process, let pidfd)?:
            sources[token] = nil
            close(pidfd)
            draining[process] = nil
            ChildProcess.wait(for: process, unknown: -1)
        case .check(let name)?: takeCheck(name)
        case .ending(let ending)?: if ending.isOver() { forget(ending, token) }
        case .reload(let slot)?: takeReload(slot)
        case .fetch(let name, let pidfd)?:
            sources[token] = nil
            close(pidfd)
            fetchEnded(name)
        case .examination(let name, let pidfd)?:
            sources[token] = nil
            close(pidfd)
            examinationEnded(name)
        case .update(let placing, let pidfd)?:
            sources[token] = nil
            close(pidfd)
            updateEnded(placing)
        case .delivery(let pidfd)?:
            sources[token] = nil
            close(pidfd)
        case .files?, nil: return
        }
    }

    // MARK: Launches

    private func recall() {
        var restored: Set<WorkloadName> = []
        for known in files.load(printError: log) {
            let name = known.spec.workload
            let isWithoutOrder =
                known.placement.map { $0.scope == .host && own.order(of: name) == nil } ?? true
            if isWithoutOrder, restored.insert(name).inserted {
                own.restore(known.spec, isStopped: !known.isWanted, at: MonotonicTime.current())
            }
            if let placement = known.placement, placement.scope == .domain || !restored.contains(name) {
                recall(known, by: placement)
                continue
            }
            let placement = InstanceSupervisor.Placement(
                .host, epoch: 1, version: known.spec.version(turn: 0))
            try? files.at(known.number).save(known.spec, isWanted: known.isWanted, by: placement)
            recall(known, by: placement)
        }
        guard own.works[WorkloadName.domainStore]?.isWanted == true else { return }
        strandedChanges = findStrandedChanges()
        do throws(RunnerFailure) { placing = try Placing(domain: files.paths, log: log) } catch {
            log("\(error)")
        }
    }

    private func recall(_ known: ManagedFiles.Known, by placement: InstanceSupervisor.Placement) {
        let name = Slot(known.spec.workload, known.number)
        let files = files.at(known.number)
        let record = LaunchRecord.running(by: files.launch(name.workload))
        let pidfd = record.map { mesh_pidfd_open($0.process) } ?? -1
        let process = pidfd >= 0 ? record?.process : nil
        if let process { watchLaunch(name, process: process, pidfd: pidfd) }
        if process != nil { volumeUses.note(known.spec.volumes, at: WallTime.current()) }
        if process == nil { recordLoss(of: name) }
        let end = process == nil ? files.end(of: name.workload) : nil
        // By now another host may run the instances that the domain had placed here.
        let isTheirs =
            placement.scope == .domain && known.isWanted && end == nil && !known.spec.schedule.isSet
        guard process != nil || !isTheirs && UInt64(known.number) < Limits.instancesMaximum else {
            return files.remove(name.workload)
        }
        carryOut(
            supervisor.recall(
                known.spec, as: known.number, by: placement, isWanted: known.isWanted, process: process,
                since: process == nil ? nil : record?.start, end: end, at: MonotonicTime.current()))
        schedule(known.spec, since: files.time(of: name.workload))
    }

    func carryOut(_ orders: [InstanceSupervisor.Order]) {
        for order in orders {
            switch order {
            case .start(let name): start(name)
            // A draining launch has no program to stop, and `tendDraining` applies the stop timeout.
            case .signal(_, let process, _) where draining[process] != nil: continue
            case .signal(let name, let process, false): leave(name, process)
            case .signal(_, let process, true): kill(process, SIGKILL)
            case .remove(let name):
                files.at(name.number).remove(name.workload)
                launch.at(name.number).forgetChanges(of: name.workload)
                if name == Slot(WorkloadName.domainStore) { leaveDomain() }
                if supervisor.instances(of: name.workload).isEmpty {
                    noteRemoval(of: name.workload)
                    timetable.take(Schedule(), of: name.workload, at: WallTime.current(), TimeZones.offset)
                }
            case .check(let name, let process, let question):
                beginCheck(CheckName(slot: name, question: question), process)
            case .abandonCheck(let name, let question): endCheck(CheckName(slot: name, question: question))
            case .tell(_, let process, let isReady): instances.tell(process, isReady: isReady)
            case .end(let name, let process, let program): end(program, of: name, process)
            }
        }
    }

    private func start(_ name: Slot) {
        guard let entry = supervisor.kept[name] else { return }
        var spec = entry.spec
        do throws(RunnerFailure) {
            if IdentityPattern.meshOwn.matches(name.workload) {
                // The programs of mesh's own workloads are in this executable's directory.
                let own = try RunnerProgram.ownPath()
                spec.inheritedEnvironment.append("PATH=\(own[..<(own.lastIndex(of: "/") ?? own.endIndex)])")
            }
            if name.workload == WorkloadName.domainStore { try prepareStoreStart() }
            if entry.isExtra { try files.at(name.number).save(spec, isWanted: true, by: entry.placement) }
            spec.environment +=
                try beginLease(of: name) + launchVariables(of: entry) + makeExitNotice(for: name)
            noteBegin(of: entry)
            files.at(name.number).note(nil, of: name.workload)
            let others = supervisor.instances(of: name.workload).filter { $0.slot != name }
            let process = try launch.at(name.number).start(
                spec, isPlaced: entry.placement.scope == .domain,
                hasOthers: others.contains { $0.phase.process != nil })
            let pidfd = mesh_pidfd_open(process)
            guard pidfd >= 0 else {
                let failure = RunnerFailure("can't watch its process", code: errno)
                ChildProcess.killAndReap(process)
                throw failure
            }
            recordStart(of: entry)
            supervisor.started(name, process: process, at: MonotonicTime.current())
            volumeUses.note(spec.volumes, at: WallTime.current())
            watchLaunch(name, process: process, pidfd: pidfd)
        } catch {
            log("\(name): \(error)")
            recordEnd(.notStarted(error.description), of: name)
            noteEnd(.notStarted(error.description), of: name)
            carryOut(supervisor.ended(name, .notStarted(error.description), at: MonotonicTime.current()))
        }
    }

    func ended(_ name: Slot, _ process: pid_t) {
        for check in checks.keys where check.slot == name { endCheck(check) }
        endLease(of: name, at: MonotonicTime.current())
        forgetEndings(of: process)
        endReload(name)
        instances.forget(process)
        volumeUses.note(supervisor.kept[name]?.spec.volumes ?? [], at: WallTime.current())
        supervisor.begun[process] = nil
        noteVolumes(of: supervisor.kept[name], .use)
        // A launch that a former runner has started is no child of this one.
        let status: Int32 = draining[process]?.waitStatus ?? ChildProcess.wait(for: process, unknown: -1)
        let isChild: Bool = status >= 0
        let said = Output.lastOutput(of: name.workload, files.at(name.number))
        let isLate: Bool = supervisor.kept[name]?.run.isLate == true
        let end: ProcessEnd =
            isLate ? .expired : isChild ? ProcessEnd(waitStatus: status, said: said) : .unseen
        if case .running? = supervisor.kept[name]?.phase { log("\(name) ended: \(end.text)") }
        recordEnd(end, of: name, said: said)
        noteEnd(end, of: name)
        carryOut(supervisor.ended(name, end, at: MonotonicTime.current()))
        // Record the final end, so that the next runner doesn't restart the instance either.
        if isChild, let kept = supervisor.kept[name], kept.isWanted, kept.phase == .idle(due: nil) {
            files.at(name.number).note(isLate ? SIGKILL : status, of: name.workload)
        }
    }

    /// An instance has got another number.
    func follow(_ slot: Slot, to other: Slot) {
        for (token, source) in sources {
            switch source {
            case .launch(slot, let process, let pidfd):
                sources[token] = .launch(other, process: process, pidfd: pidfd)
            case .check(let name) where name.slot == slot:
                let moved = CheckName(slot: other, question: name.question)
                sources[token] = .check(moved)
                if let check = checks.removeValue(forKey: name) { checks[moved] = check }
            default: continue
            }
        }
    }

    // MARK: Health

    private func beginCheck(_ name: CheckName, _ process: pid_t) {
        guard let wanted = supervisor.kept[name.slot]?.watches[name.question]?.check else { return }
        endCheck(name)
        do throws(RunnerFailure) {
            // Until the program has run, a check would judge the files that its previous run has left.
            guard name.question != .health || supervisor.lasting.contains(process),
                let path = instances.orders(of: process)
            else { throw RunnerFailure("it hasn't begun yet", fix: "") }
            guard !FileBytes.isLocked(files.paths.pauseMark(of: process)) else {
                throw RunnerFailure("it is paused for a snapshot", fix: "")
            }
            let check = try RunningCheck(wanted, of: name.slot, process, at: path)
            let tokens = [check.connection, check.output].map { watch($0, as: .check(name)) }
            checks[name] = (check, tokens)
        } catch {
            carryOut(
                supervisor.checked(
                    name.slot, process: process, of: name.question, .notAsked(error.description),
                    at: MonotonicTime.current()))
        }
    }

    private func takeCheck(_ name: CheckName) {
        guard let (known, tokens) = checks[name] else { return }
        var check = known
        if !check.listen(), mesh_epoll_remove(epoll, check.output) == 0 { sources[tokens[1]] = nil }
        let answer = check.answer()
        checks[name] = (check, tokens)
        guard let answer else { return }
        endCheck(name)
        let was = supervisor.kept[name.slot]?.watches[name.question]?.health
        let orders = supervisor.checked(
            name.slot, process: check.process, of: name.question, answer, at: MonotonicTime.current())
        if let health = supervisor.kept[name.slot]?.watches[name.question]?.health, health.state != was?.state
        {
            let word = !name.question.isReadiness ? "" : health.state == .healthy ? "found: " : "not found: "
            let program = name.question.program
            log(
                "\(name.slot)\(program.isEmpty ? "" : " (\(program))") is \(word)\(health.state)"
                    + (health.reason.isEmpty ? "" : ": \(health.reason)"))
        }
        carryOut(orders)
    }

    private func endCheck(_ name: CheckName) {
        guard let (check, tokens) = checks.removeValue(forKey: name) else { return }
        for token in tokens { sources[token] = nil }
        check.end()
    }
}
