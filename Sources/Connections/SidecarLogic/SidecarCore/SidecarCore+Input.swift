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
        /// A signed policy heartbeat, passed in directly by a test. In a running sidecar, heartbeats arrive as `nodePolicy` or
        /// `frame`. A policy with `freshness` allows connections while these heartbeats arrive, or during an initial grace
        /// period.
        case beacon([UInt8])
        /// The result of `Effect.readPolicy`: the parsed policy, or an error.
        indirect case policyRead(Result<ParsedPolicy, PolicyError>, as: PolicyEpochAndHash)
        /// A message about the signed policy has arrived from this host's node. Other sidecars send the same messages as frames.
        indirect case nodePolicy(PolicyMessage)
        /// A message about a linked pool has arrived from this host's node.
        indirect case nodePool(PoolMessage)
        /// The endpoints at which other sidecars can connect to this one. The sidecar announces these endpoints.
        ///
        /// - relays: the endpoints that belong to other hosts, which forward the traffic.
        /// - callable: the endpoints for reverse connections, which a peer opens at this sidecar's request.
        /// - zone: this host's zone, if configured.
        indirect case listening(
            [Endpoint], relays: Set<Endpoint> = [], callable: [Endpoint] = [], zone: Zone? = nil)
        /// The endpoints of hosts that can forward traffic to destinations that this host can't reach directly. `isOpen` is
        /// whether this host accepts inbound connections.
        case detours([Endpoint], isOpen: Bool = true)
        /// A validated new configuration. The initial configuration is passed to `init`.
        indirect case configuration(WorkloadConfiguration)
        /// The network path between the program and its sidecar carries IPv6 as well as IPv4.
        case hasIPv6
        /// The node has connected or reconnected, so registrations and subscriptions must be repeated.
        case nodeConnected
        /// A sidecar's signed description of itself has arrived, with its leaf and issuer certificates. All are still encoded.
        case announcement([UInt8], certificates: [[UInt8]])
        case tombstone([UInt8])
        /// A caller asks this sidecar to open a reverse connection (callback). The issuer key ID and the endpoints belong to the
        /// caller's host.
        case callRequested([UInt8], issuerKeyID: [UInt8], endpoints: [Endpoint])
        case nameQuery(DNSQueryID, NameServiceQuery)
        /// A user has asked this sidecar to connect to the named workload, as if the program had looked up that workload's name.
        case wanted(PeerName)
        /// The workload connected to one of the sidecar's listeners, or sent the first datagram of a UDP exchange.
        case workloadDialled(FlowHandle, source: Endpoint, destination: Endpoint, FlowProtocol)
        indirect case linkEstablished(LinkID, SessionPeer, SessionConnectionKind = .direct)
        /// From now on, the I/O layer will report connection attempts that find no listener. Some attempts of a burst may be
        /// merged or lost.
        case seesRefusedDials
        case dialRefused(RefusedConnection)
        /// The workload has sent an ICMP echo request to this address.
        case pinged(IPAddress)
        /// A connection attempt or datagram found no listener. The I/O layer holds it back until the core emits `releaseDial`.
        case dialHeld(HeldConnectionAttemptID, RefusedConnection)
        /// The sidecar at the other end of this connection has authenticated again, with a renewed certificate.
        indirect case linkRenewed(LinkID, SessionPeer)
        /// A connection to another sidecar was closed, or couldn't be opened. `detail` is text for the log.
        case linkClosed(LinkID, CloseReason, detail: String)
        /// A control frame has arrived from another sidecar. `open` frames are reported as `inboundOpen` instead.
        case frame(LinkID, ControlFrame)
        /// Another sidecar asks to open a connection to this workload. The I/O layer has assigned the `FlowHandle` to the request.
        case inboundOpen(FlowHandle, LinkID, StreamID, FlowOpenRequest)
        /// The I/O layer has opened this stream for an outbound flow.
        case streamOpened(FlowHandle, StreamID)
        /// The I/O layer failed to open the stream that `Effect.offerStream` asked for.
        case offerFailed(FlowHandle, LinkID, CloseReason)
        /// The workload accepted the connection of an inbound flow. `deliveryFailed` reports that the connection failed, for
        /// example because the workload refused it.
        case delivered(FlowHandle)
        case deliveryFailed(FlowHandle, CloseReason)
        /// A program's connection has closed in both directions, or one side reset it. The final byte counts are in its `FlowPermit`.
        case flowEnded(FlowHandle, CloseReason)
        /// The host's resolver has answered the DNS lookup that `Effect.lookUp` asked for.
        case lookedUp(String, DNSLookupResult)
        /// The user-space stack opened or refused a flow to a destination outside the mesh.
        case egressAttempted(source: Endpoint, destination: Endpoint, FlowProtocol, isAllowed: Bool)
        /// The `egress` rules allow the flow, but the user-space stack has reached its flow limit.
        case egressLimited(source: Endpoint, destination: Endpoint, FlowProtocol)
        indirect case egressEnded(
            source: Endpoint, destination: Endpoint, FlowProtocol, sent: UInt64, received: UInt64, CloseReason
        )
        /// The result of `Effect.probe`: whether the workload's port is up. At startup, the I/O layer also sends this input for
        /// each listed TCP port, which marks a port that isn't open yet as starting.
        case probed(ServicePort, isUp: Bool)
        /// The workload's replicated store has started. The sidecar emits no events about the store's replicas before this input.
        case stateBegan
        /// The workload's replicated store has stopped. No replica is reported as reachable until the next `stateBegan`.
        case stateEnded
        /// The workload's replicated store asks to send this gossip message to another instance's replica.
        case replicate([UInt8], to: InstanceID)
        /// The workload's listening sockets.
        case listens([ProgramListeningSocket])
        /// The answer to `Effect.sayWhenSeen`: the scan of the program's ports is done. A calling sidecar's query about those
        /// ports was waiting for the scan.
        case portsSeen(LinkID)
        /// Reports that clients outside the mesh have connected to a published port, were refused there, or have disconnected.
        case cameToPortProxy([OutsideClientEventReport])
        indirect case requestRefused(RefusedRequestDetails, on: FlowHandle?)
        /// An HTTP request lost its authorization while its response was being sent.
        case requestRevoked(FlowHandle)
        indirect case balancing(BalancingInput)
        /// A client connected, or sent its first datagram, to a published port that is forwarded to another workload.
        indirect case clientCame(FlowHandle, Endpoint, by: PortPublication)
        /// The program is about to be stopped, normally to be replaced by another instance.
        case leaving
        /// Start draining, normally because the program has exited. Open flows continue until `stop`.
        case programExited
        /// Close this workload's connections to the named workload and port. A nil port means all ports. This is requested when
        /// the clients that the program serves have lost their access to the named workload.
        case cutCalls(PeerName, UInt16?)
        /// Whether entries of the connection log may soon be dropped, because their queue is filling up or the disk refuses writes.
        case recordsPressed(Bool)
        /// Whether the program is ready for callers.
        case readiness(Bool)
        /// The wall clock has jumped relative to the monotonic clock.
        case clockStepped
        /// `nextDeadline` has passed.
        case deadline
        /// Shut down cleanly, normally because the workload has stopped.
        case stop
    }
}
