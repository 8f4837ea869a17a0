/// How the connection under a session came about.
package enum LinkPath: String, Hashable, Sendable {
    case direct
    /// The callee couldn't be connected to, and connected to the caller.
    case calledBack = "called back"
    /// Through a host that both can connect to.
    case relayed
}
