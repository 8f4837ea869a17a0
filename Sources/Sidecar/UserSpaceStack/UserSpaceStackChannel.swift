import CLinuxShims
import Glibc
import Identity
import Primitives
import SystemIO

/// Either end of the socket between the sidecar and its user-space network stack. It is non-blocking, carries one message per
/// packet, and has a bounded queue for messages that can't be sent immediately.
struct UserSpaceStackChannel {
    let descriptor: Int32
    private var queue = BoundedPacketQueue()
    private var buffer: [UInt8]

    struct OutgoingPacket {
        var bytes: [UInt8]
        /// A descriptor to send with the message and then close, or -1 for none.
        var flow: Int32 = -1
    }

    enum ReceiveResult {
        case message(ArraySlice<UInt8>, flow: Int32)
        case nothing
        /// The other end has closed, or receiving has failed.
        case end
    }

    init(descriptor: Int32) {
        self.descriptor = descriptor
        buffer = Array(repeating: 0, count: Limits.stackMessageBytesMaximum)
        // Enlarge the send buffer, because the default may not fit a maximum-size datagram plus the kernel's overhead.
        Socket.set(.sendBuffer, to: 1 << 20, on: descriptor)
    }

    var isBlocked: Bool { !queue.isEmpty }

    /// Sends or queues a packet. If the queue has too few free bytes, or no more than `reserve` free slots, drops the packet,
    /// closes its descriptor and returns false.
    mutating func sendOrQueue(_ packet: OutgoingPacket, keepingSlotsFree reserve: Int = 0) -> Bool {
        if queue.isEmpty, trySendWithoutQueueing(packet) { return true }
        guard queue.append(packet, reservingSlots: reserve) else {
            if packet.flow >= 0 { close(packet.flow) }
            return false
        }
        return true
    }

    /// Sends queued packets until the socket is full.
    mutating func sendQueuedPackets() {
        while let packet = queue.first, trySendWithoutQueueing(packet) { queue.removeFirst() }
    }

    /// Tries to send a packet, and returns false if it must be retried. Other errors count as sent; `receive` detects a closed peer.
    private func trySendWithoutQueueing(_ packet: OutgoingPacket) -> Bool {
        var flow = packet.flow
        let sent = packet.bytes.withUnsafeBytes {
            mesh_send(descriptor, $0.baseAddress, $0.count, &flow, flow >= 0 ? 1 : 0)
        }
        if sent < 0, errno == EAGAIN || errno == ENOBUFS || errno == ETOOMANYREFS { return false }
        if flow >= 0 { close(flow) }
        return true
    }

    mutating func receive() -> ReceiveResult {
        var flow: Int32 = -1
        var count = 0
        var sender: pid_t = 0
        let size = buffer.withUnsafeMutableBytes {
            mesh_receive(descriptor, $0.baseAddress, $0.count, &flow, 1, &count, &sender)
        }
        if size < 0 { return errno == EAGAIN ? .nothing : .end }
        guard size > 0 else {
            if count > 0 { close(flow) }
            return .end
        }
        return .message(buffer[0..<size], flow: count > 0 ? flow : -1)
    }

    /// Closes the socket and the descriptors of all queued packets.
    mutating func closeAndDiscardQueue() {
        while let packet = queue.first {
            if packet.flow >= 0 { close(packet.flow) }
            queue.removeFirst()
        }
        close(descriptor)
    }
}

/// A FIFO queue of packets, limited in count and total size.
private struct BoundedPacketQueue {
    private var packets: [UserSpaceStackChannel.OutgoingPacket] = []
    private var start = 0
    private var byteCount = 0

    var isEmpty: Bool { start == packets.count }
    var first: UserSpaceStackChannel.OutgoingPacket? { isEmpty ? nil : packets[start] }

    mutating func append(_ packet: UserSpaceStackChannel.OutgoingPacket, reservingSlots reserve: Int) -> Bool
    {
        guard packets.count - start < Limits.stackQueueMaximum - reserve,
            byteCount + packet.bytes.count <= Limits.stackQueueBytesMaximum
        else { return false }
        packets.append(packet)
        byteCount += packet.bytes.count
        return true
    }

    mutating func removeFirst() {
        byteCount -= packets[start].bytes.count
        start += 1
        // Compact the array only occasionally, so that removing a packet takes amortized constant time.
        guard start >= 64, start * 2 >= packets.count else { return }
        packets.removeFirst(start)
        start = 0
    }
}
