// Parsers for the headers of TAP device frames: Ethernet II (RFC 894), ARP (RFC 826) and IPv4 (RFC 791).

import Workloads

/// The parsed headers of a frame. Ranges are offsets into the frame.
package enum EthernetFrame: Equatable, Sendable {
    case arp(ARPPacket)
    case ipv4(IPv4Packet)

    package enum ParseError: Error, Equatable, Sendable {
        /// The frame is invalid. For example, it is too short, has a length field that exceeds it, or has a wrong checksum.
        case malformed
        /// The packet has IPv4 options, which are rejected because they include source routing.
        case options
        /// The packet is an IPv4 fragment. Only a datagram's first fragment identifies the destination port.
        case fragment
        /// The frame has an EtherType other than ARP or IPv4, such as IPv6 or NCSI.
        case etherType(UInt16)
    }

    package static let headerCount = 14
    package static let ipv4Type: UInt16 = 0x0800
    package static let arpType: UInt16 = 0x0806

    package init(_ frame: RawSpan) throws(ParseError) {
        guard frame.byteCount >= EthernetFrame.headerCount else { throw .malformed }
        switch frame.uint16(12) {
        case EthernetFrame.ipv4Type: self = .ipv4(try IPv4Packet(frame))
        case EthernetFrame.arpType: self = .arp(try ARPPacket(frame))
        case let other: throw .etherType(other)
        }
    }
}

/// ARP for IPv4 over Ethernet.
package struct ARPPacket: Equatable, Sendable {
    /// The source MAC address in the Ethernet header.
    package var source: HardwareAddress
    package var isRequest: Bool
    package var senderHardware: HardwareAddress
    package var sender: IPv4Address
    package var target: IPv4Address

    static let byteCount = 28

    init(_ frame: RawSpan) throws(EthernetFrame.ParseError) {
        let start = EthernetFrame.headerCount
        guard frame.byteCount >= start + ARPPacket.byteCount, frame.uint16(start) == 1,
            frame.uint16(start + 2) == EthernetFrame.ipv4Type, frame.uint8(start + 4) == 6,
            frame.uint8(start + 5) == 4
        else { throw .malformed }
        source = HardwareAddress(frame, at: 6)
        isRequest = frame.uint16(start + 6) == 1
        senderHardware = HardwareAddress(frame, at: start + 8)
        sender = IPv4Address(number: frame.uint32(start + 14))
        target = IPv4Address(number: frame.uint32(start + 24))
    }
}

/// An unfragmented IPv4 packet without options, whose length fields have been checked against its frame.
package struct IPv4Packet: Equatable, Sendable {
    /// The source MAC address in the Ethernet header.
    package var hardwareSource: HardwareAddress
    package var hardwareDestination: HardwareAddress
    package var source: IPv4Address
    package var destination: IPv4Address
    package var `protocol`: UInt8
    package var timeToLive: UInt8
    /// The payload's range in the frame.
    package var payload: Range<Int>

    static let headerCount = 20
    /// The offset of the IPv4 header in a frame.
    static let start = EthernetFrame.headerCount

    init(_ frame: RawSpan) throws(EthernetFrame.ParseError) {
        let start = IPv4Packet.start
        guard frame.byteCount >= start + IPv4Packet.headerCount else { throw .malformed }
        let first = frame.uint8(start)
        guard first >> 4 == 4, first & 15 >= 5 else { throw .malformed }
        guard first & 15 == 5 else { throw .options }
        let total = Int(frame.uint16(start + 2))
        guard total >= IPv4Packet.headerCount, start + total <= frame.byteCount else { throw .malformed }
        var checksum = InternetChecksum()
        checksum.add(frame.extracting(start..<start + IPv4Packet.headerCount))
        guard checksum.value == 0 else { throw .malformed }
        // Reject packets with the "more fragments" flag or a fragment offset. The "don't fragment" flag is allowed.
        guard frame.uint16(start + 6) & 0x3FFF == 0 else { throw .fragment }
        hardwareDestination = HardwareAddress(frame, at: 0)
        hardwareSource = HardwareAddress(frame, at: 6)
        timeToLive = frame.uint8(start + 8)
        self.protocol = frame.uint8(start + 9)
        source = IPv4Address(number: frame.uint32(start + 12))
        destination = IPv4Address(number: frame.uint32(start + 16))
        payload = start + IPv4Packet.headerCount..<start + total
    }

    static let icmp: UInt8 = 1
}
