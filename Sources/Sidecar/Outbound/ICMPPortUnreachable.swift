// ICMP "port unreachable" (RFC 792, RFC 4443), for a datagram that a peer's workload refused.

import Glibc
import Identity
import Primitives
import SystemIO
import Transport

/// An ICMP error that the workload's kernel accepts as the response to a datagram sent from `source`.
struct ICMPPortUnreachable {
    /// The source and destination of the refused datagram, which have the same address family.
    private let source: Endpoint
    private let destination: Endpoint

    init?(source: Endpoint, destination: Endpoint) {
        guard source.address.isV6 == destination.address.isV6 else { return nil }
        self.source = source
        self.destination = destination
    }

    /// Returns the ICMP message: type, code, checksum and an unused word, followed by the refused datagram's IP header and first
    /// 8 bytes. Receivers check the addresses, the ports, and the ICMP and (for IPv4) IP checksums.
    func encoded() -> [UInt8] {
        let addresses = source.address.bytes + destination.address.bytes
        let ports = [source.port, destination.port].flatMap {
            [UInt8($0 >> 8), UInt8(truncatingIfNeeded: $0)]
        }
        let udp = ports + [0, 8, 0, 0]
        if source.address.isV6 {
            // The IPv6 header holds the version, payload length, next header (UDP) and hop limit. The kernel computes the ICMPv6
            // checksum.
            return [1, 4, 0, 0, 0, 0, 0, 0] + [0x60, 0, 0, 0, 0, 8, 17, 64] + addresses + udp
        }
        var ip: [UInt8] = [0x45, 0, 0, 28, 0, 0, 0x40, 0, 64, 17, 0, 0] + addresses
        ICMPPortUnreachable.writeChecksum(into: &ip, at: 10)
        var message: [UInt8] = [3, 3, 0, 0, 0, 0, 0, 0] + ip + udp
        ICMPPortUnreachable.writeChecksum(into: &message, at: 2)
        return message
    }

    /// Sends the message on `socket`, which must be a raw ICMP socket of the same address family. The socket must be in the
    /// network namespace at mesh's end of the workload's veth pair.
    func send(on socket: Int32) {
        let message = encoded()
        let receiver = Endpoint(source.address, 0)
        Socket.sendDatagram(message, by: socket, to: receiver)
    }

    /// Writes the Internet checksum (RFC 1071) of `bytes`, whose length must be even, at `offset`.
    private static func writeChecksum(into bytes: inout [UInt8], at offset: Int) {
        var sum: UInt32 = 0
        for index in stride(from: 0, to: bytes.count, by: 2) {
            sum += UInt32(bytes[index]) << 8 | UInt32(bytes[index + 1])
        }
        while sum >> 16 != 0 { sum = sum & 0xFFFF + sum >> 16 }
        let value = ~UInt16(truncatingIfNeeded: sum)
        bytes[offset] = UInt8(value >> 8)
        bytes[offset + 1] = UInt8(value & 0xFF)
    }
}
