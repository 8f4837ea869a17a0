// The types in which the sidecar's core tracks its callees, sessions and flows.

import Identity
import Primitives
import SidecarProtocol
import Workloads

extension SidecarCore {
    /// A workload listed in `calls`.
    struct CalleeState {
        var interest: CallerDeclaredPorts
        var address: UInt32
        /// Whether the sidecar should stay connected to this called workload. Becomes true on first use, or at startup if `calls`
        /// names the workload without ports, for example. The value then stays true.
        var isWanted = false
        /// When the sidecar began to look for the callee's instances, or last connected to the node, which announces them.
        var lookupStart: MonotonicTime?
        var topic: TopicID?
        var providers: [InstanceID: DiscoveredInstance] = [:]
        /// The usable sessions (encrypted connections between sidecars) to this callee, one for each connected instance. If no
        /// session can accept a flow immediately, the earliest of the best sessions in the list is chosen.
        var sessions: [LinkID] = []
        /// Whether initial discovery is over: the callee's instances have reported which ports they allow, or have timed out.
        var isSettled = false
        var listeners: Set<ServicePort> = []
        var queries: [DNSQueryID] = []
        /// When the current wait for DNS answers began. Queries that arrive within `Limits.queryPause` of this time share one deadline.
        var askedAt: MonotonicTime?
        var waiting: [FlowHandle] = []
        /// The error of the last dial that failed while the callee had no session. Cleared once there is a session.
        var problem: String?
        var routes = CalleeBalancingState()
        var held = PausedConnectionAttempts()
        /// The ports served by an instance that is being replaced. Flows to these ports wait for the replacement instance.
        var awaited: Set<ServicePort> = []
    }

    /// A DNS query whose answer is delayed until the callee has reported which ports it allows.
    struct PendingNameQuery {
        enum QueriedName {
            /// The query is for the workload as a whole. The string is the DNS name that was looked up.
            case workload(String)
            case version(VersionPrefix)
            case list
            /// The query is for the single instance with this label, such as its number. If there is no such instance, the DNS
            /// name `otherwise` is resolved outside the mesh.
            case instance(String, otherwise: String?)
        }

        var name: PeerName
        var subject: QueriedName
        var wantsV6: Bool
    }

    /// An instance of another workload or replica, as known from its announcement.
    struct DiscoveredInstance {
        var announcement: Announcement
        var certificate: Certificate
        var issuer: Certificate
        var expiry: MonotonicTime
        /// The connection that is being dialled to this instance, or nil if no dial is in progress.
        var link: LinkID?
        var failures: UInt64 = 0
        /// The number of times that this sidecar has asked the instance to open a connection in the reverse direction. A
        /// successful connection resets the count.
        var requests: UInt64 = 0

        /// The linked pool whose trust bundle has verified the certificate; nil for the local domain.
        var pool: PoolName?

        var host: String? { issuer.hostName }
        var subject: PolicySubject? { PolicySubject(certificate, issuer: issuer, pool: pool) }
    }

    struct PeerConnectionState {
        /// A caller's query for the program's listening ports.
        struct ListeningPortsQuery {
            var number: UInt64
            /// Whether this sidecar has checked which ports its program listens on since the caller's query arrived.
            var isSeen = false
        }

        enum Phase {
            case dialling(PeerName, InstanceID)
            /// Dialling another instance of this workload.
            case diallingReplica(InstanceID)
            /// Dialling an instance that subscribes to pub/sub messages from this workload.
            case diallingSubscriber(InstanceID)
            /// Waiting for an instance to connect to this sidecar, after asking it to do so.
            case awaitingCallback(PeerName, InstanceID)
            case established
        }

        var phase: Phase
        /// The authenticated peer of the session. Nil while dialling.
        var session: SessionPeer?
        var peer: Authorizer.Peer?
        var establishedAt: MonotonicTime
        /// The number of failed attempts to connect to the peer before this one succeeded. If the peer then refuses this
        /// workload, the peer's failure count is restored to this value.
        var earlierFailures: UInt64 = 0
        var path = SessionConnectionKind.direct
        /// The reason why the session isn't a direct connection to the peer. Nil if it is one, or if this sidecar didn't open the
        /// session to call the peer.
        var obstacle: String?
        /// Whether another session with the same instance has superseded this one; see `retireDuplicateSession`.
        var isRetired = false
        /// The sequence number of the peer's trust bundle, or nil until the peer reports it.
        var peerBundle: UInt64?
        /// This workload's ports that the peer lists in its `calls`, or nil until the peer sends that list.
        var interest: CallerDeclaredPorts?
        /// The peer's unanswered query about which ports this workload's program listens on.
        var question: ListeningPortsQuery?
        /// Whether the peer has ever answered a listening-ports query with a reply that echoes the query's number.
        var supportsPortQueries = false
        var sentVerdicts: PortAccessDecisions?
        /// The peer's latest report on each port that this workload calls: allowed, denied or down. Nil until the first report.
        var verdicts: PortAccessDecisions?
        var liveness = SessionLiveness()
        var initialAddresses = AddressesAtSessionStart()
        var flows: [StreamID: FlowHandle] = [:]
        var route = SessionRoutingInfo()
        /// The permission to replicate this workload's Redis-compatible store over the session; nil if the session isn't used for that.
        var replicaPermit: FlowPermit?
        /// When this sidecar began waiting for a replication message from the peer; nil if the sidecar isn't waiting.
        var stateAwaited: MonotonicTime?
        /// The ports whose denial has already been written to the flow records. The set is cleared when the version of the called
        /// sidecar's authorization inputs differs from `deniedEpoch`.
        var denied: Set<ServicePort> = []
        var deniedEpoch: UInt64 = 0
    }

    struct Flow {
        enum Phase { case waiting, opening, open }

        let direction: FlowDirection
        /// The flow's ID, which both sidecars share. Nil until the flow is assigned a stream in a session.
        var id: FlowID?
        /// The workload at the other end.
        let workload: PeerName
        let port: ServicePort
        let source: Endpoint
        let destination: Endpoint
        var phase: Phase
        var link: LinkID?
        var stream: StreamID?
        var permit: FlowPermit?
        /// Whether the flow's data is held back until an instance accepts the flow, so that another instance can be tried.
        var isOffered = false
        /// The sessions to the callee instances that have refused this flow, or failed to accept it. `refusal` is the reason for
        /// the last of them.
        var refusals: Set<LinkID> = []
        var refusal: CloseReason?
        var rule = ""
        var since: MonotonicTime
        var route = FlowRoutingInfo()
        /// The `publish` entry through which an outside client connected; nil if the flow isn't from a published port.
        var publication: PortPublication?
        /// Whether the calling sidecar has stated that this inbound connection comes from a client outside the mesh.
        var isMarkedOutside: Bool = false
    }
}
