// The events that the sidecar's I/O layer (the shell) passes to its state machine (the core).

import Identity
import Primitives
import SidecarProtocol
import Workloads

extension SidecarCore {
    /// An event for the core to handle. Large cases are indirect, because every value occupies the size of the largest case.
    package enum Input: Sendable {
        /// The certificate at start, and each renewed one.
        indirect case credential(Credential)
        /// The issuer returned no usable certificate. The text gives the reason and the fix.
        case renewalFailed(String)
        /// The persisted signed policy. Sent at startup, before or after the first certificate.
        case policy([UInt8])
        /// A signed policy beacon has been received.
        case beacon([UInt8])
        /// The result of `Effect.readPolicy`: the parsed policy, or an error.
        indirect case policyRead(Result<ParsedPolicy, PolicyError>, as: PolicyEpochAndHash)
        /// A policy message from the node. Peers send the same messages as frames.
        indirect case nodePolicy(PolicyMessage)
        /// The endpoints on which the sidecar accepts peers, to be announced.
        ///
        /// - relays: the endpoints that belong to other hosts.
        /// - callable: the endpoints for callbacks.
        /// - zone: this host's zone, if configured.
        indirect case listening(
            [Endpoint], relays: Set<Endpoint> = [], callable: [Endpoint] = [], zone: Zone? = nil)
        /// The relays to use for hosts that this host can't reach directly. `isOpen` is whether this host accepts inbound connections.
        case detours([Endpoint], isOpen: Bool = true)
        /// A validated new configuration. The initial configuration is passed to `init`.
        indirect case configuration(WorkloadConfiguration)
        /// The datapath carries IPv6 too.
        case hasIPv6
        /// The node has connected or reconnected, so registrations and subscriptions must be repeated.
        case nodeConnected
        /// An announcement, with its leaf and issuer certificates, as encoded.
        case announcement([UInt8], certificates: [[UInt8]])
        case tombstone([UInt8])
        /// A caller asks this sidecar to open a reverse connection (callback). The issuer key ID and the endpoints belong to the
        /// caller's host.
        case callRequested([UInt8], issuerKeyID: [UInt8], endpoints: [Endpoint])
        case nameQuery(DNSQueryID, NameServiceQuery)
        /// The operator requests a session with a callee, as if the workload had looked up the callee's name.
        case wanted(WorkloadName)
        /// The workload connected to a listener, or sent the first datagram of an association.
        case workloadDialled(FlowHandle, source: Endpoint, destination: Endpoint, FlowProtocol)
        indirect case linkEstablished(LinkID, SessionPeer, SessionConnectionKind = .direct)
        /// From now on, the I/O layer will report every connection attempt that finds no listener.
        case seesRefusedDials
        case dialRefused(RefusedConnection)
        /// The workload has sent an ICMP echo request to this address.
        case pinged(IPAddress)
        /// A connection attempt or datagram found no listener. The I/O layer holds it back until the core emits `releaseDial`.
        case dialHeld(HeldConnectionAttemptID, RefusedConnection)
        /// A session's peer has reauthenticated with a renewed certificate.
        indirect case linkRenewed(LinkID, SessionPeer)
        /// The link was closed or a dial failed. `detail` is text for the log.
        case linkClosed(LinkID, CloseReason, detail: String)
        /// A control frame other than `open` has arrived on a link.
        case frame(LinkID, ControlFrame)
        /// The peer requests a flow, to which the I/O layer has assigned a handle.
        case inboundOpen(FlowHandle, LinkID, StreamID, FlowOpenRequest)
        /// The I/O layer has opened this stream for an outbound flow.
        case streamOpened(FlowHandle, StreamID)
        /// The I/O layer could not open a stream for `offerStream`.
        case offerFailed(FlowHandle, LinkID, CloseReason)
        /// The workload accepted the connection of an inbound flow. `deliveryFailed` reports that the workload refused it.
        case delivered(FlowHandle)
        case deliveryFailed(FlowHandle, CloseReason)
        /// The flow has closed in both directions, or one side reset it. The flow's permit holds the final byte counts.
        case flowEnded(FlowHandle, CloseReason)
        /// The result of `lookUp`.
        case lookedUp(String, DNSLookupResult)
        /// The user-space stack opened or refused a flow to a destination outside the mesh.
        case egressAttempted(source: Endpoint, destination: Endpoint, FlowProtocol, isAllowed: Bool)
        /// The `egress` rules allow the flow, but the user-space stack has reached its flow limit.
        case egressLimited(source: Endpoint, destination: Endpoint, FlowProtocol)
        indirect case egressEnded(
            source: Endpoint, destination: Endpoint, FlowProtocol, sent: UInt64, received: UInt64, CloseReason
        )
        /// The result of `Effect.probe`: whether the workload's port is up. Before the program starts, the I/O layer also sends
        /// this input with `isUp: false`, to mark the port as starting.
        case probed(ServicePort, isUp: Bool)
        /// The state store has started. No replica events are emitted before this input.
        case stateBegan
        /// The state store has stopped, and receives no events until the next `stateBegan`.
        case stateEnded
        /// A gossip message from the state store to another replica.
        case replicate([UInt8], to: InstanceID)
        /// The workload's listening sockets.
        case listens([ProgramListeningSocket])
        /// The port scan that a caller's port query was waiting for is done. This is the answer to `Effect.sayWhenSeen`.
        case portsSeen(LinkID)
        /// Outside clients have connected, been refused or disconnected.
        case cameToPortProxy([OutsideClientEventReport])
        indirect case requestRefused(RefusedRequestDetails, on: FlowHandle?)
        /// An HTTP request lost its authorization while its response was being sent.
        case requestRevoked(FlowHandle)
        indirect case balancing(BalancingInput)
        /// A client connected, or sent its first datagram, to a published port that leads to a callee.
        indirect case clientCame(FlowHandle, Endpoint, by: PortPublication)
        /// The program is about to be stopped and replaced by another instance.
        case leaving
        /// The program has exited. Its open flows continue until `stop`.
        case programExited
        /// Close the outbound flows to this callee and port, because the program's own clients have lost access to the callee. A
        /// nil port means all ports.
        case cutCalls(WorkloadName, UInt16?)
        /// Whether flow records are about to be dropped.
        case recordsPressed(Bool)
        /// Whether the program is ready for callers.
        case readiness(Bool)
        /// The wall clock has jumped relative to the monotonic clock.
        case clockStepped
        /// `nextDeadline` has passed.
        case deadline
        /// The workload has stopped: shut down cleanly.
        case stop
    }
}
