// The actions that the core asks its shell to carry out.

import Identity
import Primitives
import SidecarProtocol
import Workloads

extension SidecarCore {
    /// Effects are carried out in their order. `persistAddresses` completes before any effect that follows
    /// it; `record` is handed over before a `cut` or `closeLink` that follows it.
    package enum Effect {
        /// Tell the node what this sidecar announces, and what it leaves behind should it die.
        case register(announcements: [[UInt8]], certificates: [[UInt8]], tombstone: [UInt8])
        case withdraw(tombstone: [UInt8])
        case subscribe(TopicID)
        case unsubscribe(TopicID)
        /// Ask the issuer for a new certificate.
        case renewCredential
        case persistAddresses([UInt8])
        /// Make a `ReadPolicy` of these bytes in the background, and answer with `policyRead`.
        case readPolicy([UInt8], as: PolicyHead)
        /// Keep this signed policy, for `Input.policy` of the next start. A second one of the same epoch
        /// is kept beside the first.
        case persistPolicy([UInt8])
        /// Answered, if at all, by `Input.nodePolicy`.
        case tellNode(PolicyMessage)
        case answer(QueryID, NameAnswer)
        /// Ask the host's resolver for the addresses of a name that `egress` permits, and hand in `lookedUp`.
        case lookUp(String)
        /// Open, or close, the workload's listener for a peer's virtual address. Opening one twice is fine.
        case listen(IPAddress, ServicePort)
        case unlisten(IPAddress, ServicePort)
        indirect case dial(LinkID, DialTarget)
        /// Send this instance what `callRoute` gives, and begin a handshake with it over the connection that bears the
        /// request's number.
        indirect case askForCall(LinkID, DialTarget)
        /// Connect to a caller, say the number, and take the connection as one that was accepted.
        case callBack(CallNumber, [Endpoint])
        case closeLink(LinkID, CloseReason)
        case send(LinkID, ControlFrame)
        /// Open a stream for the workload's flow and begin to copy; answer with `streamOpened`.
        case openStream(FlowHandle, LinkID, FlowOpen, FlowPermit)
        /// Open a stream and keep the flow's bytes back: another instance may have to take it. Answer with
        /// `streamOpened` or `offerFailed`.
        case offerStream(FlowHandle, LinkID, FlowOpen, FlowPermit)
        /// The instance took the flow that it was offered: begin to copy.
        case joinStream(FlowHandle)
        /// Connect to the workload's port from `source`, a peer's virtual address (or, where the service
        /// listens on 127.0.0.1 only, from `localSource`); answer with `delivered` or `deliveryFailed`.
        case deliver(
            FlowHandle, source: Endpoint, localSource: Endpoint, ServicePort, FlowPermit)
        /// The same for a client outside the mesh, whose address a gateway has named.
        case deliverClient(FlowHandle, Endpoint, ServicePort, FlowPermit)
        /// End a flow at once, its workload's socket by a reset. The core has told the peer already.
        case cut(FlowHandle, CloseReason)
        /// The user-space stack may open flows to this endpoint, until the time given or permanently.
        case allowEgress(Endpoint, until: MonotonicTime?)
        /// Revoke that permission; open flows to the endpoint end, but for those that another permission covers.
        case revokeEgress(Endpoint)
        /// The same for more than one address or port.
        case allowEgressRange(EgressRange, until: MonotonicTime?)
        case revokeEgressRange(EgressRange)
        /// Take connections from outside the mesh by these rules, and end those that they no longer allow.
        indirect case openPortProxy(PortProxyRules)
        /// See where the workload listens, and hand in `listens`.
        case findPorts
        /// See whether the workload listens on the port. Its program mustn't notice: no connection is made for it.
        case probe(ServicePort)
        /// Send `portsSeen` after the results that `findPorts` and `probe` have brought so far.
        case sayWhenSeen(LinkID)
        /// Release what `dialHeld` reported: a listener that exists by now takes it, or else it is refused.
        case releaseDial(HeldDialID)
        /// Another replica of the own workload's state can be spoken to, or no longer; after `Input.stateBegan` only.
        case replicaUp(InstanceID)
        case replicaDown(InstanceID)
        /// A message from another replica.
        case replicated([UInt8], from: InstanceID)
        indirect case record(FlowRecord)
        /// A line for the sidecar's log.
        case log(LogLevel, String)
        /// Everything is closed and recorded; the process may end.
        case stopped
    }
}
