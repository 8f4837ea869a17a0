/// How a session's underlying connection was established.
package enum SessionConnectionKind: String, Hashable, Sendable {
    case direct
    /// The callee was unreachable, so it opened the connection at the calling sidecar's request.
    case calledBack = "called back"
    /// The connection passes through a relay host that both ends can reach.
    case relayed
}
