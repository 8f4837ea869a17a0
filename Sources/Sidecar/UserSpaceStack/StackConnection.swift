import Identity
import Primitives
import SidecarLogic

/// A connection of the workload on `slirp`, which reaches the sidecar as a unix socket.
///
/// A unix socket has no reset, and ends in the same way when a process dies. Each side therefore tells the other how the
/// connection ends, and an end without that message is a reset.
final class StackConnection {
    let id: StackQuestionID
    private weak var stack: StackClient?
    /// The virtual address, and the workload's own endpoint.
    private let peer: Endpoint
    private let workload: Endpoint

    init(_ id: StackQuestionID, from workload: Endpoint, to peer: Endpoint, in stack: StackClient) {
        self.id = id
        self.workload = workload
        self.peer = peer
        self.stack = stack
    }

    /// Allows the socket's end to reach the workload as a FIN. Call it before the socket is shut down.
    func finish() { stack?.finish(from: peer, to: workload) }

    /// Resets the workload's connection immediately.
    func reset() { stack?.reset(from: peer, to: workload) }

    /// Resets the workload's connection after the bytes that the socket has taken.
    func resetAfterData() { stack?.resetAfterData(from: peer, to: workload) }
}
