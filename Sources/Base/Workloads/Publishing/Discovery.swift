// The mDNS and SSDP datagrams that `lan: discover` relays between a workload and the host's local networks.

import Identity
import Primitives

package enum MulticastDiscoveryGroup: CaseIterable, Sendable {
    case mdns, ssdp

    package init?(_ endpoint: Endpoint) {
        guard let group = MulticastDiscoveryGroup.allCases.first(where: { $0.endpoint == endpoint }) else {
            return nil
        }
        self = group
    }

    /// The group's multicast endpoint: 224.0.0.251:5353 for mDNS (RFC 6762), or 239.255.255.250:1900 for SSDP (UPnP).
    package var endpoint: Endpoint {
        self == .mdns
            ? Endpoint(IPAddress(v4: 0xE000_00FB), 5353) : Endpoint(IPAddress(v4: 0xEFFF_FFFA), 1900)
    }

    /// Returns whether replies to the message are sent to its source port, rather than to the multicast group.
    package func expectsUnicastReply(_ data: [UInt8], fromPort port: UInt16) -> Bool {
        self == .mdns ? port != endpoint.port : data.starts(with: "M-SEARCH".utf8)
    }

    /// Rewrites an mDNS query so that all its questions request multicast answers (RFC 6762 §5.4). A unicast answer to port 5353
    /// of the querier's address would bypass the relay.
    package func queryRequestingMulticastAnswers(_ data: [UInt8]) -> [UInt8] {
        guard self == .mdns, data.count > 12, data[2] & 0x80 == 0 else { return data }
        var (data, offset) = (data, 12)
        for _ in 0..<(Int(data[4]) << 8 | Int(data[5])) {
            // Skip the question's name, which is a series of labels ended by a zero byte or a two-byte pointer.
            while offset < data.count, (1..<64).contains(data[offset]) { offset += 1 + Int(data[offset]) }
            guard offset < data.count else { break }
            offset += data[offset] == 0 ? 5 : 6
            guard offset <= data.count else { break }
            data[offset - 2] &= 0x7F
        }
        return data
    }

    /// Returns a workload's message with the workload's address, which is unreachable from outside, replaced by the host's.
    package func replacingAddress(
        in data: [UInt8], workloadAddress own: IPAddress, withHostAddress host: IPAddress
    ) -> [UInt8] {
        var data = data
        switch self {
        case .mdns:
            // Find A records by their fixed fields: type A, class IN with or without the cache-flush bit, a time to live, and the
            // length 4.
            for found in data.ranges(ofEach: [0, 4] + own.bytes) where found.lowerBound >= 8 {
                let start = found.lowerBound - 8
                guard data[start] == 0, data[start + 1] == 1, data[start + 2] & 0x7F == 0,
                    data[start + 3] == 1
                else { continue }
                data.replaceSubrange(found.dropFirst(2), with: host.bytes)
            }
        case .ssdp:
            for end in [":", "/"] {
                for found in data.ranges(ofEach: "//\(own)\(end)".utf8).reversed() {
                    data.replaceSubrange(found, with: "//\(host)\(end)".utf8)
                }
            }
        }
        return data
    }
}

/// An unfragmented UDP datagram over IPv4.
package struct DiscoveryDatagram: Hashable, Sendable {
    package let source: Endpoint
    package let destination: Endpoint
    package let data: [UInt8]

    /// The maximum size of an mDNS message (RFC 6762 §17).
    package static let bytesMaximum = 9_000

    package init(source: Endpoint, destination: Endpoint, data: [UInt8]) {
        self.source = source
        self.destination = destination
        self.data = data
    }

    /// Parses an IPv4 packet. Returns nil unless it is an unfragmented UDP datagram.
    package init?(packet bytes: [UInt8]) {
        guard let start = OutgoingIPHeader(bytes)?.payload, let dial = RefusedConnection(sent: bytes),
            dial.flowProtocol == .udp,
            dial.source.address.isIPv4, bytes[6] & 0x3F == 0, bytes[7] == 0, bytes.count >= start + 8,
            Int(bytes[start + 4]) << 8 | Int(bytes[start + 5]) == bytes.count - start
        else { return nil }
        self.init(source: dial.source, destination: dial.destination, data: Array(bytes[(start + 8)...]))
    }

    /// The datagram as an IP packet for a raw socket. The kernel fills in the IP header's length and checksum.
    package var packet: [UInt8] {
        var bytes: [UInt8] = [0x45, 0, 0, 0, 0, 0, 0, 0, 255, FlowProtocol.udp.rawValue, 0, 0]
        bytes += source.address.bytes + destination.address.bytes
        for number in [source.port, destination.port, UInt16(truncatingIfNeeded: data.count + 8), 0] {
            bytes.appendBigEndian16(number)
        }
        return bytes + data
    }
}

/// The workload's network interface, which connects it to the mesh.
package enum WorkloadNetworkInterface {
    package static let name = "eth0"
    /// The interface indexes to try when the workload's interface is created as a `veth` device. The first free index is used.
    package static let indexes: [Int32] = [10, 1_000]
}
