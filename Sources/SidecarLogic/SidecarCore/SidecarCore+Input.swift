// Everything that can happen to a sidecar, as the core sees it.

import Identity
import Primitives
import SidecarProtocol
import Workloads

extension SidecarCore {
    /// Large cases are indirect, since every input has the size of the largest.
    package enum Input: Sendable {
        /// The certificate at start, and each renewed one.
        indirect case credential(Credential)
        /// The issuer gave no new certificate, or one that is of no use: why, and what to do.
        case renewalFailed(String)
        /// The signed policy that was persisted, at start and before or after the first certificate.
        case policy([UInt8])
        /// A signed beacon.
        case beacon([UInt8])
        /// The result of `readPolicy`.
        indirect case policyRead(Result<ReadPolicy, PolicyError>, as: PolicyHead)
        /// The node says something about policies; inside a session the same comes as a frame.
        indirect case nodePolicy(PolicyMessage)
        /// The sidecar listens for peers here; announced from now on.
        ///
        /// - relays: those of them that are other hosts'.
        /// - callable: where a callee may connect that is asked to.
        /// - zone: of this host; nil where nobody has named one.
        indirect case listening(
            [Endpoint], relays: Set<Endpoint> = [], callable: [Endpoint] = [], zone: Zone? = nil)
        /// Hosts that pass calls on to those that this one can't connect to; and whether others connect to this one.
        case detours([Endpoint], isOpen: Bool = true)
        /// A new configuration that was accepted; at start the one of the launch is given to `init`.
        indirect case configuration(WorkloadConfiguration)
        /// The datapath carries IPv6 too.
        case hasIPv6
        /// The connection to the node is there (again): registrations and subscriptions must be repeated.
        case nodeConnected
        /// An announcement, with its leaf and issuer certificates, as encoded.
        case announcement([UInt8], certificates: [[UInt8]])
        case tombstone([UInt8])
        /// A caller wants a call back. Its host has this issuer key id and these endpoints.
        case callRequested([UInt8], issuerKeyID: [UInt8], endpoints: [Endpoint])
        case nameQuery(QueryID, NameQuestion)
        /// The operator wants a session with a callee, as if the workload had asked for its name.
        case wanted(WorkloadName)
        /// The workload connected to a listener, or sent the first datagram of an association.
        case workloadDialled(FlowHandle, source: Endpoint, destination: Endpoint, FlowProtocol)
        indirect case linkEstablished(LinkID, SessionPeer, LinkPath = .direct)
        /// The shell sees connections that find no listener, and tells of each.
        case seesRefusedDials
        case dialRefused(RefusedDial)
        /// The workload has sent an echo request there.
        case pinged(IPAddress)
        /// A connection or datagram that finds no listener, and waits for `releaseDial`.
        case dialHeld(HeldDialID, RefusedDial)
        /// A session's peer proved itself again, with a renewed certificate.
        indirect case linkRenewed(LinkID, SessionPeer)
        /// The link is gone, or a dial failed; `detail` is for the log.
        case linkClosed(LinkID, CloseReason, detail: String)
        /// A frame other than `open`.
        case frame(LinkID, ControlFrame)
        /// The peer asks for a flow; the shell has numbered it.
        case inboundOpen(FlowHandle, LinkID, StreamID, FlowOpen)
        /// The stream that the shell opened for a flow of ours.
        case streamOpened(FlowHandle, StreamID)
        /// No stream could be had for what `offerStream` asked.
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
        indirect case egressEnded(
            source: Endpoint, destination: Endpoint, FlowProtocol, sent: UInt64, received: UInt64, CloseReason
        )
        /// The answer to `Effect.probe`. Unasked, and down, before the program runs: it has yet to open the port.
        case probed(ServicePort, isUp: Bool)
        /// The workload's state is there, and hears what is said of other replicas. Before that nothing is.
        case stateBegan
        /// The state hears nothing any more, until the next `stateBegan`.
        case stateEnded
        /// A message of the state's gossip for another replica.
        case replicate([UInt8], to: InstanceID)
        /// Where the workload listens.
        case listens([ProgramListener])
        /// The answer to `Effect.sayWhenSeen`.
        case portsSeen(LinkID)
        /// Clients from outside the mesh came, were refused, or are gone.
        case cameToPortProxy([PortProxyReport])
        /// A client connected, or sent its first datagram, to a published port that leads to a callee.
        indirect case clientCame(FlowHandle, Endpoint, by: Publication)
        /// The program is about to be ended, and another instance takes its place.
        case leaving
        /// The program has exited. Its open flows continue until `stop`.
        case programExited
        /// The program's clients have lost their permission for what it has open at this callee; nil for all ports.
        case cutCalls(WorkloadName, UInt16?)
        /// Records are about to be lost, or no longer.
        case recordsPressed(Bool)
        /// Whether callers are to find the program.
        case readiness(Bool)
        /// The wall clock stepped against the monotonic one.
        case clockStepped
        /// `nextDeadline` has come.
        case deadline
        /// The workload has ended: close everything in order.
        case stop
    }
}
