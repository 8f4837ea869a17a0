// The launcher, once it has something to watch over.
//
// Theory of operation
//
//   starting ── sidecar ready, networks made, workload prepared ──► running ── workload ended ──► Ending
//
//   One loop waits for signals (all of them are blocked, and read from a descriptor), the builder's, the
//   init's and the sidecar's messages, and the workload's notifications. In `starting` any failure, and
//   any signal that would end a program, ends the launch. In `running` only the workload's end does.
//
//   A launch without a program has a sidecar alone, and ends by a signal.

import CLinuxShims
import Glibc
import Identity
import Primitives
import SystemIO
import Workloads

final class Supervisor {
    /// How long a first sidecar may take until it is ready, in nanoseconds.
    static let startTimeout: UInt64 = 30_000_000_000

    let plan: LaunchPlan
    let signals: InheritedSignals
    private(set) var directory: InstanceDirectory
    private var recovery = DirectoryRecovery()
    let signalDescriptor: Int32
    let launcher = getpid()
    var builder: pid_t
    var initial: pid_t = 0
    var sidecar: SidecarSupervision
    /// The launcher's ends; -1 when closed.
    private var builderChannel: Int32
    private var initChannel: Int32
    private(set) var start: Int32
    private var notify: NotifyRelay?
    private(set) var docker: DockerSocket?
    var refusals: RefusalNotices
    private var log: OutputLog?
    /// Set for a workload with several programs, once it runs.
    private var group: ProgramGroup?

    private var ports: GatewayPorts
    /// When the program gets its stop signal though the sidecar hasn't said `left`, in nanoseconds.
    private var leaveBy: UInt64?

    private var hasNetwork = false
    /// The workload's process id on the host, once it waits to begin.
    private var workload: pid_t = 0
    private var isRunning = false
    private var failure: LaunchFailure?
    private var waitStatus: Int32?
    private(set) var outcome: Outcome?
    /// Children that ended before anybody said what they were.
    private var unknownChildren: [pid_t: Int32] = [:]
    /// How often the sidecar has missed the node since it began.
    private var nodeRequests = 0
    /// Nil once the launch waits for its volumes without a limit.
    private var readyBy: UInt64?
    private var lateStart = LateStart()
    /// When the work deferred past the program's start is due, in nanoseconds; nil once it is done.
    private var tidyAt: UInt64?
    /// For a workload that `mesh apply` keeps, once it runs.
    private var runner: RunnerWatch?
    var lease = LeaseWatch()
    private var calls = WaitingCalls()
    /// The program has the processors first.
    private static let tidyPause: UInt64 = 1_000_000_000

    init(
        _ launched: Launched, plan: LaunchPlan, signals: InheritedSignals, directory: InstanceDirectory,
        sidecar: SidecarSupervision, log: OutputLog?
    ) {
        self.plan = plan
        self.log = log
        self.signals = signals
        self.directory = directory
        signalDescriptor = launched.signals
        builder = launched.builder
        builderChannel = launched.builderChannel
        initChannel = launched.initChannel
        start = launched.start
        notify = launched.notify
        docker = launched.docker
        self.sidecar = sidecar
        ports = GatewayPorts(plan)
        refusals = RefusalNotices(plan)
        readyBy = MonotonicTime.current().nanoseconds &+ Supervisor.startTimeout
        for descriptor in [builderChannel, initChannel] { Descriptors.makeNonBlocking(descriptor) }
    }

    func run() -> Outcome {
        var polled = [Poll.Source](repeating: .input(-1), count: 11)
        while true {
            if let outcome, !isRunning || calls.mayEnd(sidecar, at: MonotonicTime.current().nanoseconds) {
                return outcome
            }
            polled[0].descriptor = signalDescriptor
            polled[1].descriptor = builderChannel
            polled[2].descriptor = initChannel
            polled[3].descriptor = sidecar.control
            polled[4].descriptor = notify?.socket ?? -1
            polled[5].descriptor = log?.readers[0] ?? -1
            polled[6].descriptor = log?.readers[1] ?? -1
            // A client that connects earlier waits until there is a program.
            polled[7].descriptor = isRunning ? directory.orders.listener : -1
            polled[8].descriptor = runner?.process ?? -1
            polled[9].descriptor = isRunning ? ports.channel : -1
            polled[10].descriptor = docker?.watched ?? -1
            if let group {
                polled.replaceSubrange(
                    11..., with: group.descriptors.map(Poll.Source.input))
            }
            IdlePoll.wait(for: &polled, milliseconds: timeout())
            // Messages first: a process that has ended said why before.
            if polled[1].isReady { takeBuilderReports() }
            if polled[2].isReady { takeInitReports() }
            if polled[3].isReady { takeSidecarMessages() }
            if polled[4].isReady { notify?.relay() }
            if polled[5].isReady { log?.take(0) }
            if polled[6].isReady { log?.take(1) }
            if polled[7].isReady { admitOrders() }
            if polled[8].isReady { runner?.runnerEnded(at: MonotonicTime.current().nanoseconds) }
            if polled[9].isReady, !ports.takeForwarded(for: sidecar) { endGateway() }
            if polled[10].isReady { docker?.startServer() }
            for entry in polled[11...] where entry.isReady { group?.take(entry.descriptor) }
            if polled[0].isReady { takeSignals() }
            actOnTime()
        }
    }

    // MARK: Time

    private func timeout() -> Int32 {
        let dues =
            isRunning
            ? [
                sidecar.next, group?.next, tidyAt, runner?.next, lease?.next, leaveBy, calls.next,
                recovery.next,
            ] : [readyBy]
        guard let due = dues.compactMap({ $0 }).min() else { return -1 }
        let now = MonotonicTime.current().nanoseconds
        return due <= now ? 0 : Int32(min((due - now) / 1_000_000 + 1, 60_000))
    }

    private func actOnTime() {
        let now = MonotonicTime.current().nanoseconds
        if !isRunning {
            if let readyBy, now >= readyBy, outcome == nil { handleLateStart() }
            return
        }
        lease?.act(at: now)
        // Failures meanwhile belong in the sidecar's own log; the next try comes by itself.
        try? sidecar.act(at: now, launcher: launcher)
        if let due = tidyAt, now >= due { tidy() }
        if let due = leaveBy, now >= due { left() }
        if let due = recovery.next, now >= due { recover() }
        runner?.act(at: now)
        group?.act()
        if let status = group?.outcome, outcome == nil {
            outcome = .workload(waitStatus: status, failure: nil)
        }
    }

    private func handleLateStart() {
        let step: LateStart.Step = !sidecar.isReady ? .sidecar : hasNetwork ? .files : .network
        switch lateStart.review(step, of: sidecar.isReady ? [builder, initial] : [sidecar.processID], plan) {
        case .waitAgain: readyBy = MonotonicTime.current().nanoseconds &+ Supervisor.startTimeout
        case .waitWithoutLimit: readyBy = nil
        case .fail(let what, let seen): fail(what, fix: seen + (sidecar.isReady ? "" : directory.logTail()))
        }
    }

    /// Makes the instance's files again if they were removed.
    private func recover() {
        guard let renewed = recovery.check(directory, plan) else { return }
        directory = renewed
        if let former = notify, let new = plan.notify.flatMap({ try? NotifyRelay($0) }) {
            former.relay()
            close(former.socket)
            notify = new
        }
        ports.rewriteFile()
        sidecar.directoryWasRenewed()
        order(.followHost)
    }

    // MARK: Messages

    private func takeBuilderReports() {
        while builderChannel >= 0 {
            switch Packet.receive(from: builderChannel) {
            case .nothing: return
            case .end:
                close(builderChannel)
                builderChannel = -1
            case .packet(let packet): take(BuilderReport(packet.bytes), packet.descriptors)
            }
        }
    }

    private func take(_ report: BuilderReport?, _ descriptors: [Int32]) {
        switch report {
        case .network(let network):
            guard !descriptors.isEmpty else { return }
            hasNetwork = true
            sidecar.networkIsMade(network, descriptors: descriptors)
        case .dials:
            if let socket = descriptors.first { sidecar.dialsCanBeHeld(by: socket) }
        case .packets:
            if let socket = descriptors.first { sidecar.packetsCanBeHeld(by: socket) }
        case .initial(let process):
            initial = process
            if let status = unknownChildren.removeValue(forKey: process) { initialEnded(status) }
        case .failed(let why): fail(why, fix: "")
        case nil: return
        }
        beginIfPossible()
    }

    private func takeInitReports() {
        while initChannel >= 0 {
            switch Packet.receive(from: initChannel) {
            case .nothing: return
            case .end:
                // Init is ending. Until it is gone, with everything in its namespace, there is nothing to hear.
                close(initChannel)
                initChannel = -1
            case .packet(let packet): take(InitReport(packet.bytes), from: packet.sender)
            }
        }
    }

    private func take(_ report: InitReport?, from sender: pid_t) {
        switch report {
        case .prepared:
            workload = sender
            beginIfPossible()
        case .failed(let why): fail(why, fix: "")
        case .notExecuted(let code): failure = LaunchFailure(executing: plan.command[0], code: code)
        case .stopped(let signal):
            JobControl.stop(with: signal, until: initChannel)
        case .ended(let status): waitStatus = status
        case .continued, nil: return
        }
    }

    private func takeSidecarMessages() {
        while sidecar.control >= 0 {
            switch Packet.receive(from: sidecar.control) {
            case .nothing: return
            case .end: sidecar.hungUp()
            case .packet(let packet):
                take(try? SidecarMessage(canonical: packet.bytes), packet.descriptors)
                for descriptor in packet.descriptors { close(descriptor) }
            }
        }
    }

    private func take(_ message: SidecarMessage?, _ descriptors: [Int32]) {
        switch message {
        case .ready:
            sidecar.becameReady(at: MonotonicTime.current().nanoseconds)
            beginIfPossible()
        case .failed(let why):
            if !isRunning { fail(why, fix: "") }
        case .needsNode: startNode()
        case .startStack: sidecar.start(.stack, descriptors, launcher: launcher)
        case .endStack: sidecar.children.end(.stack)
        case .startScripts: sidecar.start(.scripts, descriptors, launcher: launcher)
        case .endScripts: sidecar.children.end(.scripts)
        case .startState: sidecar.start(.state, descriptors, launcher: launcher)
        case .endState: sidecar.children.end(.state)
        case .refused(let what): refusals.tell(what)
        case .speaks(let version): sidecar.speaks(version)
        case .keep(let name): sidecar.keep(name, descriptors)
        case .release(let name): sidecar.release(name)
        case .goOn(let dial): sidecar.goOn(dial)
        case .verdict(let packet, let passes): sidecar.judge(packet, passes: passes)
        case .left: left()
        case .openPort(let line):
            if plan.configuration.isGateway || plan.configuration.workload == .sites {
                ports.open(line, for: sidecar)
            }
        // A predecessor takes no new config, and mustn't serve clients that this one shuts out.
        case .keepPorts(let lines): if ports.keep(lines) { sidecar.endPredecessors() }
        case .handsOver: if isRunning { sidecar.handsOver(at: MonotonicTime.current().nanoseconds) }
        case .clientRefused: ports.tellForward()
        case .draining, .undelivered, .unknown, nil: return
        }
    }

    /// Once no process of the workload runs.
    ///
    /// - Returns: the limit that it ended by, if any.
    func finishLog(_ outcome: Outcome) -> String? {
        group?.finish()
        let exceeded = plan.limited?.newKillReason()
        log?.finish(outcome, exceeded)
        return exceeded
    }

    /// Closes the launcher's copies of the host's ports, and the socket for further programs.
    func closeListeners() {
        recovery.stop()
        close(directory.orders.listener)
        guard !plan.configuration.isGateway else { return }
        for socket in plan.published { close(socket) }
        _ = ports.keep([])
    }

    /// Starts the node as at the launch. If the node is root's, only root can start the next.
    private func startNode() {
        // A node ends when its directory is removed, and the instance's may have gone with it.
        if isRunning { recovery.schedule() }
        var status = stat()
        guard lstat(plan.paths.nodeDirectory, &status) != 0 || status.st_mode & S_IFMT == S_IFDIR else {
            return
        }
        nodeRequests += 1
        do throws(LaunchFailure) {
            // A node that can't start says why, and would fail again.
            if !isRunning, nodeRequests > Limits.nodeStartsMaximum, let why = NodeStart.lastError(plan.paths)
            {
                throw LaunchFailure(why, fix: "")
            }
            try NodeStart.ensure(plan.paths, programs: try Programs.beside())
        } catch {
            // Under a program that runs the sidecar goes on asking; its log and `mesh check` say so.
            if !isRunning { fail(error.description, fix: "") }
        }
    }

    private func beginIfPossible() {
        guard !isRunning, outcome == nil, sidecar.isReady,
            hasNetwork && workload != 0 || plan.configuration.isGateway
        else { return }
        guard lease?.act(at: MonotonicTime.current().nanoseconds) != false else {
            return fail("this host doesn't hold the service's lease", fix: "see mesh ps")
        }
        isRunning = true
        if plan.configuration.isGateway {
            ports.tellForward()
        } else {
            _ = write(start, [1], 1)
            close(start)
            start = -1
            if !plan.configuration.programs.isEmpty { group = ProgramGroup(plan, channel: initChannel) }
            sidecar.workloadRuns(workload)
        }
        tidyAt = MonotonicTime.current().nanoseconds &+ Supervisor.tidyPause
        runner = RunnerWatch(plan.paths, at: MonotonicTime.current().nanoseconds)
    }

    /// Removes what killed launches left, and gives back what only the start needed.
    func tidy(isLast: Bool = false) {
        guard tidyAt != nil else { return }
        tidyAt = nil
        InstanceDirectory.sweep(plan.paths)
        RunViewStore.sweep()
        guard !isLast else { return }
        recover()
        mesh_release_start_memory()
    }

    // MARK: Signals and children

    private func takeSignals() {
        var signal = mesh_signal()
        while mesh_read_signal(signalDescriptor, &signal) == 0 {
            // The log has reached this process's file size limit; the signal isn't the program's.
            if signal.number == SIGXFSZ, signal.process == launcher { continue }
            if recovery.take(signal) { continue }
            switch SignalRoute(signal: signal.number, code: signal.code) {
            case .reap: reap()
            case _ where !isRunning || plan.configuration.isGateway: takeEarly(signal.number)
            case _
            where signal.number == SIGTERM && signal.code == -1
                && signal.value == LaunchProtocolLevel.leaveValue:
                leave()
            case let route where group != nil: passToPrograms(signal, route)
            case .ignore: continue
            case .forward:
                // SI_QUEUE brings a value.
                let value = signal.code == -1 ? Int64(signal.value) : nil
                order(.forward(signal: signal.number, value: value))
            case .forwardToOutsider: order(.hangUp(signal: signal.number))
            }
        }
    }

    /// The runner ends this instance for another one: the callers hear of it before the program does.
    private func leave() {
        guard leaveBy == nil else { return }
        leaveBy = MonotonicTime.current().nanoseconds &+ Limits.leavingDuration.nanoseconds
        if !sidecar.leave() { left() }
    }

    private func left() {
        guard leaveBy != nil else { return }
        leaveBy = nil
        if group != nil {
            group?.pass(SIGTERM, isLast: true)
        } else {
            order(.forward(signal: SIGTERM, value: nil))
        }
    }

    private func endGateway() {
        if outcome == nil { outcome = .workload(waitStatus: 0, failure: nil) }
    }

    /// Programs in sessions of their own have nothing from the terminal, and hear of its keys here.
    private func passToPrograms(_ signal: mesh_signal, _ route: SignalRoute) {
        guard route == .forward || [SIGINT, SIGQUIT, SIGHUP].contains(signal.number) else { return }
        // kill -HUP asks programs to read their files again; a terminal that is gone asks them to end.
        let isLast = [SIGTERM, SIGINT, SIGQUIT].contains(signal.number) || route == .forwardToOutsider
        group?.pass(signal.number, isLast: isLast)
    }

    /// A signal before the program's first instruction does to the launch what it would do to a program
    /// that hasn't said otherwise.
    private func takeEarly(_ signal: Int32) {
        guard outcome == nil, !signals.ignores(signal) else { return }
        if SignalRoute.endsByDefault(signal) {
            outcome = .signal(signal)
        } else if SignalRoute.stopsByDefault(signal) {
            JobControl.stop(with: signal, until: initChannel)
        }
    }

    private func order(_ order: InitOrder) {
        if initChannel >= 0 { Packet.send(order.encoded(), to: initChannel) }
    }

    /// Hands clients that ask for further programs on to init, which starts them.
    private func admitOrders() {
        while let connection = directory.orders.accept() {
            if initChannel >= 0 {
                Packet.send(InitOrder.serve.encoded(), descriptors: [connection], to: initChannel)
            }
            close(connection)
        }
    }

    private func reap() {
        // The children's last messages are in the sockets by now.
        takeBuilderReports()
        takeInitReports()
        takeSidecarMessages()
        var status: Int32 = 0
        while true {
            let child = waitpid(-1, &status, WNOHANG | Int32(bitPattern: UInt32(__WALL)))
            guard child > 0 else { return }
            switch child {
            case builder: builderEnded(status)
            case sidecar.processID: sidecarEnded(status)
            case initial: initialEnded(status)
            case _ where sidecar.reapedChild(child, status: WaitStatus(raw: status)): continue
            case _ where docker?.reaped(child, status: status) == true: continue
            default: unknownChildren[child] = status
            }
        }
    }

    private func builderEnded(_ status: Int32) {
        builder = 0
        let status = WaitStatus(raw: status)
        guard status != .exited(code: 0) else { return }
        fail("the namespace setup process failed with \(status.text)", fix: "")
    }

    private func sidecarEnded(_ status: Int32) {
        sidecar.ended(at: MonotonicTime.current().nanoseconds, inOrder: status == 0)
        guard !isRunning else { return }
        fail(
            "mesh-sidecar ended with \(WaitStatus(raw: status).text) before it was ready",
            fix: "sidecar log:" + directory.logTail())
    }

    private func initialEnded(_ status: Int32) {
        initial = 0
        // Init may have reported and exited since the last reading.
        takeInitReports()
        guard isRunning else {
            return fail("the workload's init process ended with \(WaitStatus(raw: status).text)", fix: "")
        }
        guard outcome == nil else { return }
        // Killed from outside, it took the program with it by the same signal.
        outcome = .workload(waitStatus: waitStatus ?? status, failure: failure)
    }

    /// The first failure is the one that counts.
    private func fail(_ what: String, fix: String) {
        guard outcome == nil else { return }
        outcome = .failure(LaunchFailure(what, fix: fix))
    }
}
