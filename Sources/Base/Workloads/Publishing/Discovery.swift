// The datagrams of mDNS and SSDP, as `lan: discover` relays them between a workload and the host's local networks.

import Identity
import Primitives

package enum DiscoveryGroup: CaseIterable, Sendable {
    case mdns, ssdp

    package init?(_ endpoint: Endpoint) {
        guard let group = DiscoveryGroup.allCases.first(where: { $0.endpoint == endpoint }) else {
            return nil
        }
        self = group
    }

    /// 224.0.0.251:5353 (RFC 6762), or 239.255.255.250:1900 (UPnP).
    package var endpoint: Endpoint {
        self == .mdns
            ? Endpoint(IPAddress(v4: 0xE000_00FB), 5353) : Endpoint(IPAddress(v4: 0xEFFF_FFFA), 1900)
    }

    /// Whether answers go to the port that a message came from, and not to the group.
    package func isAnsweredDirectly(_ data: [UInt8], fromPort port: UInt16) -> Bool {
        self == .mdns ? port != endpoint.port : data.starts(with: "M-SEARCH".utf8)
    }

    /// An mDNS query whose questions all want their answers by multicast (RFC 6762 §5.4). An answer to port 5353 of the asker's
    /// own address would pass the relay by.
    package func askingGroup(_ data: [UInt8]) -> [UInt8] {
        guard self == .mdns, data.count > 12, data[2] & 0x80 == 0 else { return data }
        var (data, offset) = (data, 12)
        for _ in 0..<(Int(data[4]) << 8 | Int(data[5])) {
            // A name is labels, and then a zero or a pointer of two bytes.
            while offset < data.count, (1..<64).contains(data[offset]) { offset += 1 + Int(data[offset]) }
            guard offset < data.count else { break }
            offset += data[offset] == 0 ? 5 : 6
            guard offset <= data.count else { break }
            data[offset - 2] &= 0x7F
        }
        return data
    }

    /// A message of the workload with the host's address in place of its own, which nobody outside can reach.
    package func rewritten(_ data: [UInt8], own: IPAddress, as host: IPAddress) -> [UInt8] {
        var data = data
        switch self {
        case .mdns:
            // An A record from its type on: class IN with or without the cache-flush bit, a lifetime, the length 4.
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

/// A whole UDP datagram over IPv4.
package struct DiscoveryDatagram: Hashable, Sendable {
    package let source: Endpoint
    package let destination: Endpoint
    package let data: [UInt8]

    /// The longest message of mDNS (RFC 6762 §17).
    package static let bytesMaximum = 9_000

    package init(source: Endpoint, destination: Endpoint, data: [UInt8]) {
        self.source = source
        self.destination = destination
        self.data = data
    }

    /// Nil for other packets, and for fragments.
    package init?(packet bytes: [UInt8]) {
        guard let start = SentPacket(bytes)?.payload, let dial = RefusedDial(sent: bytes),
            dial.flowProtocol == .udp,
            dial.source.address.isIPv4, bytes[6] & 0x3F == 0, bytes[7] == 0, bytes.count >= start + 8,
            Int(bytes[start + 4]) << 8 | Int(bytes[start + 5]) == bytes.count - start
        else { return nil }
        self.init(source: dial.source, destination: dial.destination, data: Array(bytes[(start + 8)...]))
    }

    /// For a raw socket, whose kernel fills in the IP header's length and checksum.
    package var packet: [UInt8] {
        var bytes: [UInt8] = [0x45, 0, 0, 0, 0, 0, 0, 0, 255, FlowProtocol.udp.rawValue, 0, 0]
        bytes += source.address.bytes + destination.address.bytes
        for number in [source.port, destination.port, UInt16(truncatingIfNeeded: data.count + 8), 0] {
            bytes.append16(number)
        }
        return bytes + data
    }
}

/// The workload's device that leads to the mesh.
package enum WorkloadDevice {
    package static let name = "eth0"
    /// On `veth` it has the first of these indexes that is free. No other device has the last one.
    package static let indexes: [Int32] = [10, 1_000]
}
