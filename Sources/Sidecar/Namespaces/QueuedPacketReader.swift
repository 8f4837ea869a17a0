// Reads the packets that the kernel has queued for the sidecar, such as the workload's connection attempts and datagrams that
// found no listener.

import CLinuxShims

enum QueuedPacketReader {
    private static let batch = 64

    /// Returns the newly queued packets, each with the ID by which it is released.
    static func readPackets(_ descriptor: Int32) -> [QueuedPacket] {
        var packets: [QueuedPacket] = []
        var found = mesh_held_dial()
        while packets.count < batch, mesh_next_held_dial(descriptor, &found) == 1 {
            let bytes = withUnsafeBytes(of: found.packet) { Array($0.prefix(Int(found.size))) }
            packets.append(QueuedPacket(number: found.number, bytes: bytes))
        }
        return packets
    }
}

struct QueuedPacket: Sendable {
    let number: UInt32
    /// The start of the packet, beginning with the IP header.
    let bytes: [UInt8]
}
