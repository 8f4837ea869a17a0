// The events that the shell passes to the core.

import Identity
import Primitives
import SidecarProtocol
import Workloads

extension SidecarCore {
    /// Large cases are indirect, since every input has the size of the largest.
    package enum Input: Sendable {
        /// The certificate at start, and each renewed one.
        indirect case credential(Credential)
        /// The issuer returned no usable certificate. The text gives the reason and the fix.
        case renewalFailed(String)
        /// The persisted signed policy. Sent at startup, before or after the first certificate.
        case policy([UInt8])
        /// A signed beacon.
        case beacon([UInt8])
        /// The result of `readPolicy`.
        indirect case policyRead(Result<ReadPolicy, PolicyError>, as: PolicyHead)
        /// A policy message from the node. Peers send the same messages as frames.
        indirect case nodePolicy(PolicyMessage)
        /// The endpoints on which the sidecar accepts peers, to be announced.
        ///
        /// - relays: the endpoints that belong to other hosts.
        /// - callable: the endpoints for callbacks.
        /// - zone: this host's zone, if configured.
        indirect case listening(
            [Endpoint], relays: Set<Endpoint> = [], callable: [Endpoint] = [], zone: Zone? = nil)
        /// Hosts that can relay to unreachable hosts, and whether this host accepts inbound connections.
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
        /// A callback request, with the issuer key ID and the endpoints of the caller's host.
        case callRequested([UInt8], issuerKeyID: [UInt8], endpoints: [Endpoint])
        case nameQuery(QueryID, NameQuestion)
        /// The operator wants a session with a callee, as if the workload had asked for its name.
        case wanted(WorkloadName)
        /// The workload connected to a listener, or sent the first datagram of an association.
        case workloadDialled(FlowHandle, source: Endpoint, destination: Endpoint, FlowProtocol)
        indirect case linkEstablished(LinkID, SessionPeer, LinkPath = .direct)
        /// The shell will report every connection that finds no listener.
        case seesRefusedDials
        case dialRefused(RefusedDial)
        /// The workload has sent an ICMP echo request to this address.
        case pinged(IPAddress)
        /// A connection or datagram that finds no listener, and waits for `releaseDial`.
        case dialHeld(HeldDialID, RefusedDial)
        /// A session's peer has reauthenticated with a renewed certificate.
        indirect case linkRenewed(LinkID, SessionPeer)
        /// The link is gone, or a dial failed; `detail` is for the log.
        case linkClosed(LinkID, CloseReason, detail: String)
        /// A frame other than `open`.
        case frame(LinkID, ControlFrame)
        /// The peer requests a flow, to which the shell has assigned a handle.
        case inboundOpen(FlowHandle, LinkID, StreamID, FlowOpen)
        /// The stream that the shell opened for a flow of ours.
        case streamOpened(FlowHandle, StreamID)
        /// The shell could not open a stream for `offerStream`.
        case offerFailed(FlowHandle, LinkID, CloseReason)
        /// The workload accepted, or refused, the connection of an inbound flow.
        case delivered(FlowHandle)
        case deliveryFailed(FlowHandle, CloseReason)
        /// Both directions ended, or one side reset; the flow's permit holds the final counts.
        case flowEnded(FlowHandle, CloseReason)
        /// The result of `lookUp`.
        case lookedUp(String, NameLookup)
        /// The user-space stack opened, or refused, a flow out of the mesh.
        case egressAttempted(source: Endpoint, destination: Endpoint, FlowProtocol, isAllowed: Bool)
        /// `egress` allows the flow, but the stack has no room for it.
        case egressLimited(source: Endpoint, destination: Endpoint, FlowProtocol)
        indirect case egressEnded(
            source: Endpoint, destination: Endpoint, FlowProtocol, sent: UInt64, received: UInt64, CloseReason
        )
        /// The result of `Effect.probe`. Also sent as down before the program starts, to mark the port as
        /// starting.
        case probed(ServicePort, isUp: Bool)
        /// The state store has started. No replica events are emitted before this input.
        case stateBegan
        /// The state store has stopped, and receives no events until the next `stateBegan`.
        case stateEnded
        /// A gossip message from the state store to another replica.
        case replicate([UInt8], to: InstanceID)
        /// The workload's listening sockets.
        case listens([ProgramListener])
        /// The answer to `Effect.sayWhenSeen`.
        case portsSeen(LinkID)
        /// Outside clients have connected, been refused or disconnected.
        case cameToPortProxy([PortProxyReport])
        indirect case requestRefused(RefusedRequest, on: FlowHandle?)
        /// A request has lost its rule while its response was being sent.
        case requestRevoked(FlowHandle)
        indirect case balancing(BalancingInput)
        /// A client connected, or sent its first datagram, to a published port that leads to a callee.
        indirect case clientCame(FlowHandle, Endpoint, by: Publication)
        /// The program is about to be stopped and replaced by another instance.
        case leaving
        /// The program has exited. Its open flows continue until `stop`.
        case programExited
        /// Cut the flows to this callee and port (nil for all): the program's clients have lost access to it.
        case cutCalls(WorkloadName, UInt16?)
        /// Whether flow records are about to be dropped.
        case recordsPressed(Bool)
        /// Whether the program is ready for callers.
        case readiness(Bool)
        /// The wall clock stepped against the monotonic one.
        case clockStepped
        /// `nextDeadline` has passed.
        case deadline
        /// The workload has stopped: shut down cleanly.
        case stop
    }
}
