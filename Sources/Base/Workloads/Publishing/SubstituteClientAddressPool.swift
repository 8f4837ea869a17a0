// Stand-in source addresses for clients whose real addresses can't be used inside the workload. Examples are clients on
// 127.0.0.1, IPv6 and UDP clients, and all clients if the workload uses the `slirp` datapath. The IPv4 stand-ins are in
// 198.19.255.0/24 regardless of the mesh's range, so that programs don't mistake them for private addresses and trust them.

import Identity
import Primitives

package struct SubstituteClientAddressPool: Sendable {
    /// The start of the IPv4 range whose addresses stand in for clients' real addresses: 198.19.255.0.
    package static let base: UInt32 = 0xC613_FF00
    package static let count = 254
    /// The base of the substitute addresses for programs that listen only on IPv6: 2001:2::/120, which is also reserved for benchmarks.
    package static let baseV6 = IPAddress(high: 0x2001_0002 << 32, low: 0)

    package static func ipv6Equivalent(of substitute: IPAddress) -> IPAddress {
        IPAddress(high: baseV6.high, low: UInt64((substitute.v4 ?? 0) & 0xFF))
    }

    private var numbers: [IPAddress: Int] = [:]
    private var clients: [(address: IPAddress, lastUse: UInt64)] = []
    private var uses: UInt64 = 0

    package init() {}

    /// Returns the client's substitute address. It stays the same while the client is among the 254 most recent, and is reused
    /// after that.
    package mutating func assignSubstituteAddress(for client: IPAddress) -> IPAddress {
        uses += 1
        if let number = numbers[client] {
            clients[number].lastUse = uses
            return SubstituteClientAddressPool.address(atIndex: number)
        }
        var number = clients.count
        if number < SubstituteClientAddressPool.count {
            clients.append((client, uses))
        } else {
            number = clients.indices.min { clients[$0].lastUse < clients[$1].lastUse } ?? 0
            numbers[clients[number].address] = nil
            clients[number] = (client, uses)
        }
        numbers[client] = number
        return SubstituteClientAddressPool.address(atIndex: number)
    }

    /// Each substitute address in use, with the real address of its client.
    package var all: [(address: IPAddress, client: IPAddress)] {
        clients.enumerated().map {
            (SubstituteClientAddressPool.address(atIndex: $0.offset), $0.element.address)
        }
    }

    private static func address(atIndex number: Int) -> IPAddress { IPAddress(v4: base + UInt32(number) + 1) }
}
