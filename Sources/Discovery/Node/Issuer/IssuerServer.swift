// The issuer's socket: one frame a request, one frame an answer.

import CLinuxShims
import Glibc
import Identity
import NIOCore
import Primitives
import SidecarProtocol
import SystemIO
import Transport
import Workloads

final class IssuerServer: ServerConnectionDelegate {
    private struct Asker {
        let process: IssuerPolicy.Process
        let processID: Int32
        let startTime: UInt64
    }

    private let watch: ProcessWatch
    private let eventLoop: any EventLoop
    private var source: DomainSource
    private var policy: IssuerPolicy
    private var head: IssuedPolicyHead
    private var hosts: HostRegistrar
    private var socket: ServerSocket?
    /// The living processes that have asked: one watch for each, however often it asks.
    private var processes: [ProcessWatch.Token: Asker] = [:]
    private var tokens: [Int32: ProcessWatch.Token] = [:]
    private var lastProcess: UInt64 = 0
    private var file: RightsFile
    private var warned: MonotonicTime?
    private var userNames = UserNamesFile()
    private var idleTimer: Scheduled<Void>?

    init(source: DomainSource, watch: ProcessWatch, eventLoop: any EventLoop) {
        self.source = source
        self.watch = watch
        self.eventLoop = eventLoop
        file = RightsFile(path: source.paths.issuerRightsFile)
        head = IssuedPolicyHead(paths: source.paths)
        hosts = HostRegistrar(paths: source.paths)
        policy = IssuerPolicy(
            ownUserID: geteuid(), isSystem: source.isSystem, leafLifetime: TestDurations.leafLifetime)
    }

    func serve(_ listener: Int32) {
        restore()
        readPolicy()
        let socket = ServerSocket(
            eventLoop: eventLoop, connectionCountMaximum: Limits.nodeClientsMaximum, delegate: self)
        self.socket = socket
        socket.serve(listener).whenFailure { error in
            NodeProgram.say("cannot listen on the socket: \(error)")
            exit(NodeProgram.failure)
        }
        scheduleIdleExit()
    }

    /// Every guest has its own issuer, which is needed twice an hour. To save memory, that issuer exits when idle, and
    /// the node starts it again for the next connection.
    private func scheduleIdleExit() {
        idleTimer?.cancel()
        guard source.isGuest, let socket, socket.connectionCount == 0 else { return }
        let lastNumber: UInt64 = socket.lastNumber
        idleTimer = eventLoop.assumeIsolated().scheduleTask(in: .seconds(3)) { [self] in
            // The next issuer must be able to restore which processes hold which names.
            guard socket.lastNumber == lastNumber, file.isCurrent,
                processes.values.allSatisfy({ $0.startTime > 0 })
            else { return }
            _exit(IssuerProcess.idleExitCode)
        }
    }

    func processEnded(_ token: ProcessWatch.Token) {
        guard let asker = processes.removeValue(forKey: token) else { return }
        tokens = tokens.filter { $0.value != token }
        policy.ended(asker.process)
        file.ended(asker.processID, startTime: asker.startTime) { allRights }
    }

    /// Process exits are reported on another thread, perhaps after the next request of whoever waited for one.
    ///
    /// - Returns: Whether anybody has ended.
    private func noteEnds() -> Bool {
        let ended = processes.keys.filter { watch.hasEnded($0) }
        for token in ended { processEnded(token) }
        return !ended.isEmpty
    }

    // MARK: Connections

    func connected(_ connection: ServerConnection) {}

    func disconnected(_ connection: ServerConnection, reason: String) { scheduleIdleExit() }

    func received(_ frame: [UInt8], from connection: ServerConnection) {
        if frame == PolicyNotice.frame {
            readPolicy()
            return connection.send(frame)
        }
        if let grant = IssuerGrant(canonical: frame) {
            connection.send(answer(grant, from: connection))
            return
        }
        if let order = HostOrder(canonical: frame) {
            let now = Now.current()
            let reply = hosts.answer(
                order, userID: connection.peer.userID,
                domain: { () throws(FileError) in try source.current(at: now) }, revokes: head.revokes,
                at: now)
            return connection.send(reply.encoded())
        }
        let answer = answer(frame, from: connection)
        if case .refused(let reason) = answer {
            let peer = connection.peer
            NodeProgram.say("refused process \(peer.processID) of user \(peer.userID): \(reason)")
        }
        connection.send(answer.encoded())
    }

    private func answer(_ frame: [UInt8], from connection: ServerConnection) -> IssuerAnswer {
        let request: IssuerRequest
        do { request = try IssuerRequest(canonical: frame) } catch { return .refused("\(error)") }
        let now = Now.current()
        let domain: IssuerDomain
        do {
            domain = try source.current(at: now)
            policy.policyHead = try head.current(of: domain)
        } catch { return .refused("\(error)") }
        if let refusal = head.refusal(of: request) { return .refused(refusal) }
        if source.isShared { policy.userNames = userNames.current() }
        let process: IssuerPolicy.Process
        do { process = try self.process(of: connection) } catch {
            return .refused("process \(connection.peer.processID) \(error)")
        }
        warn(of: domain.issuerCertificate, at: now)
        func ask() -> IssuerAnswer {
            policy.answer(
                request, from: process, userID: connection.peer.userID, domain: domain, at: now.wall,
                serial: .random(in: 1...UInt64.max))
        }
        var answer = ask()
        if case .refused = answer, noteEnds() { answer = ask() }
        // Before the answer: a name that somebody has is known to the next issuer, whenever this one dies.
        if case .issued = answer { save(process) }
        return answer
    }

    /// Keeps the head of the policy on the disk, before anybody asks for a certificate under it.
    private func readPolicy() {
        let now = Now.current()
        do {
            policy.policyHead = try head.current(of: try source.current(at: now))
        } catch { NodeProgram.say("\(error)") }
    }

    private func answer(_ grant: IssuerGrant, from connection: ServerConnection) -> [UInt8] {
        let process: IssuerPolicy.Process
        do { process = try self.process(of: connection) } catch {
            return IssuerAnswer.refused("process \(connection.peer.processID) \(error)").encoded()
        }
        if let reason = policy.take(grant, from: process, userID: connection.peer.userID) {
            NodeProgram.say("grant refused: \(reason)")
            return IssuerAnswer.refused(reason).encoded()
        }
        save(process)
        return IssuerGrant.taken
    }

    /// Once an hour, from 66 % of the issuer's life on: only an operator can have it renewed.
    private func warn(of issuer: Certificate, at now: Now) {
        let life = CertificateLifetime(of: issuer)
        guard life.isAlarming(at: now.wall), warned.map({ now.monotonic - $0 >= .seconds(3600) }) ?? true
        else { return }
        warned = now.monotonic
        let hours = life.left(at: now.wall).milliseconds / 3_600_000
        NodeProgram.say(
            "the issuer certificate is at \(life.percentUsed(at: now.wall)) % of its lifetime and has not"
                + " been renewed; certificates can be issued for only \(hours) h more: run mesh check to see"
                + " how to renew it")
    }

    /// The asking process, watched from now on.
    private func process(of connection: ServerConnection) throws(WatchProblem) -> IssuerPolicy.Process {
        let processID = connection.peer.processID
        // A process that is watched and hasn't ended is the only one of its id. 0 is one that this
        // process can't see, of which there may be several.
        if processID != 0, let token = tokens[processID], let known = processes[token] {
            return known.process
        }
        return try watch(try connection.openPidfd(), processID)
    }

    private func watch(
        _ pidfd: Int32, _ processID: Int32
    ) throws(WatchProblem) -> IssuerPolicy.Process {
        guard pidfd >= 0, let token = watch.watch(pidfd: pidfd) else { throw WatchProblem(errno) }
        lastProcess += 1
        let process = IssuerPolicy.Process(number: lastProcess)
        processes[token] = Asker(
            process: process, processID: processID, startTime: ProcessStart.ticks(of: processID) ?? 0)
        if processID != 0 { tokens[processID] = token }
        return process
    }

    // MARK: The next issuer

    /// So that a name stays its holder's, and another user's right to it stays, when this process dies.
    private func save(_ process: IssuerPolicy.Process) {
        guard let asker = processes.values.first(where: { $0.process == process }),
            let rights = rights(of: asker)
        else { return }
        file.save(rights) { allRights }
    }

    private func rights(of asker: Asker) -> SavedRights? {
        let (instances, grants) = policy.rights(of: asker.process)
        guard asker.startTime > 0, !instances.isEmpty || !grants.isEmpty else { return nil }
        return SavedRights(
            processID: asker.processID, startTime: asker.startTime, instances: instances, grants: grants)
    }

    private var allRights: [SavedRights] { processes.values.compactMap { rights(of: $0) } }

    private func restore() {
        for rights in file.read() {
            let process = try? watch(mesh_pidfd_open(rights.processID), rights.processID)
            // Looked at after pidfd_open: while the id is the saved process's, the pidfd is, too.
            // Where it isn't, a process is watched that holds nothing.
            guard let process, ProcessStart.ticks(of: rights.processID) == rights.startTime else {
                continue
            }
            policy.restore(rights, to: process)
        }
        file.rewrite(allRights)
    }
}

private enum ProcessStart {
    /// When the process started, in clock ticks since boot (field 22 of proc(5)'s stat); nil where there
    /// is no such process.
    static func ticks(of processID: Int32) -> UInt64? {
        guard let bytes = FileBytes.read("/proc/\(processID)/stat") else { return nil }
        // The second field, the name, may hold anything; the last parenthesis ends it.
        guard let end = bytes.lastIndex(of: UInt8(ascii: ")")) else { return nil }
        let fields = bytes[(end + 1)...].split(separator: UInt8(ascii: " "))
        guard fields.count > 19 else { return nil }
        return UInt64(String(decoding: fields[19], as: UTF8.self))
    }
}
