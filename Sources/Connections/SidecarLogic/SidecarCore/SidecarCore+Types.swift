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
        /// Whether the sidecar should stay connected to this callee. Becomes true when the callee is first used, or at startup if
        /// its entry in `calls` lists no port, and then stays true.
        var isWanted = false
        var topic: TopicID?
        var providers: [InstanceID: DiscoveredInstance] = [:]
        /// The sessions that can carry flows, one per callee instance. Among equally good sessions, the earliest in the list wins.
        var sessions: [LinkID] = []
        /// Whether initial discovery is over: the callee's instances have reported which ports they allow, or have timed out.
        var isSettled = false
        var listeners: Set<ServicePort> = []
        var queries: [DNSQueryID] = []
        /// When the oldest pending DNS query arrived.
        var askedAt: MonotonicTime?
        var waiting: [FlowHandle] = []
        /// The error of the last dial, until one succeeds.
        var problem: String?
        var routes = CalleeBalancingState()
        var held = PausedConnectionAttempts()
        /// The ports served by an instance that is being replaced. Flows to these ports wait for the replacement instance.
        var awaited: Set<ServicePort> = []
    }

    /// A DNS query whose answer is delayed until the callee has reported which ports it allows.
    struct PendingNameQuery {
        enum QueriedName {
            /// The workload, with the name as the program queried it.
            case workload(String)
            case version(VersionPrefix)
            case list
            /// A single instance, selected by its label. If no instance has that label, the name `otherwise` is resolved outside
            /// the mesh.
            case instance(String, otherwise: String?)
        }

        var name: WorkloadName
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
        /// How often this sidecar has asked the instance to dial back, since the last successful connection.
        var requests: UInt64 = 0

        var host: String? { issuer.hostName }
        var subject: PolicySubject? { PolicySubject(certificate, issuer: issuer) }
    }

    struct PeerConnectionState {
        /// A caller's query for the program's listening ports.
        struct ListeningPortsQuery {
            var number: UInt64
            /// Whether the program's listening ports have been scanned since the query arrived.
            var isSeen = false
        }

        enum Phase {
            case dialling(WorkloadName, InstanceID)
            /// Dialling another instance of this workload.
            case diallingReplica(InstanceID)
            /// Dialling a channel subscriber.
            case diallingSubscriber(InstanceID)
            /// Waiting for an instance to call back.
            case awaitingCallback(WorkloadName, InstanceID)
            case established
        }

        var phase: Phase
        /// The authenticated peer of the session. Nil while dialling.
        var session: SessionPeer?
        var peer: Authorizer.Peer?
        var establishedAt: MonotonicTime
        /// The number of failed dials before this session was established. The failure count returns to this value if the peer
        /// refuses this workload.
        var earlierFailures: UInt64 = 0
        var path = SessionConnectionKind.direct
        /// The reason why the session isn't a direct connection to the peer, or nil if it is one.
        var obstacle: String?
        /// Whether another session with the same instance has superseded this one; see `retireDuplicateSession`.
        var isRetired = false
        /// The sequence number of the peer's trust bundle, or nil until the peer reports it. Peers of release 0.1.0 never report it.
        var peerBundle: UInt64?
        /// This workload's ports that the peer lists in its `calls`, or nil until the peer sends that list.
        var interest: CallerDeclaredPorts?
        /// The peer's pending port query.
        var question: ListeningPortsQuery?
        /// Whether the peer has ever answered a listening-ports query with a reply that echoes the query's number.
        var supportsPortQueries = false
        var sentVerdicts: PortAccessDecisions?
        /// The peer's latest verdicts (allow, deny or down) for the ports that this workload calls. Nil until the first arrive.
        var verdicts: PortAccessDecisions?
        var liveness = SessionLiveness()
        var initialAddresses = AddressesAtSessionStart()
        var flows: [StreamID: FlowHandle] = [:]
        var route = SessionRoutingInfo()
        /// The authorization to replicate this workload's state store over the session, or nil if the session carries no state.
        var replicaPermit: FlowPermit?
        /// When this sidecar began waiting for a message from the replica at the other end; nil if it isn't waiting.
        var stateAwaited: MonotonicTime?
        /// The ports for which a denial was already recorded during `deniedEpoch`.
        var denied: Set<ServicePort> = []
        var deniedEpoch: UInt64 = 0
    }

    struct Flow {
        enum Phase { case waiting, opening, open }

        let direction: FlowDirection
        /// The flow's ID, which both sidecars share. Nil until the flow is assigned a stream in a session.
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
        /// Whether the flow's data is held back until an instance accepts the flow, so that another instance can be tried.
        var isOffered = false
        /// The sessions with instances that have refused the flow. `refusal`, below, is the reason for the last refusal.
        var refusals: Set<LinkID> = []
        var refusal: CloseReason?
        var rule = ""
        var since: MonotonicTime
        var route = FlowRoutingInfo()
        /// The `publish` entry that the client connected through, or nil for the program's own flows.
        var publication: PortPublication?
        /// Whether the caller has marked this inbound flow as coming from an outside client.
        var isMarkedOutside: Bool = false
    }
}
