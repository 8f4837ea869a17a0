import Workloads

/// Fills in TCP and UDP checksums. A TAP device with offloads leaves them to its reader, and libslirp drops packets with a wrong
/// checksum.
package enum OffloadedChecksum {
    /// Computes and overwrites the checksum of a TCP or UDP frame. Other frames are left unchanged, including fragments, whose
    /// checksums the kernel has already computed.
    package static func writeChecksum(into frame: UnsafeMutableRawBufferPointer) {
        let readable = UnsafeRawBufferPointer(frame)
        guard case .ipv4(let packet)? = try? EthernetFrame(readable.bytes),
            let flowProtocol = FlowProtocol(rawValue: packet.protocol)
        else { return }
        let offset = packet.payload.lowerBound + (flowProtocol == .tcp ? 16 : 6)
        guard offset + 2 <= packet.payload.upperBound else { return }
        frame.storeBytes(of: 0, toByteOffset: offset, as: UInt16.self)
        let checksum = InternetChecksum.transportChecksum(
            of: readable.bytes.extracting(packet.payload), flowProtocol, from: packet.source,
            to: packet.destination)
        // A UDP checksum of 0 means "no checksum", so a computed 0 is written as 0xFFFF.
        let value = flowProtocol == .udp && checksum == 0 ? UInt16.max : checksum
        frame.storeBytes(of: value.bigEndian, toByteOffset: offset, as: UInt16.self)
    }
}
