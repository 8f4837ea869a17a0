// Tells whether the peer has received the workload's traffic, so that a sidecar can exit without losing any.

import Identity
import NIOCore
import SidecarProtocol
import SystemIO

/// Positions in the bytes that a link has written to its socket.
struct LinkReceipts {
    /// Whether the next write carries bytes of a stream, and whether it carries a datagram or the end of a stream.
    var hasUnwrittenData = false
    var hasUnwrittenSignal = false
    private(set) var written = 0
    /// The ends of the last writes that carried such frames.
    private(set) var dataEnd = 0
    private(set) var signalEnd = 0
    /// The peer has answered a ping that followed this position.
    var confirmed = 0
    var isConfirming = false

    mutating func wrote(_ count: Int) {
        written += count
        if hasUnwrittenData { dataEnd = written }
        if hasUnwrittenSignal { signalEnd = written }
        hasUnwrittenData = false
        hasUnwrittenSignal = false
    }
}

extension PeerLink {
    /// Whether the peer's program has taken the connection. Until then a reset discards the stream's bytes.
    package func isAccepted(_ id: StreamID) -> Bool { streams[id]?.isAccepted ?? true }

    /// The bytes of a stream that wait for credit or for their turn.
    package func queuedByteCount(on id: StreamID) -> Int { streams[id]?.queue?.readableBytes ?? 0 }

    /// The traffic that was sent and that the peer isn't known to have. Asks the peer for a confirmation if there is any.
    ///
    /// - Returns: the bytes up to the last data of a stream, and whether an end of a stream or a datagram is outstanding.
    package func checkReceipts() -> (bytes: Int, hasSignal: Bool) {
        guard phase == .established, let socket else { return (0, false) }
        if receipts.hasUnwrittenData || receipts.hasUnwrittenSignal { flush() }
        let last: Int = max(receipts.dataEnd, receipts.signalEnd)
        guard receipts.confirmed < last else { return (0, false) }
        let inKernel: Int = socket.isLocal ? 0 : Socket.unacknowledgedByteCount(of: socket.descriptor)
        let acknowledged: Int = receipts.written - socket.unsentByteCount - inKernel
        // A relay acknowledges bytes that it hasn't passed on yet.
        let received: Int = path == .relayed ? receipts.confirmed : max(receipts.confirmed, acknowledged)
        guard received < last else { return (0, false) }
        requestConfirmation()
        let bytes: Int = received < receipts.dataEnd ? max(1, receipts.dataEnd - acknowledged) : 0
        return (bytes, received < receipts.signalEnd)
    }

    /// On a direct path the ping only spares the wait for a delayed acknowledgement.
    private func requestConfirmation() {
        guard !receipts.isConfirming else { return }
        receipts.isConfirming = true
        let position: Int = receipts.written
        ping { [weak self] roundTrip in
            self?.receipts.isConfirming = false
            if roundTrip != nil { self?.receipts.confirmed = position }
        }
    }
}
