// The protocols that IPv4 packets carry: TCP (RFC 9293), UDP (RFC 768), ICMP (RFC 792).

import Workloads

package struct TCPSegment: Equatable, Sendable {
    package struct Flags: OptionSet, Sendable {
        package let rawValue: UInt8
        package init(rawValue: UInt8) { self.rawValue = rawValue }
        package static let fin = Flags(rawValue: 0x01)
        package static let syn = Flags(rawValue: 0x02)
        package static let rst = Flags(rawValue: 0x04)
        package static let push = Flags(rawValue: 0x08)
        package static let ack = Flags(rawValue: 0x10)
        package static let urgent = Flags(rawValue: 0x20)
    }

    package var sourcePort: UInt16
    package var destinationPort: UInt16
    package var sequence: UInt32
    package var acknowledgement: UInt32
    package var flags: Flags
    package var window: UInt16
    package var urgentPointer: UInt16
    /// The number of payload bytes.
    package var dataCount: Int

    static let headerCount = 20

    /// Parses a TCP header, or returns nil if its lengths don't fit the packet. The checksum is left for the receiver to verify.
    package init?(_ packet: IPv4Packet, in frame: RawSpan) {
        let start = packet.payload.lowerBound
        guard packet.payload.count >= TCPSegment.headerCount else { return nil }
        let headerCount = Int(frame.uint8(start + 12) >> 4) * 4
        guard headerCount >= TCPSegment.headerCount, headerCount <= packet.payload.count else { return nil }
        sourcePort = frame.uint16(start)
        destinationPort = frame.uint16(start + 2)
        sequence = frame.uint32(start + 4)
        acknowledgement = frame.uint32(start + 8)
        flags = Flags(rawValue: frame.uint8(start + 13))
        window = frame.uint16(start + 14)
        urgentPointer = frame.uint16(start + 18)
        dataCount = packet.payload.count - headerCount
    }

    /// Whether this is a connection's initial SYN.
    package var isInitialSYN: Bool { flags.intersection([.syn, .ack, .rst, .fin]) == .syn }

    /// The sequence number after the segment's data, which is that of its FIN if it has one.
    var dataEnd: UInt32 { sequence &+ UInt32(truncatingIfNeeded: dataCount) }

    /// The number of sequence numbers that the segment consumes: its payload, plus one each for SYN and FIN.
    package var sequenceLength: UInt32 {
        UInt32(truncatingIfNeeded: dataCount) &+ (flags.contains(.syn) ? 1 : 0)
            &+ (flags.contains(.fin) ? 1 : 0)
    }
}

package struct UDPDatagram: Equatable, Sendable {
    package var sourcePort: UInt16
    package var destinationPort: UInt16
    /// The payload's range in the frame.
    package var data: Range<Int>

    static let headerCount = 8

    /// Parses a UDP header. Returns nil if the length doesn't fit the packet, or if a checksum is present and wrong.
    package init?(_ packet: IPv4Packet, in frame: RawSpan) {
        let start = packet.payload.lowerBound
        guard packet.payload.count >= UDPDatagram.headerCount else { return nil }
        let count = Int(frame.uint16(start + 4))
        guard count >= UDPDatagram.headerCount, count <= packet.payload.count else { return nil }
        if frame.uint16(start + 6) != 0 {
            let checksum = InternetChecksum.transportChecksum(
                of: frame.extracting(start..<start + count), .udp, from: packet.source, to: packet.destination
            )
            guard checksum == 0 else { return nil }
        }
        sourcePort = frame.uint16(start)
        destinationPort = frame.uint16(start + 2)
        data = start + UDPDatagram.headerCount..<start + count
    }
}

package struct ICMPMessage: Equatable, Sendable {
    package static let echoReply: UInt8 = 0
    package static let unreachable: UInt8 = 3
    package static let echoRequest: UInt8 = 8

    package var type: UInt8
    package var code: UInt8
    /// The range of the whole message in the frame.
    package var bytes: Range<Int>

    static let headerCount = 8

    /// Parses an ICMP header. Returns nil if the message is too short or its checksum is wrong.
    package init?(_ packet: IPv4Packet, in frame: RawSpan) {
        guard packet.payload.count >= ICMPMessage.headerCount else { return nil }
        var checksum = InternetChecksum()
        checksum.add(frame.extracting(packet.payload))
        guard checksum.value == 0 else { return nil }
        type = frame.uint8(packet.payload.lowerBound)
        code = frame.uint8(packet.payload.lowerBound + 1)
        bytes = packet.payload
    }

    /// Whether this is an echo, timestamp or address mask request. Requests may be answered with an ICMP error, but errors never
    /// may (RFC 1122 §3.2.2).
    var isRequest: Bool { type == ICMPMessage.echoRequest || type == 13 || type == 17 }
}
