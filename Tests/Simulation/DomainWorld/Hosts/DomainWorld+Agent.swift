// A host's agent. It starts the product's jobs, and the product's router for each call of another host.

import Agent
import AgentLogic
import HostClient
import HostSupport
import Placement
import Primitives
import Workloads

extension DomainWorld {
    /// Looks at the host when `HostAgent` would: after a change, and when a job is due.
    func reconcile(_ host: DomainMachine) {
        let controller: VolumeController = host.memory.jobs.controller
        let next: MonotonicTime = min(
            host.memory.schedule.next(after: host.memory.reconciledAt) ?? scheduleTime + .seconds(1),
            host.memory.reconciledAt + .seconds(30))
        let isDue: Bool = host.memory.isAgentDue || controller.isWaiting || next <= scheduleTime
        guard controller.isTakeoverPending || isDue && (time + host.index) % 2 == 0 else { return }
        (host.memory.isAgentDue, host.memory.reconciledAt) = (false, scheduleTime)
        var jobs: VolumeJobs = host.memory.jobs
        let wanted: [AgentJob]? = try? onHost(host) {
            let domain: DomainHosts? = DomainHosts.ofVolumes(DomainWorld.paths)
            return jobs.desiredJobs(for: try domain?.groups() ?? [], domain, try domain?.volumeView())
        }
        host.memory.jobs = jobs
        for job in wanted ?? [] { start(job, on: host) }
    }

    private func start(_ job: AgentJob, on host: DomainMachine) {
        var kind: DomainLedger.Origin.Kind = .other
        if case .volume(let decided) = job.key {
            if case .takeOver = decided.kind { kind = .takeover }
            if case .repair = decided.kind { kind = .repair }
        }
        let clock: MonotonicTime = defect == .neverRetries ? MonotonicTime(nanoseconds: 0) : scheduleTime
        guard kind != .takeover || defect != .neverTakesOver,
            host.memory.schedule.begin(
                job.key, retry: job.retry, interval: job.interval, pause: job.pause, at: clock)
        else { return }
        trace(host, "starts \(job.subject)")
        let process: SimulatedProcess = start(job.subject, on: host, origin: .init(kind, at: time)) {
            DomainWorld.exitCode(of: job.body)
        }
        process.atEnd.append { [unowned self, unowned process] in
            guard !process.isKilled else { return }
            host.memory.schedule.end(job.key, hasSucceeded: process.exitCode == 0, at: scheduleTime)
            host.memory.isAgentDue = true
        }
    }

    static func exitCode(of work: () throws -> Void) -> Int32 {
        do { try work() } catch {
            Notices.send("fails: \(CommandError(error))")
            return 1
        }
        return 0
    }

    // MARK: Calls

    /// Makes every later `HostLink` ask `SimulatedProcess.agentDescriptor` for its connection.
    func enterJobs() {
        let process = SimulatedProcess(
            "set-up", on: hosts[0], origin: .init(.other, at: 0), in: self, body: nil)
        process.files = [:]
        process.enter { SharedCaller(DomainWorld.paths).enterJob() }
        precondition(Array(process.files.keys) == [SimulatedProcess.agentDescriptor])
    }

    func service(at path: String) -> SocketEnd.Service? {
        path == DomainWorld.paths.runnerSocket
            ? .runner : path == DomainWorld.paths.topicsSocket ? .node : nil
    }

    func serve(_ message: SocketEnd.Message, at socket: SocketEnd, for process: SimulatedProcess) {
        let reply: SocketEnd? = message.files.first?.socket?.peer
        switch socket.service {
        case .runner?: answerAsRunner(Array(message.bytes.dropFirst(4)), at: socket, for: process)
        case .node?: answerAsNode(at: socket, on: process.host)
        case .agent?:
            reply?.inbox.append(.init(bytes: [1], files: [OpenFile(socket: SocketEnd(.caller)), OpenFile()]))
        case .caller?:
            guard let callee = host(String(decoding: message.bytes.dropFirst(), as: UTF8.self)),
                areLinked(process.host, callee), isHeard(callee)
            else { return }
            reply?.inbox.append(.init(bytes: [1], files: [connect(process, to: callee)]))
        case nil: break
        }
    }

    private func connect(_ caller: SimulatedProcess, to callee: DomainMachine) -> OpenFile {
        let (own, other): (OpenFile, OpenFile) = SocketEnd.pair()
        let router: SimulatedProcess = start(
            "a call of \(caller.host.name)", on: callee, origin: caller.origin
        ) {
            DomainWorld.exitCode { try RequestRouter(3, DomainWorld.paths).serve(in: RequestSlots()) }
        }
        router.files[3] = other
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
        }
        host.memory.surveysAt = 0
    }

    func upgrade(_ host: DomainMachine) {
        guard host.isEarlier else { return }
        trace(host, "is upgraded")
        (host.isEarlier, host.memory.surveysAt) = (false, 0)
    }
}
