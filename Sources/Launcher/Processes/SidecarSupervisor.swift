// Supervises a workload's sidecar across restarts.
//
// Theory of operation
//
//   first: EarlySpawnedSidecar ──► ready ──► exited ──► backoff ──► started by the launcher ──► ready …
//
//   A sidecar that exits while the workload is running is restarted with the next incarnation number, and receives the current
//   config and the same network as the first sidecar. The backoff doubles from 10 ms to 1 s, and resets once a sidecar has been
//   stable. Restarts are unlimited.
//
//   The new sidecar may be from another release, so it first reports its protocol level (version). A sidecar that reports no
//   level is from an early release, and the launcher uses that release's protocol with it.
//
//   When a gateway (the sidecar for published ports) hands over to a new one, the old gateway normally keeps running until its
//   last client disconnects. Callees keep one session per instance ID, so the new gateway gets a new ID. The first half of the
//   ID, which names the instance's directory, is unchanged.

import CLinuxShims
import Glibc
import Identity
import Primitives
import SystemIO
import Workloads

struct SidecarSupervisor {
    static let backoffMinimum: UInt64 = 10_000_000
    static let backoffMaximum: UInt64 = 1_000_000_000
    /// How long a sidecar must have been ready for the backoff to reset, in nanoseconds.
    static let stableUptime: UInt64 = 5_000_000_000
    /// How long to wait for a sidecar to report its protocol level, in nanoseconds.
    static let protocolLevelTimeout: UInt64 = 2_000_000_000

    /// The sidecar's process ID; 0 if no sidecar is running.
    private(set) var processID: pid_t
    /// The launcher's end of the control socket; -1 if no sidecar is running.
    private(set) var control: Int32
    private(set) var isReady = false
    /// When the next restart is due, in nanoseconds.
    private var restartAt: UInt64?
    /// When to stop waiting for the sidecar to report its protocol version; nil if not waiting. A sidecar that hasn't reported by
    /// then is assumed to be from an early release.
    private var protocolLevelDeadline: UInt64?
    /// The sidecar's `LaunchProtocolVersion`, or 0 until it has reported one.
    private var protocolLevel: UInt64 = 0
    private var retained = SidecarHandoverSockets()

    @Boxed private var plan: LaunchPlan
    private let log: Int32?
    private let digest: GrantedExecutable?
    private var incarnation: UInt64 = 1
    private var backoff = SidecarSupervisor.backoffMinimum
    private var readySince: UInt64 = 0
    /// A descriptor for the outer user namespace, in which sidecars run; -1 if the launch has no user namespace.
    let userNamespace: Int32
    private var network: (message: SidecarNetworkSetup, descriptors: [Int32])?
    private var workload: pid_t?
    var children = SidecarChildProcesses()
    /// The control sockets of old gateway sidecars that have handed over to a successor, keyed by PID.
    private var predecessors: [pid_t: Int32] = [:]
    /// The new instance ID that a gateway sidecar gets when it replaces a running one; nil while the original ID is in use.
    private var instance: InstanceID?

    /// Starts supervising the workload's initial sidecar. `log` is the log file for that sidecar and its replacements, or nil if
    /// they log to the launcher's standard streams.
    init(plan: LaunchPlan, first: EarlySpawnedSidecar, log: Int32?, digest: GrantedExecutable?) {
        self.plan = plan
        processID = first.processID
        control = first.control
        userNamespace = first.userNamespace
        self.log = log
        self.digest = digest
        FileDescriptorCleanup.makeNonBlocking(control)
        sendStartMessage()
    }

    /// Whether any of the program's outgoing connections is waiting for a sidecar to accept it.
    var hasWaitingCalls: Bool { retained.hasWaitingConnection }

    // MARK: Events

    mutating func markSidecarReady(at now: UInt64) {
        isReady = true
        readySince = now
    }

    /// Stores the network's description and sends it to the sidecar.
    ///
    /// - Parameter descriptors: the workload's network namespace, the sidecar's network namespace (veth only), and the TAP
    ///   device, if any.
    mutating func storeAndSendNetworkSetup(_ message: SidecarNetworkSetup, descriptors: [Int32]) {
        network = (message, descriptors)
        sendNetworkSetupToSidecar()
    }

    /// Sets the netlink socket that queues connection attempts in the sidecar's network namespace.
    mutating func setConnectAttemptQueue(netlinkSocket socket: Int32) {
        retained.dials.socket = socket
        startQueueingConnectAttempts()
    }

    /// Sets the netlink socket that queues packets in the workload's network namespace.
    mutating func setPacketQueue(netlinkSocket socket: Int32) {
        retained.packets.socket = socket
        startQueueingPacketsIfSupported()
    }

    mutating func handleSidecarProtocolLevel(_ version: UInt64) {
        guard protocolLevel == 0, version > 0 else { return }
        protocolLevel = version
        sendToSidecar(.speaks(LaunchProtocolVersion.own))
        if protocolLevelDeadline != nil { sendSocketsNetworkAndWorkloadPID() }
        startQueueingConnectAttempts()
        startQueueingPacketsIfSupported()
    }

    mutating func retainSocketAcrossRestarts(_ name: String, _ descriptors: [Int32]) {
        if let descriptor = descriptors.first { retained.retainDuplicate(named: name, of: descriptor) }
    }

    mutating func releaseRetainedSocket(_ name: String) { retained.closeSocket(named: name) }

    func releaseQueuedConnectAttempt(_ dial: UInt32) { retained.dials.setVerdict(dial, passes: true) }

    func passOrDropQueuedPacket(_ packet: UInt32, passes: Bool) {
        retained.packets.setVerdict(packet, passes: passes)
    }

    mutating func handleWorkloadStart(_ process: pid_t) {
        workload = process
        sendToSidecar(.workload(processID: process))
    }

    /// Closes the control socket after the sidecar has closed its end.
    mutating func closeControlSocket() {
        if control >= 0 { close(control) }
        control = -1
    }

    mutating func beginReplacingGatewaySidecar(at now: UInt64) {
        guard plan.configuration.isGateway, isReady, control >= 0 else { return }
        predecessors[processID] = control
        // Forget the child processes of the sidecar that is being replaced, but don't kill them. That sidecar keeps running, and
        // still needs its HTTP process. The HTTP process exits when its channel to the sidecar closes.
        children = SidecarChildProcesses()
        control = -1
        var bytes = plan.instance.bytes
        for index in 0..<8 { bytes[8 + index] ^= UInt8(truncatingIfNeeded: incarnation >> (8 * index)) }
        instance = InstanceID(bytes)
        resetAndScheduleRestart(at: now, isClean: true)
    }

    func stopReplacedGatewaySidecars() {
        for control in predecessors.values {
            UnixSocketPacket.send(LauncherMessage.finish(waitStatus: 0).encoded(), to: control)
        }
    }

    /// Resets the state of a sidecar that has exited or is being replaced, and schedules the start of the next sidecar.
    ///
    /// - Parameter isClean: whether the sidecar stopped in order to be replaced, rather than failing.
    mutating func resetAndScheduleRestart(at now: UInt64, isClean: Bool) {
        if isReady, isClean || now &- readySince >= SidecarSupervisor.stableUptime {
            backoff = SidecarSupervisor.backoffMinimum
        }
        if control >= 0 { close(control) }
        control = -1
        processID = 0
        protocolLevel = 0
        protocolLevelDeadline = nil
        retained.discardQueuedConnectionAttempts()
        children.killAll(nil)
        isReady = false
        restartAt = now &+ backoff
        // If sidecars keep failing, close the sockets that the launcher holds open between sidecars. The program then gets errors
        // instead of waiting indefinitely.
        if backoff == SidecarSupervisor.backoffMaximum { retained.closeAll() }
        backoff = min(backoff * 2, SidecarSupervisor.backoffMaximum)
    }

    // MARK: Actions

    /// When to call `handleTimers`, in nanoseconds.
    var nextDeadline: UInt64? { [nextStart, protocolLevelDeadline].compactMap { $0 }.min() }

    /// When to restart the sidecar. Nil while the previous sidecar's state store process is still running. That process has the
    /// store's directory locked, so a sidecar that started now would choose a different directory.
    private var nextStart: UInt64? { children.isRunning(.state) ? nil : restartAt }

    mutating func handleTimers(at now: UInt64, launcher: pid_t) throws(LaunchFailure) {
        if let protocolLevelDeadline, now >= protocolLevelDeadline {
            retained.closeAll()
            sendSocketsNetworkAndWorkloadPID()
        }
        if let nextStart, now >= nextStart { try spawnReplacementSidecar(at: now, launcherPID: launcher) }
    }

    /// Starts a replacement sidecar. A failure is retried after the backoff.
    private mutating func spawnReplacementSidecar(at now: UInt64, launcherPID launcher: pid_t)
        throws(LaunchFailure)
    {
        restartAt = now &+ backoff
        guard network != nil || plan.configuration.isGateway else { return }
        let (own, childControl) = try UnixSocketPacket.makeSocketPair()
        defer { close(childControl) }
        let spawnPlan = SidecarSpawnPlan(
            executable: plan.sidecar, control: childControl, log: log, launcher: launcher)
        do throws(LaunchFailure) {
            processID = try spawnPlan.start(in: userNamespace)
        } catch {
            close(own)
            throw error
        }
        incarnation += 1
        restartAt = nil
        control = own
        FileDescriptorCleanup.makeNonBlocking(control)
        sendStartMessage()
        // If the launcher still holds sockets of the previous sidecar, first wait for the new sidecar to report its protocol
        // version. A sidecar that can't adopt these sockets would fail to bind new ones while the launcher keeps them open.
        if retained.isEmpty {
            sendSocketsNetworkAndWorkloadPID()
        } else {
            protocolLevelDeadline = now &+ SidecarSupervisor.protocolLevelTimeout
        }
    }

    /// Sends a restarted sidecar the network setup and the workload's process ID. First passes on the previous sidecar's sockets,
    /// if the new sidecar's protocol version supports that.
    private mutating func sendSocketsNetworkAndWorkloadPID() {
        protocolLevelDeadline = nil
        if protocolLevel >= LaunchProtocolVersion.keeping {
            retained.forEachSocket { sendToSidecar(.kept($0), descriptors: [$1]) }
        }
        sendNetworkSetupToSidecar()
        if let workload { sendToSidecar(.workload(processID: workload)) }
    }

    private mutating func startQueueingConnectAttempts() {
        guard protocolLevel >= LaunchProtocolVersion.keeping, network != nil,
            let dials = retained.dials.startQueueingPackets(workloadAddress: 0)
        else {
            return
        }
        sendToSidecar(.dials, descriptors: [dials])
    }

    private mutating func startQueueingPacketsIfSupported() {
        guard protocolLevel > 0 else { return }
        guard protocolLevel >= LaunchProtocolVersion.judging else { return retained.packets.stopQueueing() }
        if let packets = retained.packets.startQueueingPackets(workloadAddress: plan.ownAddress.v4) {
            sendToSidecar(.packets, descriptors: [packets])
        }
    }

    /// Starts a child process that the sidecar has requested.
    ///
    /// - Parameter descriptors: the child's end of its channel, its log, and any others that it needs. This method doesn't close them.
    mutating func startChildRequestedBySidecar(
        _ kind: SidecarChildProcesses.Kind, descriptors: [Int32], launcherPID launcher: pid_t
    ) {
        guard descriptors.count >= 2 else { return }
        var childDescriptors: [Int32] = [descriptors[0]] + descriptors[2...]
        let arguments: [String]
        var variables: [String] = []
        switch kind {
        case .stack:
            guard let network, network.message.hasTAP, let tap = network.descriptors.last else { return }
            let own = IPv4Address(number: plan.ownAddress.v4)
            arguments = [
                StackProcessConstants.subcommand, network.message.datapath.rawValue, own.description,
            ]
            childDescriptors = [descriptors[0], tap]
            // Kill the process of the previous user-space TCP/IP stack first, so that it can't re-enable the TAP device's offloads.
            children.killAll(.stack)
            if mesh_set_tap_offloads(tap, 0) == 0 { variables = ["\(MESH_TAP_OFFLOADS_VARIABLE)=1"] }
        case .scripts: arguments = [ScriptProcessConstants.subcommand]
        case .http: arguments = [HTTPProcessConstants.subcommand]
        case .state:
            arguments = [StateProcessConstants.subcommand]
            UnixSocketPacket.send(StateProcessConstants.receipt, to: descriptors[0])
        }
        let spawnPlan = SidecarChildSpawnPlan(
            command: [plan.sidecar] + arguments, descriptors: childDescriptors, variables: variables,
            log: descriptors[1], launcher: launcher)
        children.start(kind, spawnPlan, in: userNamespace)
    }

    /// Handles the exit of `process`. Returns true if the process was a gateway sidecar that has been replaced, or a child
    /// process that was started at the sidecar's request.
    mutating func handleChildExit(_ process: pid_t, status: WaitStatus) -> Bool {
        guard let control = predecessors.removeValue(forKey: process) else {
            return children.handleChildExit(process, status: status)
        }
        close(control)
        return true
    }

    /// Makes the TAP device persistent, so that the kernel destroys the device asynchronously, together with its network
    /// namespace. Otherwise destroying the device would block the launcher's exit for about 30 ms.
    func makeTAPPersistent() {
        guard let network, network.message.hasTAP, let tap = network.descriptors.last else { return }
        mesh_keep_tap(tap)
    }

    /// Asks the sidecar to notify the workload's clients that the program is stopping. Returns false if the sidecar isn't ready
    /// or doesn't support this.
    func announceShutdownToClients() -> Bool {
        guard isReady, control >= 0, protocolLevel >= LaunchProtocolVersion.leaving else { return false }
        sendToSidecar(.leave)
        return true
    }

    func sendProgramExit(_ waitStatus: Int32) {
        sendToSidecar(.finish(waitStatus: waitStatus))
        stopReplacedGatewaySidecars()
    }

    func askSidecarToRecreateInstanceFiles() { if protocolLevel > 0 { sendToSidecar(.rewriteFiles) } }

    func askSidecarToStopDraining() {
        if protocolLevel >= LaunchProtocolVersion.draining { sendToSidecar(.stopDraining) }
    }

    private func sendStartMessage() {
        sendToSidecar(
            .start(
                plan.sidecarStartMessage(
                    incarnation: incarnation, digest: digest, currentConfiguration: reloadedConfiguration,
                    instanceOverride: instance)))
        guard !plan.configuration.isGateway else { return }
        for socket in plan.published { sendToSidecar(.published, descriptors: [socket]) }
    }

    /// The config in the instance's directory, including changes from `mesh reload`. Nil for the first sidecar, or if the file is
    /// unreadable or invalid.
    private var reloadedConfiguration: [UInt8]? {
        guard incarnation > 1 else { return nil }
        let file = plan.paths.instanceDirectory(plan.instance) + "/" + MeshPaths.configurationName
        return FileBytes.read(file).flatMap { (try? WorkloadConfiguration(canonical: $0)) == nil ? nil : $0 }
    }

    private func sendNetworkSetupToSidecar() {
        guard let network else { return }
        sendToSidecar(.network(network.message), descriptors: network.descriptors)
    }

    /// Sends a message. A failure normally means that the sidecar is exiting, which is handled when it is reaped.
    func sendToSidecar(_ message: LauncherMessage, descriptors: [Int32] = []) {
        guard control >= 0 else { return }
        UnixSocketPacket.send(message.encoded(), descriptors: descriptors, to: control)
    }
}
