import Identity
import Primitives
import SidecarLogic

/// A connection of the workload on the `slirp` datapath, which reaches the sidecar as a Unix socket.
///
/// A Unix socket can't be reset, and its EOF looks the same when a process dies. So each side tells the other how the connection
/// ends, and an EOF without that message is treated as a reset.
final class StackConnection {
    let id: StackConnectionID
    private weak var stack: StackClient?
    /// The peer's virtual endpoint, and the workload's own endpoint.
    private let peer: Endpoint
    private let workload: Endpoint

    init(_ id: StackConnectionID, from workload: Endpoint, to peer: Endpoint, in stack: StackClient) {
        self.id = id
        self.workload = workload
        self.peer = peer
        self.stack = stack
    }

    /// Tells the stack to forward the socket's EOF to the workload as a FIN. Call this before shutting down the socket.
    func forwardEOFAsFIN() { stack?.forwardEOFAsFIN(from: peer, to: workload) }

    /// Resets the workload's connection immediately.
    func reset() { stack?.resetConnection(from: peer, to: workload) }

    /// Resets the workload's connection after delivering the data already written to the socket.
    func sendResetAfterPendingData() { stack?.sendResetAfterPendingData(from: peer, to: workload) }
}
