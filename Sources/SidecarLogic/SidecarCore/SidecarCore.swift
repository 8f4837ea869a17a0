// The sidecar's core: names, sessions, permits and flows, as one state machine.
//
// Theory of operation
//
//   Inputs come in one at a time with the time; effects go out in the order in which the shell must
//   carry them out. Nothing here reads a clock, opens a socket or copies a flow's bytes.
//
//       name query ──▶ callee wanted ──▶ topic subscribed ──▶ announcement ──▶ dial
//                                                                               │
//       answer ◀── listeners opened ◀── VERDICTS ◀── HEAD and CALLS ◀── session established
//
//       workload dials a listener ──▶ decision ──▶ permit ──▶ stream opened ──▶ accepted ──▶ open
//       peer opens a stream       ──▶ decision ──▶ permit ──▶ delivered     ──▶ accepted ──▶ open
//
//   A flow is waiting (for an instance that takes it), opening (one has been asked), or open. It
//   holds a permit from opening on. Whatever may change a decision ends in `redecide`, which confirms or
//   revokes every live permit in one pass, before the shell reads another byte. A flow is cut at both
//   ends: by each end's own decision, and by the RESET that the first one sends.
//
//   Each session is kept alive by HEAD frames, one a third of the lease. A peer that falls silent for a
//   lease loses its flows, whatever its TCP connection says. New ones go by another session long before (+Silence).
//
//   The parts: SidecarCore+Names (questions, callees, listeners), +Dialling (announcements, dials), +Links
//   (sessions, heads, verdicts), +Instances (which of a callee's takes a flow), +Routes, +Experience and +Versions
//   (by what it is chosen), +Subsets and +InstanceNames (addresses of some instances), +Shown (what is told of them), +Reach (callees that can't be dialled),
//   +Questions (connections that find no listener), +Flows (permits and their ends), +Standing (certificates, announcing),
//   +Leaving (instances that are replaced), +Renewal (ends of certificates), +Configuration (reload), +Policy (the signed policy), MeshStatus (what
//   the admin socket shows).

import Identity
import Primitives
import SidecarProtocol
import Workloads

package struct SidecarCore {
    package let instance: InstanceID
    package let incarnation: UInt64
    var authorizer: Authorizer
    var credential: Credential?
    /// Why the newest attempt to renew the certificate failed; nil where none did since it came.
    package internal(set) var renewalProblem: String?
    /// Set before the first certificate comes.
    package var ranges = LaunchRanges()
    /// Set before the first certificate comes, where this instance has an address of its own.
    package var statement: InstanceStatement?
    var ownInstanceAddress: UInt32?
    /// Dials that wait for a session with the instance at their address.
    var instanceDials: [HeldDialID: UInt32] = [:]
    var addresses: VirtualAddresses?
    /// The table of an earlier incarnation, taken over once the trust domain is known.
    let restoredAddresses: VirtualAddresses?
    var endpoints = OwnEndpoints()
    var detours = Detours()
    /// The static key before the newest: a request to call back may have been sealed to it.
    var formerStaticKey: X25519KeyPair?
    var answeredCalls = PassedCalls()
    var callAllowance = TokenBucket(burst: Limits.callRequestsBurst, perSecond: Limits.callRequestsPerSecond)
    /// Requests to call back that weren't followed.
    package internal(set) var refusedCalls: UInt64 = 0
    var isNodeConnected = false
    var announcedSequence: UInt64 = 0

    var callees: [WorkloadName: Callee] = [:]
    var links: [LinkID: Link] = [:]
    var flows: [FlowHandle: Flow] = [:]
    /// The other instances of the own workload that hold its state; empty without one.
    var replicas: [InstanceID: Replica] = [:]
    /// The replicas that the state has been told it can speak to, each with the session that carries it.
    var reachedReplicas: [InstanceID: LinkID] = [:]
    var replicaPeersMaximum = Limits.replicaPeersMaximum
    var knownReplicasMaximum = Limits.knownReplicasMaximum
    /// The shell has a state that hears of replicas.
    var hasStateBegun = false
    var replicaTopic: TopicID?
    var channels = Channels()
    var queries: [QueryID: HeldQuery] = [:]
    /// Whether the datapath carries IPv6, once the shell has said so.
    var hasIPv6 = false
    var wantsIPv6 = false
    /// Ports of the own workload that refused their last delivery, or haven't been opened in time.
    var downPorts: Set<ServicePort> = []
    /// Ports that the program hasn't opened yet, and since when they are waited for.
    var startingPorts: [ServicePort: MonotonicTime] = [:]
    /// Workloads that have called this one, and the address by which the program last asked for their name.
    var callers: [WorkloadName: UInt32] = [:]
    var egress: EgressPolicy
    var egressNames = EgressNames()
    /// Where the workload's resolver looks for short names.
    package var searchDomains: [String] = []
    /// The own certificate is revoked, and nothing leaves the mesh.
    var isEgressRevoked = false
    var timers = TimerQueue<Timer, MonotonicTime>()
    var lastLink: UInt64 = 0
    var isStopping = false
    /// The policy's traffic splits, and randomness for the choices that they leave open.
    var splits: [WorkloadName: VersionShares] = [:]
    var chances: SeededRandom
    /// How many callers have been given a number.
    var callerCount: UInt32 = 0
    /// The runner says that callers aren't to find the program. A sidecar that takes over begins as if they were: the
    /// program runs already.
    var isWithheld: Bool
    /// Callers have been told that another instance takes this one's place.
    var isLeaving = false
    /// The program has exited, and its last bytes are being delivered.
    var isDraining = false
    /// The flows that the current input has cut, if their sockets may still deliver what has arrived.
    var cutSubjects: [FlowHandle: FlowSubject] = [:]
    /// Nil before the first certificate.
    var exchange: PolicyExchange<PolicyPeer>?
    /// The policy that the certificate names was being read when it was due.
    var isPolicyFloorProlonged = false
    /// The policy that `policyRead` brings, while it is handled.
    var readPolicy: ReadPolicy?
    /// A policy that came before the first certificate.
    var earlyPolicy: [UInt8]?
    /// The shell can't keep records as they come.
    package internal(set) var isRecordingPressed = false
    /// The workload's refused attempts.
    package internal(set) var refusals = RefusalTable()
    /// The shell tells of connections that found no listener.
    var seesRefusedDials = false
    /// How often callees were asked where they listen.
    var lastQuestion: UInt64 = 0

    /// When the program started, if its ports are discovered.
    var portsAwaitedSince: MonotonicTime?
    /// Since when each UDP socket is open that may be a mere client's.
    var clientPortsSince: [ServicePort: MonotonicTime] = [:]
    /// The `gatewayPorts` at which the program listens.
    var openGatewayPorts: Set<ServicePort> = []
    /// The rules that the port proxy decides by.
    package internal(set) var portProxyRules = PortProxyRules()
    /// The inputs of those rules: the epoch of decisions, whether records were kept, and the newest beacon.
    private var portProxyBasis: (DecisionEpoch, Bool, MonotonicTime?)?

    /// The time of the input that is being handled.
    var now: Now
    var effects: [Effect] = []

    enum Timer: Hashable {
        case query(QueryID)
        case wait(FlowHandle)
        case minute(FlowHandle)
        case redial(WorkloadName, InstanceID)
        case settling(WorkloadName)
        case answer(FlowHandle)
        case redialReplica(InstanceID)
        case listener(InstanceID)
        case call(WorkloadName, InstanceID)
        case awaitedCall(LinkID)
        case better(LinkID)
        case headDue(LinkID)
        case lease(LinkID)
        case peerExpiry(LinkID)
        case retirement(LinkID)
        case probe(ServicePort)
        case ownExpiry
        case renewal
        case renewalAlarm
        case announcement
        case policyAnswer
        case policyChange
        case policyFloor
        case egressName(String)
        case ports
        case question(WorkloadName)
        case word(LinkID)
        case replicaWord(LinkID)
        indirect case successor(WorkloadName, Subset?)
        case instanceDial(HeldDialID)

        /// Each flow sets and removes its three timers; see `CountedName`.
        func _rawHashValue(seed: Int) -> Int {
            switch self {
            case .wait(let flow): return flow._rawHashValue(seed: seed)
            case .minute(let flow): return flow._rawHashValue(seed: seed ^ 1 << 30)
            case .answer(let flow): return flow._rawHashValue(seed: seed ^ 1 << 29)
            default:
                var hasher = Hasher()
                hasher.combine(seed)
                hash(into: &hasher)
                return hasher.finalize()
            }
        }
    }

    /// - Parameters:
    ///   - gate: shared with nothing but the permits that this node issues.
    ///   - addresses: what an earlier incarnation had its shell persist; ignored where it can't be read.
    package init(
        configuration: WorkloadConfiguration, instance: InstanceID, incarnation: UInt64,
        addresses: [UInt8]?, gate: DecisionGate = DecisionGate(), now: Now
    ) {
        self.instance = instance
        self.incarnation = incarnation
        self.now = now
        // An instance's id is random, and so are the choices that begin with it.
        chances = SeededRandom(seed: instance.bytes.reduce(incarnation) { $0 &* 31 &+ UInt64($1) })
        authorizer = Authorizer(configuration: configuration, gate: gate)
        egress = EgressPolicy(configuration)
        isWithheld = configuration.readiness != nil && incarnation <= 1
        restoredAddresses = addresses.flatMap { try? VirtualAddresses(canonical: $0) }
    }

    package var configuration: WorkloadConfiguration { authorizer.configuration }
    package var decisionEpoch: DecisionEpoch { authorizer.gate.epoch }
    package var ownAddress: IPAddress? {
        (ownInstanceAddress ?? addresses?.address(of: configuration.workload)).map { IPAddress(v4: $0) }
    }

    /// Where a delivery goes. Mutating, like all of the shell's per-flow queries: a non-mutating call would copy the core.
    package mutating func place(of port: ServicePort) -> (address: IPAddress?, port: UInt16) {
        (ownAddress, authorizer.configuration.programPort(of: port).port)
    }

    /// When the shell must hand in `.deadline`, unless another input comes first.
    package var nextDeadline: MonotonicTime? {
        mutating get { timers.next }
    }

    package mutating func handle(_ input: Input, at now: Now, effects: inout [Effect]) {
        let offset = self.now.clockOffset
        self.now = now
        swap(&self.effects, &effects)
        defer { swap(&self.effects, &effects) }
        if !cutSubjects.isEmpty { cutSubjects.removeAll(keepingCapacity: cutSubjects.capacity <= 64) }
        // Detect a clock step that the shell hasn't reported.
        if abs(now.clockOffset &- offset) > SidecarCore.stepMilliseconds { clockStepped() }
        handle(input)
        fireTimers()
        let basis = (decisionEpoch, isUnrecordable, authorizer.policy?.freshUntil)
        if portProxyBasis.map({ $0 != basis }) ?? true {
            portProxyBasis = basis
            adaptPortProxy()
        }
    }

    private mutating func handle(_ input: Input) {
        switch input {
        case .credential(let credential): adopt(credential)
        case .renewalFailed(let problem): renewalFailed(problem)
        case .policy(let bytes): policyCame(bytes)
        case .policyRead(let result, let head): policyRead(result, as: head)
        case .beacon(let bytes): beaconCame(bytes)
        case .nodePolicy(let message): policyMessage(message, from: .node)
        case .listening(let endpoints, let relays, let callable, let zone):
            announce(at: OwnEndpoints(all: endpoints, relays: relays, callable: callable, zone: zone))
        case .detours(let places, let isOpen): detours = Detours(endpoints: places, isOpen: isOpen)
        case .configuration(let configuration): adopt(configuration)
        case .hasIPv6:
            wantsIPv6 = true
            openIPv6()
        case .nodeConnected: nodeConnected()
        case .announcement(let bytes, let certificates): announced(bytes, certificates)
        case .tombstone(let bytes): buried(bytes)
        case .callRequested(let sealed, let issuer, let places): callRequested(sealed, issuer, places)
        case .nameQuery(let query, let question): asked(query, question)
        case .wanted(let name): want(name)
        case .seesRefusedDials: seesRefusedDials = true
        case .dialHeld(let id, let dial): held(id, dial)
        case .portsSeen(let link): portsSeen(by: link)
        case .dialRefused(let dial): refused(dial)
        case .pinged(let address): pinged(address)
        case .workloadDialled(let flow, let source, let destination, let flowProtocol):
            dialled(flow, source, destination, flowProtocol)
        case .linkEstablished(let link, let peer, let path): established(link, peer, path)
        case .linkRenewed(let link, let peer): renewed(link, peer)
        case .linkClosed(let link, let reason, let detail): closed(link, reason, detail)
        case .frame(let link, let frame): received(frame, on: link)
        case .inboundOpen(let flow, let link, let stream, let open): opened(flow, link, stream, open)
        case .streamOpened(let flow, let stream): streamOpened(flow, stream)
        case .offerFailed(let flow, let link, let reason): offerFailed(flow, link, reason)
        case .delivered(let flow): delivered(flow)
        case .deliveryFailed(let flow, let reason): deliveryFailed(flow, reason)
        case .flowEnded(let flow, let reason): ended(flow, reason)
        case .lookedUp(let host, let result): lookedUp(host, result)
        case .egressAttempted(let source, let destination, let flowProtocol, let isAllowed):
            egressAttempted(source, destination, flowProtocol, isAllowed)
        case .egressEnded(let source, let destination, let flowProtocol, let sent, let received, let why):
            egressEnded(source, destination, flowProtocol, sent: sent, received: received, why)
        case .probed(let port, let isUp): probed(port, isUp)
        case .stateBegan: stateBegan()
        case .stateEnded: stateEnded()
        case .replicate(let message, let replica): replicate(message, to: replica)
        case .cameToPortProxy(let reports): cameToPortProxy(reports)
        case .clientCame(let flow, let client, let line): clientCame(flow, client, by: line)
        case .leaving: beginLeaving()
        case .programExited: startDraining()
        case .cutCalls(let name, let port): cutCalls(to: name, port)
        case .listens(let listeners): listens(on: listeners)
        case .recordsPressed(let isPressed): recordsPressed(isPressed)
        case .clockStepped: clockStepped()
        case .readiness(let isReady): readiness(isReady)
        case .deadline: break
        case .stop: stop()
        }
    }

    private mutating func fireTimers() {
        while let timer = timers.popDue(at: now.monotonic) {
            switch timer {
            case .query(let query): queryTimedOut(query)
            case .wait(let flow): cut(flow, .unreachable, tellPeer: true)
            case .minute(let flow): minutePassed(flow)
            case .redial(let callee, _): connect(callee)
            case .settling(let callee): settlingDue(callee)
            case .answer(let flow): answerOverdue(flow)
            case .redialReplica(let instance): connectReplica(instance)
            case .listener(let instance): listenerDue(instance)
            case .call(let name, let instance): callDue(name, instance)
            case .awaitedCall(let link): awaitedCallDue(link)
            case .better(let link): betterWayDue(link)
            case .headDue(let link): stateHead(on: link)
            case .lease(let link): leaseEnded(link)
            case .peerExpiry(let link): peerExpiryDue(link)
            case .ownExpiry: ownExpiryDue()
            case .retirement(let link): retirementDue(link)
            case .probe(let port): probeDue(port)
            case .renewal: renewalDue()
            case .renewalAlarm: renewalAlarmDue()
            case .announcement: register()
            case .policyAnswer: policyAnswerDue()
            case .policyChange: policyTimeCame()
            case .policyFloor: policyFloorDue()
            case .egressName(let host): lookUpAgain(host)
            case .ports: lookForPorts()
            case .question(let callee): questionDue(callee)
            case .word(let link): wordDue(link)
            case .replicaWord(let link): replicaWordDue(link)
            case .successor(let callee, let subset): successorDue(callee, subset)
            case .instanceDial(let dial): releaseInstanceDial(dial)
            }
        }
    }

    mutating func log(_ level: LogLevel, _ text: String) { effects.append(.log(level, text)) }
}

// MARK: - What it holds

extension SidecarCore {
    /// A workload that `calls` names.
    struct Callee {
        var interest: CallInterest
        var address: UInt32
        /// Set where `calls` names no port, or a query or a connection asked for it; for the rest of the run.
        var isWanted = false
        var topic: TopicID?
        var providers: [InstanceID: Provider] = [:]
        /// The sessions that flows may take, one per instance; where they are equal the first is taken.
        var sessions: [LinkID] = []
        /// The callee's instances have said what they allow, or had their time to: nothing waits for more of them.
        var isSettled = false
        var listeners: Set<ServicePort> = []
        var queries: [QueryID] = []
        /// When the first of the queries came that the callee hasn't answered.
        var askedAt: MonotonicTime?
        var waiting: [FlowHandle] = []
        /// The error of the last dial, until one succeeds.
        var problem: String?
        var routes = CalleeRoutes()
        var held = HeldDials()
        /// Ports of an instance that has left, at which flows wait for its successor.
        var awaited: Set<ServicePort> = []
    }

    /// A question that waits for its callee's verdicts.
    struct HeldQuery {
        enum Subject {
            /// The workload, by the name that the program has asked for.
            case workload(String)
            case version(VersionPrefix)
            case list
            /// `otherwise` is looked up outside the mesh where no instance has the label.
            case instance(String, otherwise: String?)
        }

        var name: WorkloadName
        var subject: Subject
        var wantsV6: Bool
    }

    /// An instance that announced itself.
    struct Provider {
        var announcement: Announcement
        var certificate: Certificate
        /// The host's name, by its issuer's certificate.
        var host: String?
        var expiry: MonotonicTime
        /// The dial that is under way.
        var link: LinkID?
        var failures: UInt64 = 0
        /// How often it was asked to call back, since it was last reached.
        var requests: UInt64 = 0
    }

    struct Link {
        /// A caller's question where the program listens.
        struct Question {
            var number: UInt64
            /// The program's ports have been checked since the question came.
            var isSeen = false
        }

        enum Phase {
            case dialling(WorkloadName, InstanceID)
            /// Another instance of the own workload.
            case diallingReplica(InstanceID)
            /// A subscriber of channels.
            case diallingListener(InstanceID)
            /// An instance was asked to connect.
            case awaitingCall(WorkloadName, InstanceID)
            case established
        }

        var phase: Phase
        /// Nil while dialling.
        var session: SessionPeer?
        var peer: Authorizer.Peer?
        var establishedAt: MonotonicTime
        var path = LinkPath.direct
        /// Why the path isn't direct.
        var obstacle: String?
        /// Gave way to another session with the same instance; see `retire`.
        var isRetired = false
        /// Number of the peer's trust bundle; nil until it says so, which the first version never does.
        var peerBundle: UInt64?
        /// Our ports that the peer's `calls` name; nil until it states them.
        var interest: CallInterest?
        /// The peer's question, until it is answered.
        var question: Question?
        /// The peer has answered a question by its number.
        var answersQuestions = false
        var sentVerdicts: Verdicts?
        /// The peer's latest verdicts on our calls; nil before the first.
        var verdicts: Verdicts?
        var hearing = Liveness()
        var ways = Ways()
        var flows: [StreamID: FlowHandle] = [:]
        var route = LinkRoute()
        /// Set while the session carries our workload's state between two replicas.
        var replicaPermit: FlowPermit?
        /// Since when a message from the replica at the other end is awaited.
        var stateAwaited: MonotonicTime?
        /// Denied ports that are on record, with the epoch of their record.
        var denied: Set<ServicePort> = []
        var deniedEpoch: UInt64 = 0
    }

    struct Flow {
        enum Phase { case waiting, opening, open }

        let direction: FlowDirection
        /// Equal at both ends; nil before the flow has a stream.
        var id: FlowID?
        /// The workload at the other end.
        let workload: WorkloadName
        let port: ServicePort
        let source: Endpoint
        let destination: Endpoint
        var phase: Phase
        var link: LinkID?
        var stream: StreamID?
        var permit: FlowPermit?
        /// The flow is only offered so far: the instance has none of its bytes, and another may take it.
        var isOffered = false
        /// Sessions whose instance didn't take it, and the last one's reason.
        var refusals: Set<LinkID> = []
        var refusal: CloseReason?
        var rule = ""
        var since: MonotonicTime
        var route = FlowRoute()
        /// The line of `publish` by which its client came; nil for flows of the own program.
        var entrance: Publication?
    }
}
