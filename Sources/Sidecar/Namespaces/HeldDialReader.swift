// Connections and datagrams of the workload that found no listener in M, as the kernel tells of them while it holds them.

import CLinuxShims

enum HeldDialReader {
    private static let batch = 64

    /// The packets that have arrived, each with the number that releases it.
    static func next(_ descriptor: Int32) -> [HeldPacket] {
        var packets: [HeldPacket] = []
        var found = mesh_held_dial()
        while packets.count < batch, mesh_next_held_dial(descriptor, &found) == 1 {
            let bytes = withUnsafeBytes(of: found.packet) { Array($0.prefix(Int(found.size))) }
            packets.append(HeldPacket(number: found.number, bytes: bytes))
        }
        return packets
    }
}

struct HeldPacket: Sendable {
    let number: UInt32
    /// The packet's first bytes, from the IP header on.
    let bytes: [UInt8]
}
