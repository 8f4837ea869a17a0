// Builds the frames that the user-space stack sends itself, on behalf of a virtual address or the default gateway.

import Identity
import Primitives
import Workloads

package struct FrameWriter: Sendable {
    /// The MAC address of the TAP device in the workload's network namespace.
    package let workload: HardwareAddress
    private let gateway: HardwareAddress
    /// The MTU: the maximum size of an IPv4 packet in bytes.
    package let transmissionUnit: Int
    /// The IPv4 identification field, which distinguishes the fragments of consecutive datagrams.
    private var identification: UInt16 = 0

    package init(
        workload: HardwareAddress, range: VirtualAddressRange = .original,
        transmissionUnit: Int = UserSpaceStackNetwork.transmissionUnit
    ) {
        self.workload = workload
        gateway = range.gatewayMACAddress
        self.transmissionUnit = max(transmissionUnit, 68)
    }

    package enum UnreachableCode: UInt8, Sendable {
        case protocolUnreachable = 2
        case port = 3
        case administrativelyProhibited = 13
    }

    // MARK: ARP

    /// Returns an ARP reply that maps `request.target` to the default gateway's MAC address.
    package func arpReply(to request: ARPPacket) -> [UInt8] {
        arpFrame(
            operation: 2, from: gateway, request.target,
            to: request.senderHardware, request.sender, ethernetTo: workload)
    }

    /// Returns the gratuitous ARP frame that the workload would broadcast for `address`. libslirp learns the workload's MAC
    /// address from it.
    package func gratuitousARP(of address: IPv4Address) -> [UInt8] {
        arpFrame(
            operation: 1, from: workload, address, to: HardwareAddress(number: 0), address,
            ethernetTo: .broadcast)
    }

    private func arpFrame(
        operation: UInt16, from hardware: HardwareAddress, _ address: IPv4Address,
        to targetHardware: HardwareAddress, _ target: IPv4Address, ethernetTo: HardwareAddress
    ) -> [UInt8] {
        var frame = ethernetHeader(
            from: hardware, to: ethernetTo, type: EthernetFrame.arpType, payloadCapacity: 28)
        frame.appendBigEndian16(1)
        frame.appendBigEndian16(EthernetFrame.ipv4Type)
        frame.append(6)
        frame.append(4)
        frame.appendBigEndian16(operation)
        append(hardware, to: &frame)
        frame.appendBigEndian32(address.number)
        append(targetHardware, to: &frame)
        frame.appendBigEndian32(target.number)
        return frame
    }

    // MARK: TCP

    /// Returns the RST that answers `segment` (RFC 9293 §3.10.7.1), or nil if the segment is itself a RST.
    package func resetFrame(answering segment: TCPSegment, of packet: IPv4Packet) -> [UInt8]? {
        guard !segment.flags.contains(.rst) else { return nil }
        let tuple = FourTuple(
            source: IPv4Endpoint(packet.destination, segment.destinationPort),
            destination: IPv4Endpoint(packet.source, segment.sourcePort))
        if segment.flags.contains(.ack) {
            return tcpFrame(
                tuple, sequence: segment.acknowledgement, acknowledgement: 0, flags: .rst,
                toWorkload: true)
        }
        return tcpFrame(
            tuple, sequence: 0, acknowledgement: segment.sequence &+ segment.sequenceLength,
            flags: [.rst, .ack], toWorkload: true)
    }

    /// Returns a RST for the workload's side of `flow`, whose source is the workload. The ACK flag is set too, because a
    /// connection that is still opening accepts no other RST.
    package func resetFrameForWorkload(
        _ flow: FourTuple, sequence: UInt32, acknowledgement: UInt32
    ) -> [UInt8] {
        tcpFrame(
            flow.reversed, sequence: sequence, acknowledgement: acknowledgement, flags: [.rst, .ack],
            toWorkload: true)
    }

    /// Returns a SYN for the established connection `flow`, whose source is the workload. The SYN provokes a challenge ACK (RFC
    /// 5961 §4.2).
    package func challengeSYNFrame(_ flow: FourTuple) -> [UInt8] {
        tcpFrame(flow.reversed, sequence: 0, acknowledgement: 0, flags: .syn, toWorkload: true)
    }

    /// Returns a RST that makes libslirp close the connection `flow`, as if the workload had sent the RST. The source of `flow`
    /// is the workload.
    package func resetFrameForSlirp(_ flow: FourTuple, sequence: UInt32) -> [UInt8] {
        tcpFrame(flow, sequence: sequence, acknowledgement: 0, flags: .rst, toWorkload: false)
    }

    /// Returns a FIN segment without data, from the tuple's source to its destination.
    func finFrame(
        _ tuple: FourTuple, sequence: UInt32, acknowledgement: UInt32, window: UInt16, toWorkload: Bool
    ) -> [UInt8] {
        tcpFrame(
            tuple, sequence: sequence, acknowledgement: acknowledgement, flags: [.fin, .ack], window: window,
            toWorkload: toWorkload)
    }

    /// Returns a copy of a TCP segment's frame with `flags` cleared. The checksum is adjusted as in RFC 1624.
    static func copyFrameClearingFlags(_ flags: TCPSegment.Flags, of packet: IPv4Packet, in frame: RawSpan)
        -> [UInt8]
    {
        let start: Int = packet.payload.lowerBound
        var copy: [UInt8] = frame.copy(0..<frame.byteCount)
        let before: UInt16 = frame.uint16(start + 12)
        let after: UInt16 = before & ~UInt16(flags.rawValue)
        var sum: UInt32 = UInt32(~frame.uint16(start + 16)) + UInt32(~before) + UInt32(after)
        while sum > 0xFFFF { sum = sum & 0xFFFF + sum >> 16 }
        copy.storeBigEndian16(after, at: start + 12)
        copy.storeBigEndian16(~UInt16(sum), at: start + 16)
        return copy
    }

    private func tcpFrame(
        _ tuple: FourTuple, sequence: UInt32, acknowledgement: UInt32, flags: TCPSegment.Flags,
        window: UInt16 = 0, toWorkload: Bool
    ) -> [UInt8] {
        var segment: [UInt8] = []
        segment.reserveCapacity(TCPSegment.headerCount)
        segment.appendBigEndian16(tuple.source.port)
        segment.appendBigEndian16(tuple.destination.port)
        segment.appendBigEndian32(sequence)
        segment.appendBigEndian32(acknowledgement)
        segment.append(5 << 4)
        segment.append(flags.rawValue)
        segment.appendBigEndian16(window)
        segment.appendBigEndian32(0)
        let checksum = FrameWriter.checksum(segment, tuple, .tcp)
        segment.storeBigEndian16(checksum, at: 16)
        return ipv4Frame(
            tuple.source.address, tuple.destination.address, protocol: FlowProtocol.tcp.rawValue,
            segment[...], toWorkload: toWorkload)
    }

    // MARK: UDP

    /// Returns the frames that carry one UDP datagram to the workload, fragmented if it exceeds the MTU. Returns no frames for a
    /// payload of more than 65,507 bytes.
    package mutating func datagramFrames(_ tuple: FourTuple, _ data: some Collection<UInt8>) -> [[UInt8]] {
        let count = UDPDatagram.headerCount + data.count
        guard data.count <= Limits.datagramBytesMaximum else { return [] }
        var datagram: [UInt8] = []
        datagram.reserveCapacity(count)
        datagram.appendBigEndian16(tuple.source.port)
        datagram.appendBigEndian16(tuple.destination.port)
        datagram.appendBigEndian16(UInt16(count))
        datagram.appendBigEndian16(0)
        datagram += data
        // A UDP checksum of 0 means "no checksum", so a computed 0 is sent as 0xFFFF, its one's complement equivalent.
        let checksum = FrameWriter.checksum(datagram, tuple, .udp)
        datagram.storeBigEndian16(checksum == 0 ? 0xFFFF : checksum, at: 6)
        identification &+= 1
        // Round the fragment size down to a multiple of eight, because fragment offsets are in units of eight bytes.
        let most = (transmissionUnit - IPv4Packet.headerCount) & ~7
        return stride(from: 0, to: count, by: most).map { offset in
            let end = min(offset + most, count)
            return ipv4Frame(
                tuple.source.address, tuple.destination.address, protocol: FlowProtocol.udp.rawValue,
                datagram[offset..<end], toWorkload: true,
                fragment: UInt16(offset / 8) | (end < count ? 0x2000 : 0))
        }
    }

    /// Returns a single frame for libslirp that holds a reassembled UDP datagram from the workload, with its header, even though
    /// it exceeds the MTU.
    func unfragmentedFrame(_ datagram: [UInt8], from source: IPv4Address, to destination: IPv4Address)
        -> [UInt8]
    {
        ipv4Frame(
            source, destination, protocol: FlowProtocol.udp.rawValue, datagram[...], toWorkload: false)
    }

    // MARK: ICMP

    /// Returns an ICMP "destination unreachable" message that answers the packet in `frame` and quotes its beginning.
    package func unreachableFrame(
        _ code: UnreachableCode, answering packet: IPv4Packet, in frame: RawSpan, from source: IPv4Address
    ) -> [UInt8] {
        // RFC 792 requires quoting the IP header and 8 payload bytes. Quote up to 64, so that programs can see longer headers.
        let end = min(packet.payload.upperBound, packet.payload.lowerBound + 64)
        return icmpFrame(
            type: ICMPMessage.unreachable, code: code.rawValue, rest: 0,
            frame.copy(IPv4Packet.start..<end), source, packet.source)
    }

    /// Returns an ICMP "port unreachable" message for a datagram from the workload (`tuple.source`). The quoted headers are
    /// rebuilt, because the datagram is no longer available.
    package func portUnreachableFrame(_ tuple: FourTuple) -> [UInt8] {
        var header: [UInt8] = []
        header.appendBigEndian16(tuple.source.port)
        header.appendBigEndian16(tuple.destination.port)
        header.appendBigEndian16(UInt16(UDPDatagram.headerCount))
        header.appendBigEndian16(0)
        let original = ipv4Frame(
            tuple.source.address, tuple.destination.address, protocol: FlowProtocol.udp.rawValue,
            header[...], toWorkload: false)
        return icmpFrame(
            type: ICMPMessage.unreachable, code: UnreachableCode.port.rawValue, rest: 0,
            Array(original[IPv4Packet.start...]), tuple.destination.address, tuple.source.address)
    }

    /// Returns the reply to an ICMP echo request, with the same identifier, sequence number and data.
    package func echoReply(to message: ICMPMessage, of packet: IPv4Packet, in frame: RawSpan) -> [UInt8] {
        let start = message.bytes.lowerBound
        return icmpFrame(
            type: ICMPMessage.echoReply, code: 0, rest: frame.uint32(start + 4),
            frame.copy(start + ICMPMessage.headerCount..<message.bytes.upperBound), packet.destination,
            packet.source)
    }

    private func icmpFrame(
        type: UInt8, code: UInt8, rest: UInt32, _ data: [UInt8], _ source: IPv4Address,
        _ destination: IPv4Address
    ) -> [UInt8] {
        var message: [UInt8] = []
        message.reserveCapacity(ICMPMessage.headerCount + data.count)
        message.append(type)
        message.append(code)
        message.appendBigEndian16(0)
        message.appendBigEndian32(rest)
        message += data
        var checksum = InternetChecksum()
        checksum.add(message.span.bytes)
        message.storeBigEndian16(checksum.value, at: 2)
        return ipv4Frame(source, destination, protocol: IPv4Packet.icmp, message[...], toWorkload: true)
    }

    // MARK: Checksums, IPv4 and Ethernet

    private static func checksum(
        _ bytes: [UInt8], _ tuple: FourTuple, _ flowProtocol: FlowProtocol
    ) -> UInt16 {
        InternetChecksum.transportChecksum(
            of: bytes.span.bytes, flowProtocol, from: tuple.source.address, to: tuple.destination.address)
    }

    /// Returns an Ethernet frame with an IPv4 packet. `fragment` is the raw header field: the offset in units of eight bytes,
    /// plus 0x2000 if more fragments follow.
    private func ipv4Frame(
        _ source: IPv4Address, _ destination: IPv4Address, protocol: UInt8, _ payload: ArraySlice<UInt8>,
        toWorkload: Bool, fragment: UInt16 = 0x4000
    ) -> [UInt8] {
        var frame = ethernetHeader(
            from: toWorkload ? gateway : workload,
            to: toWorkload ? workload : gateway, type: EthernetFrame.ipv4Type,
            payloadCapacity: IPv4Packet.headerCount + payload.count)
        // An unfragmented packet has the "don't fragment" flag, and needs no identification (RFC 6864 §4.1).
        let isWhole = fragment & 0x3FFF == 0
        frame.appendBigEndian16(0x4500)
        frame.appendBigEndian16(UInt16(truncatingIfNeeded: IPv4Packet.headerCount + payload.count))
        frame.appendBigEndian16(isWhole ? 0 : identification)
        frame.appendBigEndian16(isWhole ? 0x4000 : fragment)
        frame.append(64)
        frame.append(`protocol`)
        frame.appendBigEndian16(0)
        frame.appendBigEndian32(source.number)
        frame.appendBigEndian32(destination.number)
        var checksum = InternetChecksum()
        checksum.add(frame.span.bytes.extracting(IPv4Packet.start..<frame.count))
        frame.storeBigEndian16(checksum.value, at: IPv4Packet.start + 10)
        frame += payload
        return frame
    }

    private func ethernetHeader(
        from source: HardwareAddress, to destination: HardwareAddress, type: UInt16, payloadCapacity room: Int
    ) -> [UInt8] {
        var frame: [UInt8] = []
        frame.reserveCapacity(EthernetFrame.headerCount + room)
        append(destination, to: &frame)
        append(source, to: &frame)
        frame.appendBigEndian16(type)
        return frame
    }

    private func append(_ address: HardwareAddress, to frame: inout [UInt8]) {
        frame.appendBigEndian16(UInt16(truncatingIfNeeded: address.number >> 32))
        frame.appendBigEndian32(UInt32(truncatingIfNeeded: address.number))
    }
}
