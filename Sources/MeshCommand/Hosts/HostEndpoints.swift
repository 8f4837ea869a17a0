// Determines the addresses at which other hosts can reach this host.

import Glibc
import HostSupport
import Identity
import Primitives
import SidecarProtocol
import Workloads

enum HostEndpoints {
    /// Parses an IP address or a host name, with an optional port that defaults to `usual`.
    static func parseAddress(_ text: String, defaultPort usual: UInt16) throws(CommandError)
        -> JoinToken.Address
    {
        var text = text
        let isBare = NetworkAddressSyntax.isAddress(text) || !text.contains(":")
        if isBare { text = text.contains(":") ? "[\(text)]:\(usual)" : "\(text):\(usual)" }
        do throws(ConfigurationError) {
            _ = try ConfigurationGrammar.validateSeed(text)
            let (host, port) = try ConfigurationGrammar.parseHostAndPort(text, fix: "use address:port")
            if let address = IPAddress(spelled: host) { return .endpoint(Endpoint(address, port)) }
            return .name(host.lowercased(), port: port)
        } catch {
            throw CommandError("--address \(text): \(error.what)", fix: error.fix, exitCode: 64)
        }
    }

    /// Returns up to two of this host's addresses: first those of the interfaces with a default route, then those of its other
    /// networks. Bridges without a default route, such as those of container engines, are skipped because they normally reach no
    /// other host.
    static func localAddresses(port: UInt16) -> [JoinToken.Address] {
        var first: UnsafeMutablePointer<ifaddrs>?
        guard getifaddrs(&first) == 0 else { return [] }
        defer { freeifaddrs(first) }
        let gateways = defaultRouteInterfaces()
        var found: [(rank: Int, address: IPAddress)] = []
        var next = first
        while let entry = next?.pointee {
            next = entry.ifa_next
            let device = String(cString: entry.ifa_name)
            let isUp = entry.ifa_flags & 1 != 0 && entry.ifa_flags & 8 == 0
            guard isUp, let raw = entry.ifa_addr, let address = IPAddress(name: raw), address.isReachable
            else {
                continue
            }
            let isGateway = gateways.contains(device)
            if !isGateway, access("/sys/class/net/\(device)/bridge", F_OK) == 0 { continue }
            found.append(((address.isIPv4 ? 0 : 2) + (isGateway ? 0 : 1), address))
        }
        let isIPv4 = found.contains { $0.address.isIPv4 }
        // Use IPv6 addresses only if there is no IPv4 address, because an IPv6 address makes a join token a third longer.
        return found.filter { !isIPv4 || $0.address.isIPv4 }
            .sorted { ($0.rank, $0.address.description) < ($1.rank, $1.address.description) }
            .prefix(Limits.invitationEndpointsMaximum - 1)
            .map { .endpoint(Endpoint($0.address, port)) }
    }

    /// Returns the interfaces that have an IPv4 default route. In /proc/net/route, the second column is the destination and the
    /// eighth is the mask.
    private static func defaultRouteInterfaces() -> Set<String> {
        let text = (try? FileContent.read("/proc/net/route", atMost: 1 << 20)) ?? []
        let rows = String(decoding: text, as: UTF8.self).split(separator: "\n").dropFirst()
            .map { $0.split(whereSeparator: \.isWhitespace) }
        return Set(
            rows.filter { $0.count > 7 && $0[1] == "00000000" && $0[7] == "00000000" }.map { String($0[0]) })
    }
}

extension IPAddress {
    /// Parses an address such as `192.0.2.7` or `2001:db8::7`. Returns nil for any other text.
    init?(spelled text: String) {
        var bytes = [UInt8](repeating: 0, count: 16)
        if inet_pton(AF_INET, text, &bytes) == 1 {
            self.init(Array(bytes.prefix(4)))
        } else if inet_pton(AF_INET6, text, &bytes) == 1 {
            self.init(bytes)
        } else {
            return nil
        }
    }

    /// Creates an address from a socket address. Returns nil unless its family is IPv4 or IPv6.
    init?(name raw: UnsafeMutablePointer<sockaddr>) {
        let isIPv4 = Int32(raw.pointee.sa_family) == AF_INET
        guard isIPv4 || Int32(raw.pointee.sa_family) == AF_INET6 else { return nil }
        let bytes = UnsafeRawBufferPointer(start: raw, count: isIPv4 ? 16 : 28)
        self.init(Array(isIPv4 ? bytes[4..<8] : bytes[8..<24]))
    }

    /// Whether other hosts might reach this address: it isn't loopback, link-local, or in mesh's original range of virtual IPs
    /// (198.18.0.0/15).
    fileprivate var isReachable: Bool {
        guard let v4 else { return high >> 61 == 1 || high >> 57 == 0x7E }
        return v4 >> 24 != 127 && v4 >> 16 != 0xA9FE && v4 >> 17 != 0xC612 >> 1 && v4 != 0
    }
}
