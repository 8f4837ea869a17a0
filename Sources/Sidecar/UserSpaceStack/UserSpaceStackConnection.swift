import Identity
import Primitives
import SidecarLogic

/// A workload's connection on the `slirp` datapath. The user-space stack passes the connection to the sidecar as a Unix socket.
///
/// A Unix socket can't be reset, and a clean close gives the same EOF as the death of a process. So the stack and the sidecar
/// tell each other how the connection ends, and an EOF without such a message is treated as a reset.
final class UserSpaceStackConnection {
    let id: UserSpaceStackConnectionID
    private weak var stack: UserSpaceStackClient?
    /// The connection's two endpoints: `peer` is the peer's virtual address and port, and `workload` is the workload's own.
    private let peer: Endpoint
    private let workload: Endpoint

    init(
        _ id: UserSpaceStackConnectionID, from workload: Endpoint, to peer: Endpoint,
        in stack: UserSpaceStackClient
    ) {
        self.id = id
        self.workload = workload
        self.peer = peer
        self.stack = stack
    }

    /// Tells the stack to forward the socket's EOF to the workload as a FIN. Call this before shutting down the socket.
    func forwardEOFAsFIN() { stack?.markEOFAsCleanClose(from: peer, to: workload) }

    /// Resets the workload's connection immediately.
    func reset() { stack?.resetConnection(from: peer, to: workload) }

    /// Resets the workload's connection after delivering the data already written to the socket.
    func sendResetAfterPendingData() { stack?.sendResetAfterPendingData(from: peer, to: workload) }
}
