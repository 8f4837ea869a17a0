// The sidecar's core: a state machine for name resolution, sessions, permits and flows.
//
// Theory of operation
//
//   The shell (the I/O layer) passes in one input at a time, with the current time, and performs the
//   resulting effects in order. The core never reads a clock, opens a socket or copies a flow's bytes.
//
//       name query ──▶ callee wanted ──▶ topic subscribed ──▶ announcement ──▶ dial
//                                                                               │
//       answer ◀── listeners opened ◀── VERDICTS ◀── HEAD and CALLS ◀── session established
//
//       workload dials a listener ──▶ decision ──▶ permit ──▶ stream opened ──▶ accepted ──▶ open
//       peer opens a stream       ──▶ decision ──▶ permit ──▶ delivered     ──▶ accepted ──▶ open
//
//   A flow is waiting (for an instance), opening (requested from an instance) or open. It holds a permit once
//   it is opening. A change that can affect authorization calls `reauthorizeFlows`, which confirms or revokes all
//   permits before the shell reads another byte. Each end cuts a flow on its own decision or on a RESET.
//
//   HEAD frames, sent three times per lease, keep a session alive. A peer that is silent for a whole lease
//   loses its flows, whatever the TCP state. New flows fail over much sooner (+Liveness).
//
//   Start with SidecarCore+Input and +Effect. A connection then passes through +Names (DNS, listeners),
//   +Dialling (discovery), +Links (sessions, verdicts), +Instances and +Routes (load balancing) and +Flows
//   (permits). The other extensions each describe their topic in their first comment.

import Identity
import Primitives
import SidecarProtocol
import Workloads

package struct SidecarCore {
    package let instance: InstanceID
    package let incarnation: UInt64
    var authorizer: Authorizer
    var credential: Credential?
    /// The error of the last failed renewal, or nil if none has failed for the current certificate.
    package internal(set) var renewalProblem: String?
    /// The virtual address ranges. Set before the first certificate arrives.
    package var ranges = InstanceAddressRanges()
    /// The address and DNS information that this instance sends to its peers, if the instance has an address of its own. Set
    /// before the sidecar's first certificate arrives.
    package var statement: InstanceAddressAndDNSInfo?
    var ownInstanceAddress: UInt32?
    /// The paused connection attempts that are waiting for a session with a target instance, each mapped to the target's virtual
    /// address.
    var instanceDials: [HeldConnectionAttemptID: UInt32] = [:]
    var addresses: VirtualAddressTable?
    /// The virtual address table that the previous sidecar process saved. The core adopts the table once it knows the trust domain.
    let restoredAddresses: VirtualAddressTable?
    var endpoints = OwnReachableEndpoints()
    var detours = FallbackRelayInfo()
    /// The sidecar's static key from before the last certificate renewal. Kept because a peer may have used this key to encrypt a
    /// request to be dialled back.
    var previousStaticKey: X25519KeyPair?
    var handledCallbacks = RecentCallbackIDs()
    var callbackRateLimit = TokenBucket(
        burst: Limits.callRequestsBurst, perSecond: Limits.callRequestsPerSecond)
    /// The number of peers' callback requests (requests to be dialled by this sidecar) that were refused.
    package internal(set) var refusedCalls: UInt64 = 0
    var isNodeConnected = false
    var announcedSequence: UInt64 = 0

    var callees: [PeerName: CalleeState] = [:]
    var links: [LinkID: PeerConnectionState] = [:]
    var flows: [FlowHandle: Flow] = [:]
    /// The other replicas of this workload's state store. Empty if it has no store.
    var replicas: [InstanceID: Replica] = [:]
    /// The replicas that this sidecar has reported to its state store as reachable, each mapped to the session that reaches it.
    var reachedReplicas: [InstanceID: LinkID] = [:]
    var replicaPeersMaximum = Limits.replicaPeersMaximum
    var knownReplicasMaximum = Limits.knownReplicasMaximum
    /// Whether the state store is running and receives replica events.
    var isStateRunning = false
    var replicaTopic: TopicID?
    var channels = PubSubState()
    @Boxed var pools: SidecarPools = SidecarPools()
    var balancing = HTTPBalancingState()
    var queries: [DNSQueryID: PendingNameQuery] = [:]
    /// Whether the I/O layer has reported that the datapath supports IPv6, and IPv6 listeners are enabled.
    var hasIPv6 = false
    var wantsIPv6 = false
    /// Local ports that count as down, for example because they refused their last connection or weren't opened in time.
    var downPorts: Set<ServicePort> = []
    /// Ports that the program hasn't opened yet, and when the wait for each started.
    var startingPorts: [ServicePort: MonotonicTime] = [:]
    /// For each workload that has called this one, the address that DNS returns for the caller's name. A reverse DNS lookup may
    /// change that address.
    var callers: [PeerName: UInt32] = [:]
    var egress: EgressPolicy
    var egressNames = EgressLookupTable()
    /// The DNS search list for short names.
    package var searchDomains: [String] = []
    /// Whether egress is blocked because this sidecar's certificate is revoked.
    var isEgressRevoked = false
    var timers = Timers()
    var lastLink: UInt64 = 0
    var isStopping = false
    /// The policy's traffic splits: for each workload, the weights of its versions. `chances`, below, is the random source for
    /// load balancing.
    var splits: [PeerName: ParsedTrafficSplit] = [:]
    var chances: SeededRandom
    /// The number of callers that have been given a sequence number. The next caller gets this value as its number.
    var callerCount: UInt32 = 0
    /// Whether the program is hidden from callers because it isn't ready or has exited. A replacement sidecar starts with false,
    /// because its program is already running.
    var isWithheld: Bool
    /// Whether this instance is being replaced by a new one, and has notified its callers of that.
    var isLeaving = false
    /// Whether the program has exited, and the sidecar is still delivering the bytes that remain in its flows.
    var isDraining = false
    /// The authorization data of flows that were closed while handling the current input. Kept for those flows whose sockets may
    /// still deliver bytes that were already received.
    var cutSubjects: [FlowHandle: FlowAuthorizationContext] = [:]
    /// The state of the policy exchange with peers and the node. Nil until the first certificate arrives.
    var exchange: PolicyExchange<PolicySource>?
    /// Whether the policy deadline was extended once, because the policy was still loading.
    var isPolicyDeadlineExtended = false
    /// The policy that the background thread has parsed. Non-nil only while the input `policyRead` is being handled.
    var readPolicy: ParsedPolicy?
    /// A policy that arrived before the first certificate.
    var earlyPolicy: [UInt8]?
    /// Whether flow records may soon be dropped, because their queue is filling up or the disk refuses writes.
    package internal(set) var isRecordingPressed = false
    /// The workload's refused name lookups and connection attempts.
    package internal(set) var refusals = RefusedAttemptCounter()
    /// Whether the I/O layer tells the core about connection attempts that found no listener.
    var seesRefusedDials = false
    /// The sequence number of the last port query.
    var lastPortQuery: UInt64 = 0

    /// The start of the wait for the program to listen on its ports. Set by the first scan of the program's sockets, and nil
    /// until then.
    var portsAwaitedSince: MonotonicTime?
    /// The program's UDP ports that may belong to client sockets instead of servers, and when each port was first seen.
    var clientPortsSince: [ServicePort: MonotonicTime] = [:]
    /// The ports that gateways may connect to (`gatewayPorts`) and on which the program is listening.
    var openGatewayPorts: Set<ServicePort> = []
    /// The rules that the port proxy enforces.
    package internal(set) var portProxyRules = PortProxyAdmissionRules()
    /// The values from which `portProxyRules` were computed, kept to detect stale rules: `decisionEpoch`,
    /// `isBlockedByRecordQueue`, and the expiry of the signed policy heartbeat.
    private var portProxyInputs: (DecisionEpoch, Bool, MonotonicTime?)?

    /// The time of the input that is being handled.
    var now: Now
    var effects: [Effect] = []

    /// Creates the core for one sidecar process.
    ///
    /// - Parameters:
    ///   - gate: the counter that invalidates flows' authorizations. Shared only with the `FlowPermit`s that this core issues.
    ///   - addresses: the address table saved by the previous sidecar process; ignored if malformed.
    package init(
        configuration: WorkloadConfiguration, instance: InstanceID, incarnation: UInt64,
        addresses: [UInt8]?, gate: DecisionEpochCounter = DecisionEpochCounter(), now: Now
    ) {
        self.instance = instance
        self.incarnation = incarnation
        self.now = now
        // Seed the load balancer's random source from the instance ID, which is itself random.
        chances = SeededRandom(seed: instance.bytes.reduce(incarnation) { $0 &* 31 &+ UInt64($1) })
        authorizer = Authorizer(configuration: configuration, gate: gate)
        egress = EgressPolicy(configuration)
        isWithheld = configuration.readiness != nil && incarnation <= 1
        restoredAddresses = addresses.flatMap { try? VirtualAddressTable(canonical: $0) }
    }

    package var configuration: WorkloadConfiguration { authorizer.configuration }
    package var decisionEpoch: DecisionEpoch { authorizer.gate.epoch }
    package var ownAddress: IPAddress? {
        (ownInstanceAddress ?? addresses?.address(of: authorizer.workload)).map { IPAddress(v4: $0) }
    }

    /// Returns the local address and port to which an inbound flow is delivered. Like some other methods called for each flow,
    /// this one is `mutating` because a non-mutating call would copy the whole `SidecarCore`.
    package mutating func localDestination(of port: ServicePort) -> (address: IPAddress?, port: UInt16) {
        (ownAddress, authorizer.programListeningPort(forDialled: port).port)
    }

    package mutating func isHTTP(_ port: ServicePort) -> Bool { authorizer.isHTTP(port) }

    /// The time at which the I/O layer must pass the input `.deadline` to the core, unless another input arrives first.
    package var nextDeadline: MonotonicTime? {
        mutating get { timers.next }
    }

    package mutating func handle(_ input: Input, at now: Now, effects: inout [Effect]) {
        let offset = self.now.clockOffset
        self.now = now
        swap(&self.effects, &effects)
        defer { swap(&self.effects, &effects) }
        if !cutSubjects.isEmpty { cutSubjects.removeAll(keepingCapacity: cutSubjects.capacity <= 64) }
        // Detect a jump of the wall clock that the I/O layer hasn't reported.
        if abs(now.clockOffset &- offset) > SidecarCore.stepMilliseconds { handleClockStep() }
        handle(input)
        fireTimers()
        let basis = (decisionEpoch, isBlockedByRecordQueue, authorizer.policy?.freshUntil)
        if portProxyInputs.map({ $0 != basis }) ?? true {
            portProxyInputs = basis
            updatePortProxy()
        }
        sendChangedRoutesToBalancer(after: input)
    }

    private mutating func handle(_ input: Input) {
        switch input {
        case .credential(let credential): adoptCredential(credential)
        case .renewalFailed(let problem): handleRenewalFailure(problem)
        case .policy(let bytes): loadOrDeferPersistedPolicy(bytes)
        case .policyRead(let result, let head): handleBackgroundPolicyParse(result, head: head)
        case .beacon(let bytes): handlePolicyBeacon(bytes)
        case .nodePolicy(let message): handlePolicyMessage(message, from: .node)
        case .nodePool(let message): handlePoolMessage(message)
        case .listening(let endpoints, let relays, let callable, let zone):
            updateAndAnnounceOwnEndpoints(
                OwnReachableEndpoints(all: endpoints, relays: relays, callable: callable, zone: zone))
        case .detours(let places, let isOpen): detours = FallbackRelayInfo(endpoints: places, isOpen: isOpen)
        case .configuration(let configuration): applyConfiguration(configuration)
        case .hasIPv6:
            (wantsIPv6, portProxyInputs) = (true, nil)
            enableIPv6()
        case .nodeConnected: handleNodeConnected()
        case .announcement(let bytes, let certificates): handleAnnouncement(bytes, certificates)
        case .tombstone(let bytes): handleInstanceTombstone(bytes)
        case .callRequested(let sealed, let issuer, let places):
            connectBackToCaller(
                encryptedRequest: sealed, callerIssuerKeyID: issuer, callerHostEndpoints: places)
        case .nameQuery(let query, let question): handleNameQuery(query, question)
        case .wanted(let name): subscribeAndConnectToCallee(resolved(name))
        case .seesRefusedDials: seesRefusedDials = true
        case .dialHeld(let id, let dial): handlePausedConnectionAttempt(id, dial)
        case .portsSeen(let link): answerPortQueryAfterScan(on: link)
        case .dialRefused(let dial): recordConnectionWithoutListener(dial)
        case .pinged(let address): probeCalleeForPing(to: address)
        case .workloadDialled(let flow, let from, let to, let kind): handleOutboundOpen(flow, from, to, kind)
        case .linkEstablished(let link, let peer, let path):
            handleSessionEstablished(link, peer: peer, connectionPath: path)
        case .linkRenewed(let link, let peer): handlePeerReauthenticated(on: link, peer: peer)
        case .linkClosed(let link, let why, let text): handleSessionClosed(link, reason: why, detail: text)
        case .frame(let link, let frame): handleFrame(frame, on: link)
        case .inboundOpen(let flow, let link, let id, let open): handleInboundOpen(flow, link, id, open)
        case .streamOpened(let flow, let stream): handleStreamOpened(flow, stream)
        case .offerFailed(let flow, let link, let reason):
            retryFlowAfterFailedOffer(flow, onSession: link, reason: reason)
        case .delivered(let flow): acceptDeliveredInboundFlow(flow)
        case .deliveryFailed(let flow, let reason): handleDeliveryFailure(flow, reason)
        case .flowEnded(let flow, let reason): handleFlowEnded(flow, reason)
        case .lookedUp(let host, let result): handleLookupResult(host, result)
        case .egressAttempted(let from, let to, let kind, let isAllowed):
            recordEgressAttempt(from: from, to: to, flowProtocol: kind, isAllowed: isAllowed)
        case .egressLimited(let from, let to, let kind): recordEgressLimitReached(from, to, kind)
        case .egressEnded(let source, let destination, let flowProtocol, let sent, let received, let why):
            recordEgressClose(source, destination, flowProtocol, sent: sent, received: received, why)
        case .probed(let port, let isUp): handleProbeResult(port, isUp)
        case .stateBegan: handleStateStoreStarted()
        case .stateEnded: handleStateStoreStopped()
        case .replicate(let message, let replica): sendStateMessage(message, to: replica)
        case .cameToPortProxy(let reports): handlePortProxyReports(reports)
        case .requestRefused(let refused, let flow): recordRefusedRequest(refused, on: flow)
        case .requestRevoked(let flow): cutFlow(flow, reason: .policy, notifyPeer: true)
        case .clientCame(let flow, let client, let line):
            forwardOutsideClientToCallee(flow: flow, client: client, publication: line)
        case .balancing(let input): handleBalancingInput(input)
        case .leaving: announceOwnReplacement()
        case .programExited: startDraining()
        case .cutCalls(let name, let port): cutOutboundFlows(to: resolved(name), port: port)
        case .listens(let listeners): updateServedPorts(from: listeners)
        case .recordsPressed(let isPressed): setRecordQueueFull(isPressed)
        case .clockStepped: handleClockStep()
        case .readiness(let isReady): setReadiness(isReady)
        case .deadline: break
        case .stop: stop()
        }
    }

    mutating func log(_ level: LogLevel, _ text: String) { effects.append(.log(level, text)) }
}
