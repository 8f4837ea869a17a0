// The datagrams of mDNS and SSDP, as `lan: discover` relays them between a workload and the host's local networks.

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

    /// A message of the workload with the host's address in place of its own, which nobody outside can reach.
    package func rewritten(_ data: [UInt8], own: IPAddress, as host: IPAddress) -> [UInt8] {
        var data = data
        switch self {
        case .mdns:
            // An A record from its type on: class IN with or without the cache-flush bit, a lifetime, the length 4.
            for found in data.ranges(of: [0, 4] + own.bytes) where found.lowerBound >= 8 {
                let start = found.lowerBound - 8
                guard data[start] == 0, data[start + 1] == 1, data[start + 2] & 0x7F == 0,
                    data[start + 3] == 1
                else { continue }
                data.replaceSubrange(found.dropFirst(2), with: host.bytes)
            }
        case .ssdp:
            for end in [":", "/"] { data.replace(Array("//\(own)\(end)".utf8), with: "//\(host)\(end)".utf8) }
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
        (self.source, self.destination, self.data) = (source, destination, data)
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
    /// On `veth`.
    package static let index: Int32 = 10
}
