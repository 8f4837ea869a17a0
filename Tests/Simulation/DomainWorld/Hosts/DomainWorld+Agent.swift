// A host's agent. It starts the product's jobs, and the product's router for each call of another host.

import Agent
import AgentLogic
import HostClient
import HostSupport
import Identity
import Placement
import Primitives
import SidecarProtocol
import Workloads

/// The jobs of a running agent.
private final class AgentState {
    var schedule = JobSchedule<AgentSubprocessJob.Key>()
    var hasFinishedJob: Bool = false
}

extension DomainWorld {
    /// Looks at the host when `HostAgent` would: after a change, and when a job is due.
    func startAgent(on host: DomainMachine) -> SimulatedProcess {
        let agent: SimulatedProcess = start("agent", on: host, origin: .init(.other, at: time)) {
            [unowned self] process in
            var jobs = VolumeJobExecutor(DomainWorld.paths)
            let (state, watch): (AgentState, RunnerStateWatcher) = (
                AgentState(), RunnerStateWatcher(DomainWorld.paths)
            )
            while !process.isKilled {
                let reconciledAt: MonotonicTime = scheduleTime
                state.hasFinishedJob = false
                watch.waitForChange(milliseconds: 0)
                if !host.isEarlier { try? reconcile(&jobs, state, as: process) }
                process.wait(milliseconds: jobs.controller.isTakeoverPending ? 500 : 2_000)
                if jobs.controller.isTakeoverPending || jobs.controller.isWaiting { continue }
                let latest: MonotonicTime = reconciledAt + .seconds(30)
                let next: MonotonicTime = min(
                    state.schedule.nextDueTime(after: reconciledAt) ?? latest, latest)
                let revisions: SocketEnd? = process.files[watch.descriptor]?.socket
                process.wait { [unowned self] in
                    state.hasFinishedJob || revisions?.hasInput != false || next <= scheduleTime
                }
            }
            return 0
        }
        host.agent = agent
        return agent
    }

    private func reconcile(_ jobs: inout VolumeJobExecutor, _ state: AgentState, as agent: SimulatedProcess)
        throws
    {
        let domain: DomainHosts? = DomainHosts.connectIfDomainStateReceived(DomainWorld.paths)
        let wanted: [AgentSubprocessJob] = jobs.desiredJobs(
            for: try domain?.volumeGroups() ?? [], domain, try domain?.fetchDomainVolumeView())
        guard !agent.isKilled else { return }
        agent.outside { for job in wanted { start(job, state, of: agent) } }
    }

    private func start(_ job: AgentSubprocessJob, _ state: AgentState, of agent: SimulatedProcess) {
        let host: DomainMachine = agent.host
        var kind: DomainLedger.Origin.Kind = .other
        if case .volume(let decided) = job.key {
            if case .takeOver = decided.kind { kind = .takeover }
            if case .repair = decided.kind { kind = .repair }
        }
        let clock: MonotonicTime = defect == .neverRetries ? MonotonicTime(nanoseconds: 0) : scheduleTime
        guard kind != .takeover || defect != .neverTakesOver,
            state.schedule.markRunningIfDue(
                job.key, retryDelay: job.retry, interval: job.interval, servicePause: job.pause, at: clock)
        else { return }
        trace(host, "starts \(job.subject)")
        let process: SimulatedProcess = start(job.subject, on: host, origin: .init(kind, at: time)) { _ in
            DomainWorld.exitCode(of: job.body)
        }
        if case .volume(let decided) = job.key, case .streamJournal = decided.kind {
            process.isStreaming = true
        }
        agent.adopt(process)
        process.atEnd.append { [unowned self, unowned process] in
            guard !process.isKilled else { return }
            state.schedule.recordCompletion(job.key, hasSucceeded: process.exitCode == 0, at: scheduleTime)
            state.hasFinishedJob = true
        }
    }

    static func exitCode(of work: () throws -> Void) -> Int32 {
        do { try work() } catch {
            UserNotices.send("fails: \(CommandError(error))")
            return 1
        }
        return 0
    }

    // MARK: Calls

    /// Makes every later `AuthenticatedHostConnection` ask `SimulatedProcess.agentDescriptor` for its connection.
    func enterJobs() {
        let process = SimulatedProcess(
            "set-up", on: hosts[0], origin: .init(.other, at: 0), in: self, body: nil)
        process.files = [:]
        process.enter { AgentOutboundDialer(DomainWorld.paths).useSharedWorkloadAfterFork() }
        precondition(Array(process.files.keys) == [SimulatedProcess.agentDescriptor])
    }

    func serve(_ message: SocketEnd.Message, at socket: SocketEnd, for process: SimulatedProcess) {
        let reply: SocketEnd? = message.files.first?.socket?.peer
        switch socket.service {
        case .node?: answerAsNode(at: socket, on: process.host)
        case .agent?:
            reply?.inbox.append(.init(bytes: [1], files: [OpenFile(socket: SocketEnd(.caller)), OpenFile()]))
        case .caller?:
            guard let callee = host(String(decoding: message.bytes.dropFirst(), as: UTF8.self)),
                areLinked(process.host, callee), callee.agent?.isAlive == true
            else { return }
            reply?.inbox.append(.init(bytes: [1], files: [connect(process, to: callee)]))
        case nil: break
        }
    }

    /// The only request to the node that has an answer is for its list of hosts.
    private func answerAsNode(at socket: SocketEnd, on host: DomainMachine) {
        let known: [KnownHost] = hosts.compactMap { other in
            host.disks.seen[other.name].map { time in
                var entry: KnownHost = knownHost(other.index, joins: other.joins)
                entry.lastSeen = WallTime(seconds: Int64(time))
                return entry
            }
        }
        socket.inbox.append(.init(bytes: LengthPrefix.frame(NodeMessage.hosts(known).encoded())[...]))
    }

    private func connect(_ caller: SimulatedProcess, to callee: DomainMachine) -> OpenFile {
        let (own, other): (OpenFile, OpenFile) = SocketEnd.pair()
        let router: SimulatedProcess = start(
            "a call of \(caller.host.name)", on: callee, origin: caller.origin
        ) { _ in
            DomainWorld.exitCode {
                try HostRequestRouter(3, DomainWorld.paths).serveRequests(limitedBy: AgentRequestLimiter())
            }
        }
        router.files[3] = other
        router.isStreaming = caller.isStreaming
        callee.agent?.adopt(router)
        if callee.isEarlier { router.atEnd.append { [unowned self] in forgetLineages(on: callee) } }
        if callee !== caller.host, let socket = own.socket {
            (socket.isRemote, other.socket!.isRemote) = (true, true)
            links.append((caller.host, callee, socket))
        }
        return own
    }

    func breakLinks() {
        for link in links where !areLinked(link.caller, link.callee) { link.socket.close() }
        links.removeAll { $0.socket.isEnded }
    }

    func losesMessage(of host: DomainMachine) -> Bool {
        guard time < lossyUntil, number(below: 25) == 0 else { return false }
        count(.lostMessage)
        trace(host, "loses a message")
        return true
    }

    // MARK: The host of 0.2.0

    /// That release stores copies without their lineages. It makes none of the promises as a home, so it is upgraded before that.
    func forgetLineages(on host: DomainMachine) {
        guard host.isEarlier, host.isUp else { return }
        for file in host.volumes.inode[".records"]?.current.entries.values.map({ $0 }) ?? [] {
            guard var record = try? VolumeRecord(try CBOR(canonical: file.current.content)) else { continue }
            record.lineages = [:]
            file.current.content = record.item.encoded()
            host.volumes.disk.sync(file)
            host.volumes.inode[".records"]?.touch(at: readWallClock())
        }
    }

    func upgrade(_ host: DomainMachine) {
        guard host.isEarlier else { return }
        trace(host, "is upgraded")
        host.isEarlier = false
        // The new runner writes a complete status.
        after(milliseconds: 0) { [unowned self] in
            killRunner(on: host)
            startRunner(on: host)
        }
    }
}
