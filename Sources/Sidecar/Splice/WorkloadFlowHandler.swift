import Identity
import NIOCore
import Primitives
import SidecarProtocol
import Transport

/// The transport that carries a flow's stream, such as a session with a peer.
protocol StreamTransport: AnyObject {
    /// Queues `bytes` on the stream. Returns false if the writer should wait for `streamDidBecomeWritable` before writing more.
    func write(_ bytes: ByteBuffer, on stream: StreamID) -> Bool
    func writeDatagram(_ bytes: ByteBuffer, on stream: StreamID, port: UInt16?)
    func finishSending(on stream: StreamID)
    func resetStream(_ stream: StreamID, _ reason: CloseReason)
    func reportConsumedBytes(_ count: Int, on stream: StreamID)
    func send(_ frame: ControlFrame)
    /// Returns whether the callee's program has accepted the connection.
    func isStreamAccepted(_ stream: StreamID) -> Bool
    /// Returns the number of bytes that were written to the stream but are still queued in this transport.
    func queuedByteCount(on stream: StreamID) -> Int
    /// Whether the peer's sidecar, once it has received a whole stream, delivers the remaining data even if this sidecar exits.
    var finishesStreams: Bool { get }
}

extension PeerLink: StreamTransport {}

/// A TCP connection or UDP association of the workload, spliced onto a stream of a peer session. Used only on the event loop.
protocol WorkloadFlowHandler: LocalStreamHandler {
    var handle: FlowHandle { get }

    /// Attaches the flow to `stream`, after which the flow's data may be forwarded. `link` is the transport that carries the
    /// stream. If that is a session with a peer, it checks that the flow is still allowed to move bytes.
    func attachToStream(_ link: any StreamTransport, _ stream: StreamID)

    /// Closes the flow, because this sidecar has decided to or the peer has reset it. The `FlowHandlerOwner` isn't notified. For
    /// a TCP flow, the workload sees a reset immediately, unless `reason.allowsDelivery` is true.
    func cut(reason: CloseReason)
}

/// A TCP flow, which may still have data to deliver after the program that wrote it has exited.
protocol TCPFlowHandler: WorkloadFlowHandler {
    /// The number of the program's bytes that would be lost if this sidecar exited now. Bytes that are already in the socket to
    /// the peer aren't counted.
    var undeliveredByteCount: Int { get }

    /// After the program has exited, closes the flow if this sidecar is no longer needed to deliver the flow's data and FIN.
    /// Returns whether the flow was closed.
    func closeIfFullyDelivered() -> Bool
}

/// A UDP flow, which is closed after a period of inactivity.
protocol UDPAssociation: WorkloadFlowHandler {
    /// When the last datagram was sent or received.
    var lastUse: MonotonicTime { get }

    /// Closes both ends of this UDP flow with the reason `idle`, normally because the flow has been idle.
    func expire()
}

/// The object that owns flows, and is notified when they end.
protocol FlowHandlerOwner: AnyObject {
    /// Called when a flow has ended, for example because either workload closed it or it was idle for too long. Not called if the
    /// owner itself closed the flow with `cut`.
    func flowEnded(_ flow: any WorkloadFlowHandler, _ reason: CloseReason)

    /// Starts a `LingeringSocket` that delivers a flow's remaining data, or aborts it if the delivery can't be authorized. Called
    /// before the flow's end is reported, or during `cut`.
    func deliverRemainingData(through socket: LingeringSocket, of flow: FlowHandle)
}

extension FlowHandlerOwner {
    func deliverRemainingData(through socket: LingeringSocket, of flow: FlowHandle) { socket.start() }
}
