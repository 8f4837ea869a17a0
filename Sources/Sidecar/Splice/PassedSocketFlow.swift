// An outbound flow whose socket is shared with (lent to) the callee's sidecar, which copies its data.
//
// This sidecar can still close the flow immediately on its own, and read the kernel's byte counts.

import CLinuxShims
import Glibc
import Identity
import NIOCore
import Primitives
import SidecarProtocol
import SystemIO
import Transport

final class PassedSocketFlow: TCPFlowHandler, FlowByteCountSource {
    let handle: FlowHandle
    private unowned let owner: any FlowHandlerOwner
    /// The socket's descriptor, or -1 once it is closed.
    private(set) var socket: Int32
    private var link: (any StreamTransport)?
    private var stream = StreamID(number: 0)
    private var account: PassedSocketReport?
    /// The final byte counts.
    private var counted: (sent: UInt64, received: UInt64)?

    /// Creates a flow that takes ownership of `socket`, the workload's connection.
    init(_ socket: Int32, handle: FlowHandle, owner: any FlowHandlerOwner) {
        self.socket = socket
        self.handle = handle
        self.owner = owner
    }

    deinit { if socket >= 0 { close(socket) } }

    /// Attaches the flow to its stream. Must be called before the socket is passed to the callee's sidecar.
    func attachToStream(_ link: any StreamTransport, _ stream: StreamID) {
        self.link = link
        self.stream = stream
        // Turn off reset-on-close for the socket if the callee's sidecar runs an earlier release. That sidecar would take the
        // option to mean that a TCP reset is wanted, and would never turn it off.
        if !link.finishesStreams { Socket.setResetOnClose(socket, false) }
    }

    func cut(reason: CloseReason) {
        guard socket >= 0 else { return }
        counted = counted ?? byteCounts()
        link = nil
        // Don't send a TCP reset if the flow finished normally. A normal finish means that the callee's sidecar has sent the FIN,
        // or that the calling program has exited.
        if reason != .finished { _ = mesh_reset(socket) }
        close(socket)
        socket = -1
    }

    // MARK: After the program's exit

    var undeliveredByteCount: Int { socket < 0 ? 0 : Socket.unreadByteCount(of: socket) }

    func closeIfFullyDelivered() -> Bool {
        guard let link, link.finishesStreams, link.isStreamAccepted(stream),
            readKernelCounters()?.end != MESH_PEER_GOES_ON,
            undeliveredByteCount == 0
        else { return false }
        link.resetStream(stream, .finished)
        // The callee's sidecar normally sends a final report about the socket. Create that report here instead of waiting for it.
        account = PassedSocketReport(hasCallerEnded: !Socket.hasFailed(socket), answerLatency: nil)
        receiveReset(.finished)
        return true
    }

    // MARK: Byte counts

    var bytesSent: UInt64 { (counted ?? byteCounts()).sent }
    var bytesReceived: UInt64 { (counted ?? byteCounts()).received }
    var answerLatency: MonotonicTime.Duration? { account?.answerLatency }

    /// Returns the number of bytes that the workload has sent and received, from the kernel's counters.
    private func byteCounts() -> (sent: UInt64, received: UInt64) {
        guard let (toWorkload, fromWorkload, end) = readKernelCounters() else { return (0, 0) }
        let hasEnded =
            end == MESH_PEER_END_UNKNOWN ? account?.hasCallerEnded == true : end == MESH_PEER_HAS_ENDED
        return (fromWorkload - (hasEnded && fromWorkload > 0 ? 1 : 0), toWorkload)
    }

    private func readKernelCounters() -> (toWorkload: UInt64, fromWorkload: UInt64, end: mesh_peer_end)? {
        var toWorkload = UInt64(0)
        var fromWorkload = UInt64(0)
        var end = MESH_PEER_GOES_ON
        guard mesh_count_bytes(socket, &toWorkload, &fromWorkload, &end) == 0 else { return nil }
        return (toWorkload, fromWorkload, end)
    }

    // MARK: Receiving from the peer

    func receive(_ bytes: ByteBuffer) {}
    func receiveDatagram(_ bytes: ByteBuffer) {}
    func receiveEndOfStream() {}
    func streamDidBecomeWritable() {}

    /// Records the final byte counts when the callee's sidecar reports that it has stopped forwarding.
    func handlePassedSocketReport(_ account: PassedSocketReport) {
        self.account = account
        if socket >= 0 { counted = byteCounts() }
    }

    func receiveReset(_ reason: CloseReason) {
        guard socket >= 0 else { return }
        owner.flowEnded(self, reason)
        cut(reason: reason)
    }
}
