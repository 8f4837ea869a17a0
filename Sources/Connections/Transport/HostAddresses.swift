import Glibc
import Identity
import NIOCore
import Primitives
import Workloads

/// Finds the IP addresses at which other hosts can reach this one.
package enum HostAddresses {
    /// Returns the addresses of all network interfaces, except loopback and link-local addresses and those in
    /// `VirtualAddressRange.original`. Bridge addresses come last, because they mostly lead to containers.
    ///
    /// - Parameter isDual: whether to include IPv6 addresses.
    package static func interfaceAddresses(includingIPv6 isDual: Bool) -> [IPAddress] {
        guard let devices = try? System.enumerateDevices() else { return [] }
        let bridges = Set(
            devices.filter { access("/sys/class/net/\($0.name)/bridge", F_OK) == 0 }
                .compactMap { $0.address.flatMap { Endpoint($0)?.address } })
        func sortKey(_ address: IPAddress) -> (Int, Int, String) {
            (bridges.contains(address) ? 1 : 0, address.bytes.count, address.description)
        }
        return devices.compactMap { $0.address.flatMap { Endpoint($0)?.address } }
            .filter { address in
                guard let v4 = address.v4 else { return isDual && isGlobal(address.bytes) }
                return v4 >> 24 != 127 && v4 >> 16 != 0xA9FE
                    && VirtualAddressRange(containing: v4) != .original
            }
            .sorted { sortKey($0) < sortKey($1) }
    }

    /// Returns whether an IPv6 address is neither loopback nor link-local. A link-local address is unusable without an interface name.
    private static func isGlobal(_ bytes: [UInt8]) -> Bool {
        !(bytes[0] == 0xFE && bytes[1] & 0xC0 == 0x80) && !bytes.dropLast().allSatisfy { $0 == 0 }
    }

    /// Returns the endpoints at which a socket listening on `endpoint` can be reached. A wildcard address expands to the
    /// addresses that `interfaceAddresses` returns.
    package static func reachableEndpoints(ofListenerAt endpoint: Endpoint) -> [Endpoint] {
        guard endpoint.address.bytes.allSatisfy({ $0 == 0 }) else { return [endpoint] }
        return interfaceAddresses(includingIPv6: endpoint.address.v4 == nil).map {
            Endpoint($0, endpoint.port)
        }
    }
}
