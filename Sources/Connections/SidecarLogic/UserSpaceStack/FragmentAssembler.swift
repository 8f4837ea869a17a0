// Reassembly of UDP datagrams that exceed the TAP device's MTU and therefore arrive as IPv4 fragments.
//
// Theory of operation
//
//   The workload's kernel writes a datagram's fragments consecutively and in order, to a device that normally
//   loses none. A valid fragment therefore either starts a datagram or continues exactly where the previous one
//   ended. Any other fragment is forged or follows a loss, and the whole datagram is dropped. Overlapping
//   fragments, the usual way to attack reassembly, never have to be resolved.

import Identity
import Primitives
import Workloads

/// An IPv4 packet that is a fragment, without options.
package struct IPv4Fragment: Equatable, Sendable {
    package var hardwareSource: HardwareAddress
    package var hardwareDestination: HardwareAddress
    package var source: IPv4Address
    package var destination: IPv4Address
    package var `protocol`: UInt8
    package var identification: UInt16
    /// The fragment's byte offset within the payload of the reassembled packet.
    package var offset: Int
    package var isLast: Bool
    /// The payload's range in the frame.
    package var payload: Range<Int>

    /// Parses a frame, or returns nil if it isn't an IPv4 fragment or is malformed.
    package init?(_ frame: RawSpan) {
        let start = IPv4Packet.start
        guard frame.byteCount >= start + IPv4Packet.headerCount,
            frame.uint16(12) == EthernetFrame.ipv4Type, frame.uint8(start) == 0x45
        else { return nil }
        let total = Int(frame.uint16(start + 2))
        let field = frame.uint16(start + 6)
        guard total > IPv4Packet.headerCount, start + total <= frame.byteCount, field & 0x3FFF != 0
        else { return nil }
        var checksum = InternetChecksum()
        checksum.add(frame.extracting(start..<start + IPv4Packet.headerCount))
        guard checksum.value == 0 else { return nil }
        hardwareDestination = HardwareAddress(frame, at: 0)
        hardwareSource = HardwareAddress(frame, at: 6)
        source = IPv4Address(number: frame.uint32(start + 12))
        destination = IPv4Address(number: frame.uint32(start + 16))
        self.protocol = frame.uint8(start + 9)
        identification = frame.uint16(start + 4)
        offset = Int(field & 0x1FFF) * 8
        isLast = field & 0x2000 == 0
        payload = start + IPv4Packet.headerCount..<start + total
        // The length of every fragment except the last must be a multiple of eight bytes.
        guard isLast || payload.count % 8 == 0 else { return nil }
    }
}

/// Reassembles the workload's fragmented UDP datagrams.
struct FragmentAssembler: Sendable {
    private struct Key: Hashable {
        var destination: IPv4Address
        var identification: UInt16
    }

    private struct PartialDatagram {
        var key: Key
        var bytes: [UInt8]
    }

    /// The incomplete datagrams, oldest first.
    private var partials: [PartialDatagram] = []

    /// Adds a fragment. Returns the UDP datagram, with its header, if the fragment completes it.
    mutating func add(_ fragment: IPv4Fragment, in frame: RawSpan) -> [UInt8]? {
        let key = Key(destination: fragment.destination, identification: fragment.identification)
        var bytes: [UInt8] = []
        if let index = partials.firstIndex(where: { $0.key == key }) {
            bytes = partials.remove(at: index).bytes
        }
        if fragment.offset == 0 { bytes = [] }
        let most = UDPDatagram.headerCount + Limits.datagramBytesMaximum
        guard fragment.offset == bytes.count, bytes.count + fragment.payload.count <= most else { return nil }
        bytes += frame.copy(fragment.payload)
        guard !fragment.isLast else { return bytes }
        storePartialDatagram(PartialDatagram(key: key, bytes: bytes))
        return nil
    }

    private mutating func storePartialDatagram(_ partial: PartialDatagram) {
        if partials.count >= Limits.stackPartialsMaximum { partials.removeFirst() }
        partials.append(partial)
    }

    /// Undoes the `add` that completed the datagram `whole`, as if its last fragment hadn't arrived.
    mutating func restorePartialDatagram(from whole: [UInt8], without fragment: IPv4Fragment) {
        let key = Key(destination: fragment.destination, identification: fragment.identification)
        storePartialDatagram(PartialDatagram(key: key, bytes: Array(whole.dropLast(fragment.payload.count))))
    }
}

extension UDPDatagram {
    /// Parses a reassembled UDP datagram into its endpoints and payload. Returns nil if the length or checksum is wrong.
    static func parse(
        _ bytes: [UInt8], from source: IPv4Address, to destination: IPv4Address
    ) -> (tuple: FourTuple, data: [UInt8])? {
        let span = bytes.span.bytes
        guard bytes.count >= headerCount, Int(span.uint16(4)) == bytes.count else { return nil }
        guard
            span.uint16(6) == 0
                || InternetChecksum.transportChecksum(of: span, .udp, from: source, to: destination) == 0
        else { return nil }
        let tuple = FourTuple(
            source: IPv4Endpoint(source, span.uint16(0)),
            destination: IPv4Endpoint(destination, span.uint16(2)))
        return (tuple, Array(bytes[headerCount...]))
    }
}
