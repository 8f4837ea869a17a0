// Tracks whether the peer has received the workload's traffic, so that a sidecar can exit without losing any.

import Identity
import NIOCore
import SidecarProtocol
import SystemIO

/// The byte offsets in a link's output that are needed to tell how much the peer has received.
struct PeerReceiptOffsets {
    /// `hasUnwrittenData` is whether the next write carries stream data. `hasUnwrittenSignal` is whether the next write carries a
    /// datagram or the end of a stream.
    var hasUnwrittenData = false
    var hasUnwrittenSignal = false
    private(set) var written = 0
    /// `dataEnd` is the output offset after the last write with stream data. `signalEnd` is the offset after the last write with
    /// a datagram or an end of stream.
    private(set) var dataEnd = 0
    private(set) var signalEnd = 0
    /// How many bytes of the output the peer has confirmed receiving. The peer confirms bytes by answering a ping that was sent
    /// after them.
    var confirmed = 0
    var isConfirming = false

    mutating func recordWrite(_ count: Int) {
        written += count
        if hasUnwrittenData { dataEnd = written }
        if hasUnwrittenSignal { signalEnd = written }
        hasUnwrittenData = false
        hasUnwrittenSignal = false
    }
}

extension PeerLink {
    /// Returns whether the peer's program has accepted the stream's connection. Until then, a reset discards the stream's bytes.
    package func isStreamAccepted(_ id: StreamID) -> Bool { streams[id]?.isAccepted ?? true }

    /// Returns the number of a stream's bytes that are queued for flow-control credit or for the stream's turn to send.
    package func queuedByteCount(on id: StreamID) -> Int { streams[id]?.queue?.readableBytes ?? 0 }

    /// Returns how much sent traffic the peer isn't yet known to have received. If there is any, asks the peer to confirm receipt.
    ///
    /// - Returns: the number of unconfirmed bytes up to the end of the last stream data, and whether an end of stream or a
    ///   datagram is unconfirmed.
    package func pollUnacknowledgedTraffic() -> (bytes: Int, hasSignal: Bool) {
        guard phase == .established, let socket else { return (0, false) }
        if receipts.hasUnwrittenData || receipts.hasUnwrittenSignal { flush() }
        let last: Int = max(receipts.dataEnd, receipts.signalEnd)
        guard receipts.confirmed < last else { return (0, false) }
        let inKernel: Int = socket.isLocal ? 0 : Socket.unacknowledgedByteCount(of: socket.descriptor)
        let acknowledged: Int = receipts.written - socket.unsentByteCount - inKernel
        // Don't rely on TCP acknowledgements on a relayed path, because a relay acknowledges bytes that it hasn't forwarded yet.
        let received: Int = path == .relayed ? receipts.confirmed : max(receipts.confirmed, acknowledged)
        guard received < last else { return (0, false) }
        requestReceiptConfirmation()
        let bytes: Int = received < receipts.dataEnd ? max(1, receipts.dataEnd - acknowledged) : 0
        return (bytes, received < receipts.signalEnd)
    }

    /// Sends a ping, whose answer confirms that the peer has received everything written so far. Without a relay, TCP ACKs
    /// confirm receipt too, and the ping only avoids waiting for a delayed ACK.
    private func requestReceiptConfirmation() {
        guard !receipts.isConfirming else { return }
        receipts.isConfirming = true
        let position: Int = receipts.written
        ping { [weak self] roundTrip in
            self?.receipts.isConfirming = false
            if roundTrip != nil { self?.receipts.confirmed = position }
        }
    }
}
