// An outbound flow whose connection is lent to the callee's sidecar, which copies its bytes.
//
// This sidecar can still end the flow, at once and alone, and read the kernel's byte counts.

import CLinuxShims
import Glibc
import Identity
import NIOCore
import Primitives
import SidecarProtocol
import Transport

final class LentFlow: WorkloadFlow, FlowMeter {
    let handle: FlowHandle
    private unowned let owner: any FlowOwner
    /// -1 once it is closed.
    private(set) var socket: Int32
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

    func join(_ link: any StreamLink, _ stream: StreamID) {}

    func cut(_ reason: CloseReason) {
        guard socket >= 0 else { return }
        counted = counted ?? count()
        // The other sidecar has shut both halves down.
        if reason != .finished { _ = mesh_reset(socket) }
        close(socket)
        socket = -1
    }

    // MARK: Byte counts

    var bytesSent: UInt64 { (counted ?? count()).sent }
    var bytesReceived: UInt64 { (counted ?? count()).received }
    var answerLatency: MonotonicTime.Duration? { account?.answerLatency }

    /// The bytes that the workload has sent and received.
    private func count() -> (sent: UInt64, received: UInt64) {
        var toWorkload = UInt64(0)
        var fromWorkload = UInt64(0)
        var end = MESH_PEER_GOES_ON
        guard mesh_count_bytes(socket, &toWorkload, &fromWorkload, &end) == 0 else { return (0, 0) }
        let hasEnded =
            end == MESH_PEER_END_UNKNOWN ? account?.hasCallerEnded == true : end == MESH_PEER_HAS_ENDED
        return (fromWorkload - (hasEnded && fromWorkload > 0 ? 1 : 0), toWorkload)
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
