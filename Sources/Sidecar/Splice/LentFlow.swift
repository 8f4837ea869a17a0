// An outbound flow whose connection is lent to the callee's sidecar, which copies its bytes.
//
// This sidecar can still end the flow, at once and alone, and read the kernel's byte counts.

import CLinuxShims
import Glibc
import Identity
import NIOCore
import Primitives
import SidecarProtocol
import SystemIO
import Transport

final class LentFlow: ConnectionFlow, FlowMeter {
    let handle: FlowHandle
    private unowned let owner: any FlowOwner
    /// -1 once it is closed.
    private(set) var socket: Int32
    private var link: (any StreamLink)?
    private var stream = StreamID(number: 0)
    private var account: FlowAccount?
    /// The final byte counts.
    private var counted: (sent: UInt64, received: UInt64)?

    /// - Parameter socket: the workload's connection, the flow's from now on.
    init(_ socket: Int32, handle: FlowHandle, owner: any FlowOwner) {
        self.socket = socket
        self.handle = handle
        self.owner = owner
    }

    deinit { if socket >= 0 { close(socket) } }

    /// Call it before the socket is lent.
    func join(_ link: any StreamLink, _ stream: StreamID) {
        self.link = link
        self.stream = stream
        // A sidecar of an earlier release takes this option for a reset by this one, and never clears it.
        if !link.finishesStreams { Socket.resetOnClose(socket, false) }
    }

    func cut(_ reason: CloseReason) {
        guard socket >= 0 else { return }
        counted = counted ?? count()
        link = nil
        // The other sidecar has sent the FIN, or this sidecar's program has exited.
        if reason != .finished { _ = mesh_reset(socket) }
        close(socket)
        socket = -1
    }

    // MARK: After the program's exit

    var undeliveredByteCount: Int { socket < 0 ? 0 : Socket.unreadByteCount(of: socket) }

    func finishIfDelivered() -> Bool {
        guard let link, link.finishesStreams, link.isAccepted(stream), read()?.end != MESH_PEER_GOES_ON,
            undeliveredByteCount == 0
        else { return false }
        link.reset(stream, .finished)
        // The account that would say so isn't awaited.
        account = FlowAccount(hasCallerEnded: !Socket.hasFailed(socket), answerLatency: nil)
        receiveReset(.finished)
        return true
    }

    // MARK: Byte counts

    var bytesSent: UInt64 { (counted ?? count()).sent }
    var bytesReceived: UInt64 { (counted ?? count()).received }
    var answerLatency: MonotonicTime.Duration? { account?.answerLatency }

    /// The bytes that the workload has sent and received.
    private func count() -> (sent: UInt64, received: UInt64) {
        guard let (toWorkload, fromWorkload, end) = read() else { return (0, 0) }
        let hasEnded =
            end == MESH_PEER_END_UNKNOWN ? account?.hasCallerEnded == true : end == MESH_PEER_HAS_ENDED
        return (fromWorkload - (hasEnded && fromWorkload > 0 ? 1 : 0), toWorkload)
    }

    private func read() -> (toWorkload: UInt64, fromWorkload: UInt64, end: mesh_peer_end)? {
        var toWorkload = UInt64(0)
        var fromWorkload = UInt64(0)
        var end = MESH_PEER_GOES_ON
        guard mesh_count_bytes(socket, &toWorkload, &fromWorkload, &end) == 0 else { return nil }
        return (toWorkload, fromWorkload, end)
    }

    // MARK: From the peer

    func receive(_ bytes: ByteBuffer) {}
    func receiveDatagram(_ bytes: ByteBuffer) {}
    func receiveEnd() {}
    func becameSendable() {}

    /// The other sidecar passes nothing on any more.
    func receiveAccount(_ account: FlowAccount) {
        self.account = account
        if socket >= 0 { counted = count() }
    }

    func receiveReset(_ reason: CloseReason) {
        guard socket >= 0 else { return }
        owner.flowEnded(self, reason)
        cut(reason)
    }
}
