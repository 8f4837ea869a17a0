// Determines from a host's routes whether egress, which uses only IPv4, can leave a host that relies on IPv6.

import Identity
import Primitives

package struct HostRoutes: Sendable {
    /// The destinations of the main table's IPv4 routes.
    private let networks: [IPNetwork]
    private let hasGlobalIPv6: Bool

    /// - Parameters:
    ///   - routes: the content of /proc/net/route.
    ///   - ipv6Addresses: the content of /proc/net/if_inet6.
    package init(routes: String, ipv6Addresses: String) {
        networks = HostRoutes.parseTableRows(routes).compactMap { (row: [Substring]) -> IPNetwork? in
            // Skip routes that reject their packets (flag 0x200).
            guard row.count > 7, let address = UInt32(row[1], radix: 16),
                let mask = UInt32(row[7], radix: 16),
                let flags = UInt32(row[3], radix: 16), flags & 0x200 == 0
            else { return nil }
            return IPNetwork(IPAddress(v4: UInt32(bigEndian: address)), UInt8(mask.nonzeroBitCount))
        }
        hasGlobalIPv6 = HostRoutes.parseTableRows(ipv6Addresses).contains { $0.count > 3 && $0[3] == "00" }
    }

    private static func parseTableRows(_ table: String) -> [[Substring]] {
        table.split(separator: "\n").map { $0.split(whereSeparator: \.isWhitespace) }
    }

    /// Returns a warning if the host has a global IPv6 address, but lacks the IPv4 route that an `egress` entry needs.
    package func missingRouteWarning(for egress: [WorkloadConfiguration.Egress]) -> ConfigurationError? {
        // Treat a /1 route as a default route, because VPNs replace the default route with its two halves.
        guard hasGlobalIPv6, !networks.contains(where: { $0.length <= 1 }) else { return nil }
        let closed: [String] = egress.filter { $0.reasonNeverMatches == nil && !hasRoute(to: $0.destination) }
            .map(
                \.spelling)
        guard !closed.isEmpty else { return nil }
        return ConfigurationError(
            "egress to \(closed.joined(separator: ", ")) has no route: this host has IPv6 but no IPv4 "
                + "default route, "
                + "and only IPv4 leaves the mesh",
            fix: "give the host an IPv4 route, for example with 464XLAT (clatd), or use a host that has IPv4")
    }

    private func hasRoute(to destination: WorkloadConfiguration.Egress.Destination) -> Bool {
        switch destination {
        case .addresses(.outside): return false
        case .addresses(.lan): return !networks.isEmpty
        case .addresses(.network(let network)):
            return networks.contains { $0.contains(network.address) || network.contains($0.address) }
        case .host(let host):
            guard let address = IPAddress(parsing: host) else { return false }
            return networks.contains { $0.contains(address) }
        }
    }
}
