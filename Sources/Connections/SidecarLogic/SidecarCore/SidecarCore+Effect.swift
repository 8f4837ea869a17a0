// The actions that the sidecar's state machine (the core) requests from its I/O layer (the shell).

import Identity
import Primitives
import SidecarProtocol
import Workloads

extension SidecarCore {
    /// An action for the I/O layer to perform. Effects are performed in order: `persistAddresses` completes before any later
    /// effect, and a `record` is handed off before a later `cut` or `closeLink`.
    package enum Effect {
        /// Send the node this sidecar's announcements, and the tombstone (signed exit notice) to publish if the sidecar dies.
        case register(announcements: [[UInt8]], certificates: [[UInt8]], tombstone: [UInt8])
        case withdraw(tombstone: [UInt8])
        case subscribe(TopicID)
        case unsubscribe(TopicID)
        /// Ask the issuer for a new certificate.
        case renewCredential
        case persistAddresses([UInt8])
        /// Store the addresses of workloads in other pools, for `restoreForeignAddresses`.
        case persistForeignAddresses([UInt8])
        /// Parse these bytes into a `ParsedPolicy` in the background, and reply with `policyRead`.
        case readPolicy([UInt8], as: PolicyEpochAndHash)
        /// Store this signed policy, to be passed back as `Input.policy` to a replacement sidecar. If several policies are in
        /// force together, only `signedPolicy` is stored. A very large policy isn't stored.
        case persistPolicy([UInt8])
        /// Send a policy message to the host's node process. Any reply arrives as `Input.nodePolicy`.
        case tellNode(PolicyMessage)
        /// Send the node a message about a linked pool. Any reply arrives as `Input.nodePool`.
        indirect case tellNodeOfPool(PoolMessage)
        /// Verify the handshakes of this pool's workloads with this trust bundle from now on. With nil, refuse them.
        indirect case trustPool(PoolName, TrustBundle?)
        case answer(DNSQueryID, NameServiceAnswer)
        /// Resolve a name that `egress` permits with the host's resolver, and reply with `lookedUp`.
        case lookUp(String)
        /// Open, or close, the workload's listener for a peer's virtual address. Opening one twice is fine.
        case listen(IPAddress, ServicePort)
        case unlisten(IPAddress, ServicePort)
        indirect case dial(LinkID, PeerDialTarget)
        /// Ask an instance that this sidecar can't reach to open the connection from its side. Send it the numbered request that
        /// `makeCallbackRequest` builds. When an inbound connection presents the request's number, start a handshake on that
        /// connection.
        indirect case askForCall(LinkID, PeerDialTarget)
        /// Connect to a caller that can't reach this sidecar and has asked to be called back. Send the number from the caller's
        /// request, and then treat the connection as inbound.
        case callBack(CallbackID, [Endpoint])
        case closeLink(LinkID, CloseReason)
        case send(LinkID, ControlFrame)
        /// Open a stream for the workload's flow and start copying; reply with `streamOpened`.
        case openStream(FlowHandle, LinkID, FlowOpenRequest, FlowPermit)
        /// Open a stream to an instance of the callee, but don't send the flow's data yet, so that the flow can still move to
        /// another instance. Reply with `streamOpened` or `offerFailed`.
        case offerStream(FlowHandle, LinkID, FlowOpenRequest, FlowPermit)
        /// Start copying the data of a flow that `offerStream` held back, because the callee instance has accepted the flow.
        case joinStream(FlowHandle)
        indirect case balancing(BalancingEffect)
        /// Connect to the workload's port from `source`, a peer's virtual address. Use `localSource` instead if the service
        /// listens only on 127.0.0.1, or with `--beside`. Reply with `delivered` or `deliveryFailed`.
        case deliver(
            FlowHandle, source: Endpoint, localSource: Endpoint, ServicePort, FlowPermit)
        /// Like `deliver`, but for a client outside the mesh. A gateway sidecar has forwarded the client's address.
        case deliverClient(FlowHandle, Endpoint, ServicePort, FlowPermit)
        /// Close a flow. The workload's socket is reset immediately, unless the reason's `allowsDelivery` is true. The core
        /// notifies the peer separately, if necessary.
        case cut(FlowHandle, CloseReason)
        /// Let the user-space network stack open connections to this endpoint outside the mesh. The permission lasts until the
        /// given time, or until it is revoked if the time is nil.
        case allowEgress(Endpoint, until: MonotonicTime?)
        /// Revoke an `allowEgress` permission, and close open flows to the endpoint unless another permission covers them.
        case revokeEgress(Endpoint)
        /// Like `allowEgress`, for a range of addresses or ports.
        case allowEgressRange(EgressRange, until: MonotonicTime?)
        case revokeEgressRange(EgressRange)
        /// Apply these rules to outside clients, and close connections that are no longer allowed.
        indirect case openPortProxy(PortProxyAdmissionRules)
        /// Scan the workload's listening sockets, and reply with `listens`.
        case findPorts
        /// Check whether the workload listens on the port, without connecting to it.
        case probe(ServicePort)
        /// Wait until the results of all earlier port checks (`findPorts` and `probe`) have been reported, and then reply with
        /// `portsSeen`.
        case sayWhenSeen(LinkID)
        /// Resume a connection attempt that the I/O layer has held back and reported as `dialHeld`. The attempt is refused unless
        /// a listener now exists for it.
        case releaseDial(HeldConnectionAttemptID)
        /// Another replica has become reachable or unreachable. Emitted only after `Input.stateBegan`.
        case replicaUp(InstanceID)
        case replicaDown(InstanceID)
        /// A message from another replica.
        case replicated([UInt8], from: InstanceID)
        case record(FlowRecord)
        /// A line for the sidecar's log.
        case log(LogLevel, String)
        /// Everything is closed and recorded; the process may exit.
        case stopped
    }
}
