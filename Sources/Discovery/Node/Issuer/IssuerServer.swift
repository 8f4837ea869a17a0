// The server on the issuer's Unix socket. Each request and each response is one frame.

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
    private struct RequestingProcess {
        let process: CertificateIssuancePolicy.RequesterProcess
        let processID: Int32
        let startTime: UInt64
    }

    private let watch: ProcessExitWatcher
    private let eventLoop: any EventLoop
    private var source: IssuerKeyMaterialCache
    private var policy: CertificateIssuancePolicy
    private var head: PolicyHeadTracker
    private var hosts: HostAdminRequestHandler
    private var socket: UnixSocketServer?
    /// The running processes that have made requests. A process with a visible PID is watched once, however many requests it makes.
    private var processes: [ProcessExitWatcher.Token: RequestingProcess] = [:]
    private var tokens: [Int32: ProcessExitWatcher.Token] = [:]
    private var lastProcess: UInt64 = 0
    private var file: ProcessAuthorizationLog
    private var warned: MonotonicTime?
    private var userNames = UserWorkloadRulesCache()
    private var idleTimer: Scheduled<Void>?

    init(source: IssuerKeyMaterialCache, watch: ProcessExitWatcher, eventLoop: any EventLoop) {
        self.source = source
        self.watch = watch
        self.eventLoop = eventLoop
        file = ProcessAuthorizationLog(path: source.paths.issuerRightsFile)
        head = PolicyHeadTracker(paths: source.paths)
        hosts = HostAdminRequestHandler(paths: source.paths)
        policy = CertificateIssuancePolicy(
            ownUserID: geteuid(), isSystem: source.isSystem,
            leafLifetime: EnvironmentOverridableDurations.leafLifetime)
    }

    func serve(_ listener: Int32) {
        restoreSavedNamesAndGrants()
        reloadAndSavePolicyHead()
        let socket = UnixSocketServer(
            eventLoop: eventLoop, connectionCountMaximum: Limits.nodeClientsMaximum, delegate: self)
        self.socket = socket
        socket.startAccepting(on: listener).whenFailure { error in
            NodeProgram.writeLogLine("cannot listen on the socket: \(error)")
            exit(NodeProgram.failure)
        }
        scheduleIdleExit()
    }

    /// In a container that joined without being a host, schedules this certificate issuer's exit after 3 idle seconds, to save
    /// memory. Each such container has its own issuer, which is normally needed about twice an hour. mesh-node restarts the
    /// issuer for the next connection.
    private func scheduleIdleExit() {
        idleTimer?.cancel()
        guard source.isGuest, let socket, socket.connectionCount == 0 else { return }
        let lastNumber: UInt64 = socket.lastNumber
        idleTimer = eventLoop.assumeIsolated().scheduleTask(in: .seconds(3)) { [self] in
            // Exit only if no client has connected since the exit was scheduled. The saved log must also let a restarted issuer
            // restore which workload names each process may use.
            guard socket.lastNumber == lastNumber, file.isUpToDate,
                processes.values.allSatisfy({ $0.startTime > 0 })
            else { return }
            _exit(IssuerProcess.idleExitCode)
        }
    }

    func handleProcessExit(_ token: ProcessExitWatcher.Token) {
        guard let asker = processes.removeValue(forKey: token) else { return }
        tokens = tokens.filter { $0.value != token }
        policy.handleProcessExit(asker.process)
        file.appendProcessExit(asker.processID, startTime: asker.startTime) { allRights }
    }

    /// Handles process exits that haven't been reported yet. Another thread reports exits, so a report may arrive after the
    /// request of a client that waited for that exit.
    ///
    /// - Returns: whether any process had exited.
    private func reapExitedProcesses() -> Bool {
        let ended = processes.keys.filter { watch.hasExited($0) }
        for token in ended { handleProcessExit(token) }
        return !ended.isEmpty
    }

    // MARK: Connections

    func clientDidConnect(_ connection: AcceptedConnection) {}

    func clientDidDisconnect(_ connection: AcceptedConnection, reason: String) { scheduleIdleExit() }

    func didReceiveFrame(_ frame: [UInt8], from connection: AcceptedConnection) {
        if frame == IssuerPolicyNotifier.frame {
            reloadAndSavePolicyHead()
            return connection.send(frame)
        }
        if let grant = RunAsWorkloadGrant(canonical: frame) {
            connection.send(handleWorkloadNameGrant(grant, from: connection))
            return
        }
        if let order = HostAdminRequest(canonical: frame) {
            let now = Now.current()
            let reply = hosts.handleAdminRequest(
                order, userID: connection.peer.userID,
                domain: { () throws(FileError) in try source.currentKeyMaterial(at: now) },
                isRevoked: head.isKeyRevoked,
                at: now)
            return connection.send(reply.encoded())
        }
        let answer = answerCertificateRequest(frame, from: connection)
        if case .refused(let reason) = answer {
            let peer = connection.peer
            NodeProgram.writeLogLine("refused process \(peer.processID) of user \(peer.userID): \(reason)")
        }
        connection.send(answer.encoded())
    }

    private func answerCertificateRequest(_ frame: [UInt8], from connection: AcceptedConnection)
        -> IssuerResponse
    {
        let request: IssuerRequest
        do { request = try IssuerRequest(canonical: frame) } catch { return .refused("\(error)") }
        let now = Now.current()
        let domain: IssuerKeyMaterial
        do {
            domain = try source.currentKeyMaterial(at: now)
            policy.policyHead = try head.currentPolicyHead(of: domain)
        } catch { return .refused("\(error)") }
        if let refusal = head.revocationRefusalReason(for: request) { return .refused(refusal) }
        if source.isShared { policy.userNames = userNames.currentRules() }
        let process: CertificateIssuancePolicy.RequesterProcess
        do { process = try self.findOrWatchPeerProcess(of: connection) } catch {
            return .refused("process \(connection.peer.processID) \(error)")
        }
        warnIfRenewalOverdue(of: domain.issuerCertificate, at: now)
        func requestCertificate() -> IssuerResponse {
            policy.issueOrRefuseCertificate(
                request, from: process, userID: connection.peer.userID, domain: domain, at: now.wall,
                serial: .random(in: 1...UInt64.max))
        }
        var answer = requestCertificate()
        if case .refused = answer, reapExitedProcesses() { answer = requestCertificate() }
        // Before responding, save which workload name this process was given, so that a restarted issuer still knows it after a crash.
        if case .issued = answer { saveNamesAndGrants(of: process) }
        return answer
    }

    /// Reloads the policy and saves its version number and hash to disk, without waiting for the next certificate request.
    private func reloadAndSavePolicyHead() {
        let now = Now.current()
        do {
            policy.policyHead = try head.currentPolicyHead(of: try source.currentKeyMaterial(at: now))
        } catch { NodeProgram.writeLogLine("\(error)") }
    }

    private func handleWorkloadNameGrant(_ grant: RunAsWorkloadGrant, from connection: AcceptedConnection)
        -> [UInt8]
    {
        let process: CertificateIssuancePolicy.RequesterProcess
        do { process = try self.findOrWatchPeerProcess(of: connection) } catch {
            return IssuerResponse.refused("process \(connection.peer.processID) \(error)").encoded()
        }
        if let reason = policy.recordGrantOrReturnRefusal(
            grant, from: process, userID: connection.peer.userID)
        {
            NodeProgram.writeLogLine("grant refused: \(reason)")
            return IssuerResponse.refused(reason).encoded()
        }
        saveNamesAndGrants(of: process)
        return RunAsWorkloadGrant.taken
    }

    /// Logs a warning once 66 % of the issuer certificate's lifetime has passed, because an operator may then have to get the
    /// certificate renewed. Warns at most once an hour.
    private func warnIfRenewalOverdue(of issuer: Certificate, at now: Now) {
        let life = CertificateLifetime(of: issuer)
        guard life.isRenewalOverdue(at: now.wall),
            warned.map({ now.monotonic - $0 >= .seconds(3600) }) ?? true
        else { return }
        warned = now.monotonic
        let hours = life.remaining(at: now.wall).milliseconds / 3_600_000
        NodeProgram.writeLogLine(
            "the issuer certificate is at \(life.percentUsed(at: now.wall)) % of its lifetime and has not"
                + " been renewed; certificates can be issued for only \(hours) h more: run mesh check to see"
                + " how to renew it")
    }

    /// Returns the process at the other end of `connection`, and starts watching for its exit if necessary.
    private func findOrWatchPeerProcess(of connection: AcceptedConnection) throws(ProcessWatchError)
        -> CertificateIssuancePolicy.RequesterProcess
    {
        let processID = connection.peer.processID
        // Look the process up by PID, which is unique among the watched processes that haven't exited. PID 0 is the exception: it
        // stands for any process that this server can't see.
        if processID != 0, let token = tokens[processID], let known = processes[token] {
            return known.process
        }
        return try startWatchingProcess(try connection.openPidfd(), processID)
    }

    private func startWatchingProcess(
        _ pidfd: Int32, _ processID: Int32
    ) throws(ProcessWatchError) -> CertificateIssuancePolicy.RequesterProcess {
        guard pidfd >= 0, let token = watch.watch(pidfd: pidfd) else { throw ProcessWatchError(errno) }
        lastProcess += 1
        let process = CertificateIssuancePolicy.RequesterProcess(number: lastProcess)
        processes[token] = RequestingProcess(
            process: process, processID: processID,
            startTime: ProcessStartTime.clockTicksSinceBoot(of: processID) ?? 0)
        if processID != 0 { tokens[processID] = token }
        return process
    }

    // MARK: Persistence across restarts

    /// Saves a process's names and grants, so that they survive a restart of the issuer.
    private func saveNamesAndGrants(of process: CertificateIssuancePolicy.RequesterProcess) {
        guard let asker = processes.values.first(where: { $0.process == process }),
            let rights = namesAndGrantsToSave(of: asker)
        else { return }
        file.appendUnloggedRights(rights) { allRights }
    }

    private func namesAndGrantsToSave(of asker: RequestingProcess) -> SavedProcessAuthorizations? {
        let (instances, grants) = policy.instancesAndGrants(heldBy: asker.process)
        guard asker.startTime > 0, !instances.isEmpty || !grants.isEmpty else { return nil }
        return SavedProcessAuthorizations(
            processID: asker.processID, startTime: asker.startTime, instances: instances, grants: grants)
    }

    private var allRights: [SavedProcessAuthorizations] {
        processes.values.compactMap { namesAndGrantsToSave(of: $0) }
    }

    private func restoreSavedNamesAndGrants() {
        for rights in file.read() {
            let process = try? startWatchingProcess(mesh_pidfd_open(rights.processID), rights.processID)
            // Check the start time after pidfd_open. If the PID still belongs to the saved process, the pidfd refers to that
            // process too. Otherwise the PID was reused, and the unrelated process is watched but gets no rights.
            guard let process, ProcessStartTime.clockTicksSinceBoot(of: rights.processID) == rights.startTime
            else {
                continue
            }
            policy.restoreInstancesAndGrants(rights, to: process)
        }
        file.rewrite(allRights)
    }
}

private enum ProcessStartTime {
    /// Returns the process's start time in clock ticks since boot (field 22 of proc(5)'s stat), or nil if that can't be read.
    static func clockTicksSinceBoot(of processID: Int32) -> UInt64? {
        guard let bytes = FileBytes.read("/proc/\(processID)/stat") else { return nil }
        // Parse from the last closing parenthesis, because the second field (the process name) may contain any character.
        guard let end = bytes.lastIndex(of: UInt8(ascii: ")")) else { return nil }
        let fields = bytes[(end + 1)...].split(separator: UInt8(ascii: " "))
        guard fields.count > 19 else { return nil }
        return UInt64(String(decoding: fields[19], as: UTF8.self))
    }
}
