import Identity
import NIOCore
import Primitives
import SidecarProtocol
import Transport

/// The session's side of a stream.
protocol StreamLink: AnyObject {
    /// False: it holds these bytes, and wants no more before `becameSendable`.
    func write(_ bytes: ByteBuffer, on stream: StreamID) -> Bool
    func writeDatagram(_ bytes: ByteBuffer, on stream: StreamID, port: UInt16?)
    func finish(_ stream: StreamID)
    func reset(_ stream: StreamID, _ reason: CloseReason)
    func consumed(_ count: Int, on stream: StreamID)
    func send(_ frame: ControlFrame)
    /// Whether the callee's program has taken the connection.
    func isAccepted(_ stream: StreamID) -> Bool
    /// The bytes that were written and still wait in the link.
    func queuedByteCount(on stream: StreamID) -> Int
    /// Whether the peer delivers a stream whose end it has after this sidecar is gone.
    var finishesStreams: Bool { get }
}

extension PeerLink: StreamLink {}

/// A flow of the workload, as the event loop holds it: a TCP connection or a UDP association, spliced onto a stream of a session.
/// Everything happens on the event loop.
protocol WorkloadFlow: StreamEnd {
    var handle: FlowHandle { get }

    /// The flow's bytes may move from now on, as `stream` of `link`, which checks the permit.
    func join(_ link: any StreamLink, _ stream: StreamID)

    /// Ends the flow, by a decision of this sidecar or a reset of the peer's. Nothing is reported any more. The workload sees
    /// a reset immediately, unless the reason `allowsDelivery`.
    func cut(_ reason: CloseReason)
}

/// A TCP connection, whose bytes may outlast the program that wrote them.
protocol ConnectionFlow: WorkloadFlow {
    /// The program's bytes that would be lost if this sidecar exited now, apart from those in the link's socket.
    var undeliveredByteCount: Int { get }

    /// Ends the flow of an exited program as finished, if its bytes and its FIN no longer need this sidecar.
    func finishIfDelivered() -> Bool
}

/// A flow of datagrams, which ends by not being used.
protocol Association: WorkloadFlow {
    /// When the last datagram came or went.
    var lastUse: MonotonicTime { get }

    /// Ends it as idle, at both ends.
    func expire()
}

/// The owner of the flows.
protocol FlowOwner: AnyObject {
    /// The workload, or the peer's, ended the flow. Called once a flow, and never after `cut`.
    func flowEnded(_ flow: any WorkloadFlow, _ reason: CloseReason)

    /// Starts a socket that outlasts its flow. Called before the flow's end is reported, or during `cut`.
    func finish(_ socket: ClosingSocket, of flow: FlowHandle)
}

extension FlowOwner {
    func finish(_ socket: ClosingSocket, of flow: FlowHandle) { socket.start() }
}
