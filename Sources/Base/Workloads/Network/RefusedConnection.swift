// A workload's connection attempt that found no listener, parsed from the kernel's rejection of it.

import Identity
import Primitives

package struct RefusedConnection: Hashable, Sendable {
    package var source: Endpoint
    package var destination: Endpoint
    package var flowProtocol: FlowProtocol

    package init(source: Endpoint, destination: Endpoint, _ flowProtocol: FlowProtocol) {
        self.source = source
        self.destination = destination
        self.flowProtocol = flowProtocol
    }

    /// Parses an IPv4 packet that was sent back to the workload: a TCP reset in reply to a SYN, or ICMP *port unreachable*.
    /// Returns nil for any other packet.
    package init?(packet bytes: [UInt8]) {
        guard bytes.count >= 20, bytes[0] >> 4 == 4 else { return nil }
        func readUInt16(_ offset: Int) -> UInt16 { UInt16(bytes[offset]) << 8 | UInt16(bytes[offset + 1]) }
        func readIPv4Address(_ offset: Int) -> IPAddress {
            IPAddress(v4: UInt32(readUInt16(offset)) << 16 | UInt32(readUInt16(offset + 2)))
        }
        let header = Int(bytes[0] & 15) * 4
        guard header >= 20 else { return nil }
        switch bytes[9] {
        case RefusedConnection.tcp:
            guard bytes.count >= header + 14, bytes[header + 13] & 0x3F == 0x14 else { return nil }
            self.init(
                source: Endpoint(readIPv4Address(16), readUInt16(header + 2)),
                destination: Endpoint(readIPv4Address(12), readUInt16(header)), .tcp)
        case RefusedConnection.icmp:
            // The refused datagram's headers follow the 8-byte ICMP header.
            let inner = header + 8
            guard bytes.count >= inner + 20, bytes[header] == 3, bytes[header + 1] == 3,
                bytes[inner + 9] == RefusedConnection.udp
            else { return nil }
            let ports = inner + Int(bytes[inner] & 15) * 4
            guard bytes.count >= ports + 4 else { return nil }
            self.init(
                source: Endpoint(readIPv4Address(inner + 12), readUInt16(ports)),
                destination: Endpoint(readIPv4Address(inner + 16), readUInt16(ports + 2)), .udp)
        default: return nil
        }
    }

    /// Parses an IPv4 or IPv6 packet that the workload sent: the first segment of a TCP connection, or a UDP datagram. Returns
    /// nil for other protocols, or if extension headers come first.
    package init?(sent bytes: [UInt8]) {
        guard let packet = OutgoingIPHeader(bytes), let flowProtocol = FlowProtocol(rawValue: packet.protocol)
        else {
            return nil
        }
        func readPort(_ offset: Int) -> UInt16 { UInt16(bytes[offset]) << 8 | UInt16(bytes[offset + 1]) }
        self.init(
            source: Endpoint(packet.source, readPort(packet.payload)),
            destination: Endpoint(packet.destination, readPort(packet.payload + 2)),
            flowProtocol)
    }

    private static let icmp: UInt8 = 1
    private static let tcp: UInt8 = 6
    private static let udp: UInt8 = 17
}

/// The IP header of an IPv4 or IPv6 packet that the workload sent.
package struct OutgoingIPHeader {
    package let source: IPAddress
    package let destination: IPAddress
    let `protocol`: UInt8
    /// The offset of the header that follows the IP header, such as TCP's or UDP's. The packet contains at least four bytes from
    /// this offset on.
    let payload: Int

    package init?(_ bytes: [UInt8]) {
        guard let version = bytes.first.map({ $0 >> 4 }), version == 4 || version == 6 else { return nil }
        let size = version == 4 ? 4 : 16
        let (header, kind, addresses) = version == 4 ? (Int(bytes[0] & 15) * 4, 9, 12) : (40, 6, 8)
        guard header >= 20, bytes.count >= header + 4,
            let source = IPAddress(Array(bytes[addresses..<addresses + size])),
            let destination = IPAddress(Array(bytes[addresses + size..<addresses + 2 * size]))
        else { return nil }
        self.source = source
        self.destination = destination
        self.protocol = bytes[kind]
        payload = header
    }

    package var isICMP: Bool { `protocol` == (source.isIPv4 ? 1 : 58) }
}

extension IPAddress {
    /// Whether this is a multicast address or the broadcast address.
    package var isMulticastOrBroadcast: Bool {
        v4.map { $0 >> 28 == 14 || $0 == .max } ?? (high >> 56 == 0xFF)
    }
}
