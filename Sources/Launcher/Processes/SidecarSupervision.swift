// The sidecar of one launch, through all its incarnations.
//
// Theory of operation
//
//   first: EarlyLaunch ──► ready ──► ended ──► pause ──► started by the launcher ──► ready …
//
//   A sidecar that ends while the workload lives is replaced, under the next incarnation number, and told
//   everything that the first was told, with the same descriptors. The pause doubles from 10 ms to 1 s,
//   and begins again once a sidecar has served for a while. The launcher never gives up.
//
//   The next one may be of another release. It first states its protocol level; one that doesn't is of an early release, and is
//   treated as it was then.
//
//   A gateway that hands over lives on beside the next one, until its last client has gone. Callees keep one session for
//   each instance id, so the next one gets another id. The id's first half, which names the directory, stays.

import CLinuxShims
import Glibc
import Identity
import Primitives
import SystemIO
import Workloads

struct SidecarSupervision {
    static let pauseMinimum: UInt64 = 10_000_000
    static let pauseMaximum: UInt64 = 1_000_000_000
    /// A sidecar that has served for so long, in nanoseconds, isn't failing at its start.
    static let settled: UInt64 = 5_000_000_000
    /// The time within which a sidecar states its protocol level, if it does.
    static let wordTimeout: UInt64 = 2_000_000_000

    /// 0 while none runs.
    private(set) var processID: pid_t
    /// The launcher's end; -1 while none runs.
    private(set) var control: Int32
    private(set) var isReady = false
    /// When the next one is due, in nanoseconds.
    private var restartAt: UInt64?
    /// When a silent sidecar is taken for one of an early release; nil if that doesn't matter.
    private var wordBy: UInt64?
    /// The sidecar's `LaunchProtocolLevel`; 0 until it has stated it.
    private var speech: UInt64 = 0
    private var kept = RetainedSockets()

    private let plan: LaunchPlan
    private let log: Int32?
    private let digest: GrantedExecutable?
    private var incarnation: UInt64 = 1
    private var pause = SidecarSupervision.pauseMinimum
    private var readySince: UInt64 = 0
    /// User namespace A.
    let userNamespace: Int32
    private var network: (message: SidecarNetwork, descriptors: [Int32])?
    private var workload: pid_t?
    var children = SidecarChildren()
    /// Gateways that have handed over, with the launcher's ends of their sockets.
    private var predecessors: [pid_t: Int32] = [:]
    /// Nil while the sidecar has the launch's own id.
    private var instance: InstanceID?

    /// - Parameters:
    ///   - log: where sidecars write; nil for the launcher's own streams.
    init(plan: LaunchPlan, first: FirstSidecar, log: Int32?, digest: GrantedExecutable?) {
        self.plan = plan
        processID = first.processID
        control = first.control
        userNamespace = first.userNamespace
        self.log = log
        self.digest = digest
        Descriptors.makeNonBlocking(control)
        begin()
    }

    /// Whether a connection of the program waits for a sidecar to accept it.
    var hasWaitingCalls: Bool { kept.hasWaitingConnection }

    // MARK: What the launcher learns

    mutating func becameReady(at now: UInt64) {
        isReady = true
        readySince = now
    }

    /// - Parameter descriptors: W, M (veth), TAP (where there is one).
    mutating func networkIsMade(_ message: SidecarNetwork, descriptors: [Int32]) {
        network = (message, descriptors)
        sendNetwork()
    }

    /// - Parameter socket: of M, by which calls can be held there.
    mutating func dialsCanBeHeld(by socket: Int32) {
        kept.dials.socket = socket
        holdDials()
    }

    /// - Parameter socket: the same of W.
    mutating func packetsCanBeHeld(by socket: Int32) {
        kept.packets.socket = socket
        holdPackets()
    }

    mutating func speaks(_ version: UInt64) {
        guard speech == 0, version > 0 else { return }
        speech = version
        send(.speaks(LaunchProtocolLevel.own))
        if wordBy != nil { introduce() }
        holdDials()
        holdPackets()
    }

    mutating func keep(_ name: String, _ descriptors: [Int32]) {
        if let descriptor = descriptors.first { kept.keep(name, descriptor) }
    }

    mutating func release(_ name: String) { kept.release(name) }

    func goOn(_ dial: UInt32) { kept.dials.judge(dial, passes: true) }

    func judge(_ packet: UInt32, passes: Bool) { kept.packets.judge(packet, passes: passes) }

    mutating func workloadRuns(_ process: pid_t) {
        workload = process
        send(.workload(processID: process))
    }

    /// The sidecar has closed its end of the socket: it has ended, or is ending.
    mutating func hungUp() {
        if control >= 0 { close(control) }
        control = -1
    }

    mutating func handsOver(at now: UInt64) {
        guard plan.configuration.isGateway, isReady, control >= 0 else { return }
        predecessors[processID] = control
        control = -1
        var bytes = plan.instance.bytes
        for index in 0..<8 { bytes[8 + index] ^= UInt8(truncatingIfNeeded: incarnation >> (8 * index)) }
        instance = InstanceID(bytes)
        ended(at: now, inOrder: true)
    }

    func endPredecessors() {
        for control in predecessors.values {
            Packet.send(LauncherMessage.finish(waitStatus: 0).encoded(), to: control)
        }
    }

    /// The process is gone.
    ///
    /// - Parameter inOrder: it has made way for the next one, which is no sign of a failure.
    mutating func ended(at now: UInt64, inOrder: Bool) {
        if isReady, inOrder || now &- readySince >= SidecarSupervision.settled {
            pause = SidecarSupervision.pauseMinimum
        }
        if control >= 0 { close(control) }
        control = -1
        processID = 0
        speech = 0
        wordBy = nil
        kept.sidecarEnded()
        children.end(nil)
        isReady = false
        restartAt = now &+ pause
        // If no sidecar stays up, the program gets errors instead of waiting for the next.
        if pause == SidecarSupervision.pauseMaximum { kept.giveUp() }
        pause = min(pause * 2, SidecarSupervision.pauseMaximum)
    }

    // MARK: Actions

    /// When `act` is to be called, in nanoseconds.
    var next: UInt64? { [nextStart, wordBy].compactMap { $0 }.min() }

    /// The last sidecar's state holds its directory's lock until it is gone. A sidecar beside it would take another directory.
    private var nextStart: UInt64? { children.has(.state) ? nil : restartAt }

    mutating func act(at now: UInt64, launcher: pid_t) throws(LaunchFailure) {
        if let wordBy, now >= wordBy {
            kept.giveUp()
            introduce()
        }
        if let nextStart, now >= nextStart { try restart(at: now, launcher: launcher) }
    }

    /// Starts the next incarnation. A failure is tried again after the next pause.
    private mutating func restart(at now: UInt64, launcher: pid_t) throws(LaunchFailure) {
        restartAt = now &+ pause
        guard network != nil || plan.configuration.isGateway else { return }
        let (own, theirs) = try Packet.pair()
        defer { close(theirs) }
        let seed = SidecarSpawnPlan(executable: plan.sidecar, control: theirs, log: log, launcher: launcher)
        do throws(LaunchFailure) {
            processID = try seed.start(in: userNamespace)
        } catch {
            close(own)
            throw error
        }
        incarnation += 1
        restartAt = nil
        control = own
        Descriptors.makeNonBlocking(control)
        begin()
        // Sockets that the sidecar would open itself may be open here.
        if kept.isEmpty { introduce() } else { wordBy = now &+ SidecarSupervision.wordTimeout }
    }

    /// Tells a later sidecar what the first was told by and by.
    private mutating func introduce() {
        wordBy = nil
        if speech >= LaunchProtocolLevel.keeping { kept.handOver { send(.kept($0), [$1]) } }
        sendNetwork()
        if let workload { send(.workload(processID: workload)) }
    }

    private mutating func holdDials() {
        guard speech >= LaunchProtocolLevel.keeping, network != nil, let dials = kept.dials.begin(own: 0)
        else {
            return
        }
        send(.dials, [dials])
    }

    private mutating func holdPackets() {
        guard speech > 0 else { return }
        guard speech >= LaunchProtocolLevel.judging else { return kept.packets.end() }
        if let packets = kept.packets.begin(own: plan.ownAddress.v4) { send(.packets, [packets]) }
    }

    /// Starts a process that the sidecar asks for.
    ///
    /// - Parameter descriptors: its end of the channel, its log, and any that it needs besides. The caller closes them.
    mutating func start(_ kind: SidecarChildren.Kind, _ descriptors: [Int32], launcher: pid_t) {
        guard descriptors.count >= 2 else { return }
        var given: [Int32] = [descriptors[0]] + descriptors[2...]
        let arguments: [String]
        var variables: [String] = []
        switch kind {
        case .stack:
            guard let network, network.message.hasTAP, let tap = network.descriptors.last else { return }
            let own = IPv4Address(number: plan.ownAddress.v4)
            arguments = [StackLaunch.subcommand, network.message.datapath.rawValue, own.description]
            given = [descriptors[0], tap]
            // First, so that the former stack can't turn them on again.
            children.end(.stack)
            if mesh_set_tap_offloads(tap, 0) == 0 { variables = ["\(MESH_TAP_OFFLOADS_VARIABLE)=1"] }
        case .scripts: arguments = [ScriptLaunch.subcommand]
        case .state:
            arguments = [StateLaunch.subcommand]
            Packet.send(StateLaunch.receipt, to: descriptors[0])
        }
        let seed = SidecarChildSpawnPlan(
            command: [plan.sidecar] + arguments, descriptors: given, variables: variables,
            log: descriptors[1], launcher: launcher)
        children.start(kind, seed, in: userNamespace)
    }

    /// - Returns: false where the process is none that was started for a sidecar.
    mutating func reapedChild(_ process: pid_t, status: WaitStatus) -> Bool {
        guard let control = predecessors.removeValue(forKey: process) else {
            return children.reaped(process, status: status)
        }
        close(control)
        return true
    }

    /// Leaves the TAP to its namespace, which the kernel takes down in the background. Otherwise the
    /// launcher's exit would wait for that, some 30 ms.
    func leaveTAP() {
        guard let network, network.message.hasTAP, let tap = network.descriptors.last else { return }
        mesh_keep_tap(tap)
    }

    /// Asks the sidecar to tell its callers that the program is about to end. False: it can't.
    func leave() -> Bool {
        guard isReady, control >= 0, speech >= LaunchProtocolLevel.leaving else { return false }
        send(.leave)
        return true
    }

    func finish(_ waitStatus: Int32) {
        send(.finish(waitStatus: waitStatus))
        endPredecessors()
    }

    func directoryWasRenewed() { if speech > 0 { send(.rewriteFiles) } }

    func stopDraining() { if speech >= LaunchProtocolLevel.draining { send(.stopDraining) } }

    private func begin() {
        send(
            .start(
                plan.sidecarStart(incarnation: incarnation, digest: digest, current: reloaded, as: instance)))
        guard !plan.configuration.isGateway else { return }
        for socket in plan.published { send(.published, [socket]) }
    }

    /// The config as `mesh reload` has changed it since the launch, saved by the last sidecar.
    private var reloaded: [UInt8]? {
        guard incarnation > 1 else { return nil }
        let file = plan.paths.instanceDirectory(plan.instance) + "/" + MeshPaths.configurationName
        return FileBytes.read(file).flatMap { (try? WorkloadConfiguration(canonical: $0)) == nil ? nil : $0 }
    }

    private func sendNetwork() {
        guard let network else { return }
        send(.network(network.message), network.descriptors)
    }

    /// A sidecar that can't be told is dead or dying, which is seen elsewhere.
    func send(_ message: LauncherMessage, _ descriptors: [Int32] = []) {
        guard control >= 0 else { return }
        Packet.send(message.encoded(), descriptors: descriptors, to: control)
    }
}
