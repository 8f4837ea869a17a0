// The driver: it owns the sidecar's core, feeds it what happens and carries out what it decides.
//
// Theory of operation
//
//       launcher ─▶┐                         ┌▶ name service, listeners, deliveries
//        issuer ──▶│   feed ─▶ SidecarCore ─▶   │▶ links to peers
//          node ──▶│        (the core)       │▶ node, issuer
//      workload ──▶│                         │▶ records, addresses, log
//         peers ──▶┘                         └▶ the end
//
//   All of it runs on one event loop, the process's main thread. An effect may cause an input while the
//   effects before it are still being carried out; such inputs wait until all of them are done, so that
//   the core sees one thing after the other and effects keep their order.
//
//   A flow's bytes don't come by here: FlowSocket and PeerLink pass them to each other.

import CLinuxShims
import Glibc
import Identity
import Logging
import NIOCore
import Primitives
import ReplicatedState
import SidecarLogic
import SidecarProtocol
import StateFiles
import SystemIO
import Transport
import Workloads

final class Driver {
    let loop: any EventLoop
    let launch: SidecarStart
    let paths: MeshPaths
    let workload: WorkloadName
    let logger: Logger
    let records: RecordWriter
    /// This driver, once it has begun: the record writer's thread reports to it.
    let recordsOwner: NIOLoopBoundBox<Driver?>
    let startedAt = Now.current()

    var core: SidecarCore
    /// Inputs that came while another was being handled.
    private var inputs: [SidecarCore.Input] = []
    private var effects: [SidecarCore.Effect] = []
    private var isHandling = false
    private var timer: Scheduled<Void>?
    private var timerDeadline: MonotonicTime?

    // MARK: Parts

    /// The thread's stock of sockets; set before anything can ask for it.
    var sockets: NamespaceThread!
    lazy var names = NameService(loop: loop) { [unowned self] query, question in
        guard credentials != nil else { return earlyQueries.append(.nameQuery(query, question)) }
        feed(.nameQuery(query, question))
    }
    /// The workload's sockets on this event loop; set as `sockets` is.
    var socketEvents: SocketEvents!
    lazy var meshListeners = MeshListeners(sockets: sockets, loop: loop) { [unowned self] in
        tellLauncher($0, $1)
    }
    lazy var listeners = Listeners(events: socketEvents, sockets: meshListeners) { [unowned self] in
        dialled($0, local: $1, remote: $2)
    }
    /// The workload's dials that found no listener, held until their callee has been asked.
    var heldDials: [HeldDialID: () -> Void] = [:]
    var lastHeldDial: UInt64 = 0
    /// Whether the kernel holds such dials in M.
    var holdsDials = false
    var datagramListeners: [Endpoint: DatagramListener] = [:]
    lazy var callerPorts = CallerPorts { [unowned self] in datagramListeners[$0] != nil }
    lazy var ownPorts = OwnPorts(sockets: sockets, events: socketEvents)
    /// Nil without `lan: discover`.
    var discovery: DiscoveryRelay?
    /// The flows that are UDP associations.
    var associations: Set<FlowHandle> = []
    var isSweepScheduled = false
    var associationsClearedAt = MonotonicTime(nanoseconds: 0)
    /// Sockets for ICMP port unreachable; made at their first use.
    var errorSockets: [SocketKind: Int32] = [:]
    var peerListener: PeerListener?
    /// This host's zone, as its node reports it.
    var zone: Zone?
    var admin: AdminSocket?
    var hostNameServersReadAt = MonotonicTime(nanoseconds: 0)
    var credentials: CredentialSource?
    var isAskingIssuer = false
    var isNodeConnected = false
    var search = NodeSearch()
    lazy var issuer = IssuerClient(path: paths.issuerSocket, eventLoop: loop)
    lazy var topics = NodeClient(
        path: paths.topicsSocket, instanceDirectory: instanceDirectory,
        launcherProcessID: Driver.launcherProcessID, eventLoop: loop
    ) { [unowned self] in handle($0) }

    // MARK: The TAP

    var tap: Int32?
    var stack: StackClient?
    var stackCounters = StackCounters()
    /// A process that carried connections is gone.
    var hasLostStack = false
    /// Endpoints that were allowed before the stack existed.
    var earlyAllowances: [(Endpoint, MonotonicTime?)] = []
    var earlyRanges: [(EgressRange, MonotonicTime?)] = []
    /// Peers' ports that the workload may dial, on `slirp`.
    var stackListeners: Set<StackListener> = []
    /// The flows whose sockets lead to the stack.
    var stackFlows: [StackQuestionID: FlowSocket] = [:]
    var stackDatagrams: [Endpoint: DatagramListener] = [:]
    lazy var resolver = HostResolver(loop: loop)

    /// Asks the kernel where the workload listens; made at its first use.
    var diagnosis: Int32?

    // MARK: Published ports

    var portProxy: PortProxy?
    var publishedSockets: [Int32] = []
    /// The TCP listeners that were shut down at the program's exit. The port proxy knows its connections' rules by them.
    var closedPorts: [(line: Publication, socket: Int32)] = []
    let substitutes = SharedSubstituteAddresses()
    /// Whether the launch has no program.
    let isGateway: Bool
    var gatewaySockets = GatewaySockets()
    /// The UDP sockets of lines that lead to callees.
    var publishedDatagrams: [Int32: PublishedDatagrams] = [:]
    /// The flows of clients from outside to callees.
    var clients: [FlowHandle: OutsideClient] = [:]

    // MARK: State

    var stateSlot: StateSlot?
    /// How a strong state's group begins.
    var stateFounding: GroupFile.Beginning?
    var leadsState = false
    var stateTrouble: GroupTrouble?
    var state: StateService?
    lazy var channels = ChannelHub(self)
    /// True until the state has read its files, or the launch stops waiting for that.
    var isStateAwaited = false
    /// Since when the program's start has waited for callees alone.
    var calleesAwaitedSince: NIODeadline?
    var calleesTimer: Scheduled<Void>?

    // MARK: Flows and links

    var links: [LinkID: PeerLink] = [:]
    var acceptedLinkCount: UInt64 = 0
    /// Links that wait for a callee to connect back.
    var awaitedCalls: [CallNumber: (link: LinkID, target: DialTarget)] = [:]
    var handshakes = HandshakeSlots<LinkID>()
    /// Before this time, a failed handshake is counted and not logged.
    var nextHandshakeWarning = MonotonicTime(nanoseconds: 0)
    var isCipherPrepared = false
    var flows: [FlowHandle: any WorkloadFlow] = [:]
    /// The number of flows that have borrowed the caller's connection.
    var borrowedCount = 0
    /// The number of sockets that still deliver the bytes of an ended flow.
    var closingCount = 0
    /// Whether peers were told that this sidecar borrows connections.
    var isBorrowing = true
    var deliveries: [FlowHandle: Delivery] = [:]
    /// Flows that an instance of their callee was asked for, and hasn't taken yet.
    var offers: [FlowHandle: Offer] = [:]
    private var lastFlow: UInt64 = 0
    /// The stream whose opening the core is deciding on.
    var opening: (flow: FlowHandle, link: LinkID, stream: StreamID, lendsSocket: Bool)?
    /// The first certificate waits for the namespaces. With it peers come, and until then the sidecar can neither see
    /// which ports are open nor deliver a flow.
    var earlyCredential: Credential?
    /// A running program's name queries wait for the first certificate, without which the core knows no callee.
    var earlyQueries: [SidecarCore.Input] = []

    // MARK: Life

    var stage = Stage.starting
    var network: SidecarNetwork?
    var workloadProcess: Int32?
    /// Until then a port that has never been up is one that the workload is about to open.
    var startTimeout = NIODeadline.distantFuture
    var portsSeenUp: Set<ServicePort> = []
    var isOrphan = false
    /// `LaunchProtocolLevel`; 0 for a launcher that hasn't said it.
    var launcherSpeech: UInt64 = 0
    /// This sidecar is making way for the next one.
    var isReplaced = false
    var isTrimScheduled = false
    lazy var idleMemory = IdleMemory(eventLoop: loop)
    var metrics = FlowMetrics()
    /// Nil where the config names no collector.
    var spans: SpanExporter?
    /// At most one at a time.
    var drill: DrillRun?
    var counters = SidecarCounters()
    var cutLatencies = CutLatencies()
    /// The change to the policy in force; nil while that is the first policy this sidecar has known.
    var policyChange: PolicyChange?
    /// Flows that peers ended for want of permission, since the last change of policy, oldest first.
    var recentCuts: [(flow: FlowID?, time: MonotonicTime)] = []
    /// When the current input came, or was due: cuts are measured from then.
    var handledSince = MonotonicTime(nanoseconds: 0)
    /// A peer's reset of a flow is being handled.
    var isHandlingReset = false

    enum Stage { case starting, ready, stopping }
    /// Set once the program has exited.
    var drain: DrainState?
    /// Whether this sidecar has started to end, with its program or for its successor.
    var isEnding: Bool { drain != nil || stage == .stopping }

    init(launch: SidecarStart, configuration: WorkloadConfiguration, loop: any EventLoop, logger: Logger) {
        self.launch = launch
        self.loop = loop
        self.logger = logger
        workload = configuration.workload
        isGateway = configuration.isGateway
        paths = MeshPaths(
            runtime: launch.runtimeDirectory, state: launch.stateDirectory, config: launch.configDirectory,
            cache: launch.stateDirectory)
        let directory = paths.instanceDirectory(launch.instance)
        core = SidecarCore(
            configuration: configuration, instance: launch.instance, incarnation: launch.incarnation,
            addresses: launch.incarnation > 1
                ? FileBytes.read(
                    directory + "/" + MeshPaths.addressesName, limit: Limits.smallFileBytesMaximum)
                : nil,
            gate: DecisionGate(clock: { MonotonicTime.current() }), now: startedAt)
        core.ranges = LaunchRanges(
            file: FileBytes.read(directory + "/" + LaunchRanges.fileName, limit: Limits.smallFileBytesMaximum)
        )
        core.statement = FileBytes.read(
            directory + "/" + InstanceStatement.fileName, limit: Limits.smallFileBytesMaximum
        )
        .flatMap { InstanceStatement(parsing: $0) }
        core.searchDomains = SearchDomains.read(
            FileBytes.read(directory + "/resolv.conf", limit: Limits.smallFileBytesMaximum) ?? [],
            host: FileBytes.read("/proc/sys/kernel/hostname", limit: Limits.smallFileBytesMaximum) ?? [])
        let owner = NIOLoopBoundBox<Driver?>.makeEmptyBox(eventLoop: loop)
        recordsOwner = owner
        records = RecordWriter(
            path: paths.recordsFile(configuration.workload, launch.instance),
            fileBytes: configuration.recordBound.fileBytes,
            sweeper: RecordSweeper(
                paths: paths, workload: configuration.workload, instance: launch.instance,
                bound: configuration.recordBound, rights: configuration.rights),
            signer: RecordSigner(instance: launch.instance, incarnation: launch.incarnation),
            warn: { logger.error("\($0)") },
            pressed: { isPressed in
                loop.execute { owner.value?.feed(.recordsPressed(isPressed)) }
            })
    }

    var range: MeshRange { core.ranges.own }
    var instanceDirectory: String { paths.instanceDirectory(launch.instance) }

    func nextFlow() -> FlowHandle {
        lastFlow += 1
        return FlowHandle(number: lastFlow)
    }

    // MARK: Inputs and time

    /// Hands one input to the core, or queues it behind the one that is being handled.
    func feed(_ input: SidecarCore.Input) {
        guard !isHandling else { return inputs.append(input) }
        isHandling = true
        handle(input)
        var index = 0
        while index < inputs.count {
            handle(inputs[index])
            index += 1
        }
        inputs.removeAll(keepingCapacity: inputs.capacity <= 64)
        isHandling = false
        armTimer()
        checkCallees()
    }

    private func handle(_ input: SidecarCore.Input) {
        let now = Now.current()
        isHandlingReset = false
        switch input {
        case .inboundOpen(let flow, let link, let stream, let open):
            opening = (flow, link, stream, open.lendsSocket)
        case .frame(_, .reset): isHandlingReset = true
        default: break
        }
        // The moment at which this input ends permissions: a deadline's own time, else now.
        handledSince = now.monotonic
        if case .deadline = input, let due = core.nextDeadline { handledSince = min(due, now.monotonic) }
        var effects: [SidecarCore.Effect] = []
        swap(&effects, &self.effects)
        if mayChangePolicy(input) {
            let before = core.signedPolicy?.head
            core.handle(input, at: now, effects: &effects)
            if let head = core.signedPolicy?.head, head != before { begin(head) }
        } else {
            core.handle(input, at: now, effects: &effects)
        }
        for effect in effects { perform(effect) }
        effects.removeAll(keepingCapacity: effects.capacity <= 64)
        swap(&effects, &self.effects)
        opening = nil
    }

    /// A timer that is due earlier than needed stays: it finds nothing to do and sets itself again.
    private func armTimer() {
        guard let deadline = core.nextDeadline else { return }
        if let timerDeadline, timerDeadline <= deadline { return }
        timer?.cancel()
        timerDeadline = deadline
        let duration = deadline - MonotonicTime.current()
        let delay = TimeAmount.nanoseconds(Int64(clamping: duration.nanoseconds))
        let bound = NIOLoopBound(self, eventLoop: loop)
        timer = loop.scheduleTask(in: delay) { bound.value.timerFired() }
    }

    private func timerFired() {
        timer = nil
        timerDeadline = nil
        feed(.deadline)
        if flows.isEmpty { idleMemory.worked() }
    }
}
