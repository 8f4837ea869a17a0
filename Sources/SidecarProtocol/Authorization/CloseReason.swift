/// The reason why a flow was refused or closed, or a session was closed. The raw value is sent on the wire, and `name` appears in
/// records, metrics and `mesh flows`.
package enum CloseReason: UInt8, Hashable, Sendable, CaseIterable {
    /// Both directions closed normally.
    case finished = 0
    /// A configuration or policy doesn't allow the flow, or no longer does.
    case policy = 1
    /// A certificate has expired, or the sidecar doesn't have one yet.
    case expiry = 2
    case revocation = 3
    /// The peer hasn't reported a matching policy version, either at all or in time to renew the flow's time-limited permission.
    case lease = 4
    /// The workload that serves the port refused the connection.
    case workloadRefused = 5
    /// A workload reset the connection.
    case workloadReset = 6
    /// The session between the sidecars was lost.
    case sessionLost = 7
    /// No instance of the callee could be reached in time, or the callee's sidecar couldn't reach its program.
    case unreachable = 8
    /// A resource limit in one of the sidecars was reached.
    case limit = 9
    /// The peer broke the protocol.
    case protocolError = 10
    /// A sidecar is shutting down together with its workload.
    case shutdown = 11
    /// The flow was idle. For example, a UDP association reached its idle timeout.
    case idle = 12
    /// The session was closed in favor of another one with the same peer, such as after simultaneous dials.
    case duplicate = 13
    /// The session's keys or certificates can't be verified.
    case untrusted = 14
    /// The policy temporarily blocks all connections to and from one of the two workloads.
    case lock = 15
    /// The policy allows connections only while signed heartbeats keep arriving, and none is recent enough.
    case freshness = 16
    /// Flow records can't be written, and the config requires them.
    case unrecorded = 20

    package var name: String {
        switch self {
        case .finished: "finished"
        case .policy: "policy"
        case .expiry: "expiry"
        case .revocation: "revocation"
        case .lease: "lease"
        case .workloadRefused: "workload-refused"
        case .workloadReset: "workload-reset"
        case .sessionLost: "session-lost"
        case .unreachable: "unreachable"
        case .limit: "limit"
        case .protocolError: "protocol-error"
        case .shutdown: "shutdown"
        case .idle: "idle"
        case .duplicate: "duplicate"
        case .untrusted: "untrusted"
        case .lock: "lock"
        case .freshness: "freshness"
        case .unrecorded: "unrecorded"
        }
    }
}
