import Workloads

/// A TAP with offloads leaves the checksums of TCP and UDP to its reader, and libslirp drops what has a wrong one.
package enum OffloadedChecksum {
    /// Writes the checksum, whatever stood in its place. Fragments have theirs from the kernel, and stay as they are, like all other frames.
    package static func complete(_ frame: UnsafeMutableRawBufferPointer) {
        let readable = UnsafeRawBufferPointer(frame)
        guard case .ipv4(let packet)? = try? EthernetFrame(readable.bytes),
            let flowProtocol = FlowProtocol(rawValue: packet.protocol)
        else { return }
        let offset = packet.payload.lowerBound + (flowProtocol == .tcp ? 16 : 6)
        guard offset + 2 <= packet.payload.upperBound else { return }
        frame.storeBytes(of: 0, toByteOffset: offset, as: UInt16.self)
        let checksum = InternetChecksum.value(
            of: readable.bytes.extracting(packet.payload), flowProtocol, from: packet.source,
            to: packet.destination)
        // In UDP a zero means that there is none.
        let value = flowProtocol == .udp && checksum == 0 ? UInt16.max : checksum
        frame.storeBytes(of: value.bigEndian, toByteOffset: offset, as: UInt16.self)
    }
}
