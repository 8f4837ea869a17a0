import Glibc
import Identity
import NIOCore
import Primitives
import Workloads

/// Where this host can be reached from others.
package enum HostAddresses {
    /// The addresses of all devices: neither loopback nor link-local, nor the mesh's own. Those of bridges, which lead to
    /// containers mostly, come last.
    ///
    /// - Parameter isDual: also IPv6.
    package static func all(isDual: Bool) -> [IPAddress] {
        guard let devices = try? System.enumerateDevices() else { return [] }
        let bridges = Set(
            devices.filter { access("/sys/class/net/\($0.name)/bridge", F_OK) == 0 }
                .compactMap { $0.address.flatMap { Endpoint($0)?.address } })
        func order(_ address: IPAddress) -> (Int, Int, String) {
            (bridges.contains(address) ? 1 : 0, address.bytes.count, address.description)
        }
        return devices.compactMap { $0.address.flatMap { Endpoint($0)?.address } }
            .filter { address in
                guard let v4 = address.v4 else { return isDual && isGlobal(address.bytes) }
                return v4 >> 24 != 127 && v4 >> 16 != 0xA9FE
                    && MeshRange(containing: v4) != .original
            }
            .sorted { order($0) < order($1) }
    }

    /// Neither loopback nor link-local, which needs an interface's name.
    private static func isGlobal(_ bytes: [UInt8]) -> Bool {
        !(bytes[0] == 0xFE && bytes[1] & 0xC0 == 0x80) && !bytes.dropLast().allSatisfy { $0 == 0 }
    }

    /// For a socket that listens there: on all addresses, each of them.
    package static func reached(at endpoint: Endpoint) -> [Endpoint] {
        guard endpoint.address.bytes.allSatisfy({ $0 == 0 }) else { return [endpoint] }
        return all(isDual: endpoint.address.v4 == nil).map { Endpoint($0, endpoint.port) }
    }
}
