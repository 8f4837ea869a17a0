// Parses `egress` entries: the destinations outside the mesh that a workload may connect to.

import Identity
import Primitives

extension WorkloadConfiguration.Egress {
    /// Parses a destination (`public`, `lan`, a network, a name or an address), optionally followed by a colon and a port, a port
    /// range or `*`. The default is all ports. Also accepts a URL that has only a host and a port.
    ///
    /// A single host and port that can never match is still accepted, and `reasonNeverMatches` reports it.
    package init(parsing text: String) throws(ConfigurationError) {
        let url = try HostPortURL(parsing: text)?.endpoint
        let plain = (url ?? text).lowercased()
        if let error = WorkloadConfiguration.Egress.unbracketedIPv6Error(for: plain, in: text) { throw error }
        let (name, written) = try WorkloadConfiguration.Egress.splitHostAndPorts(plain)
        let ports = try written.map { (ports) throws(ConfigurationError) in
            try ConfigurationGrammar.parsePortRange(ports)
        }
        guard url == nil || ports != nil else {
            throw ConfigurationError("\"\(text)\" has no port", fix: "add a port, as in \(name):443")
        }
        let destination = try WorkloadConfiguration.Egress.parseDestination(name, in: text)
        self.init(destination, ports ?? .allPorts)
        // Reject a host that egress can never reach, but only if the entry has several ports. Earlier releases accepted such a
        // host with a single port. That form therefore gets only a warning (`egressWarnings`), and its workload still launches.
        if let host, self.ports.count > 1,
            let error = WorkloadConfiguration.Egress.unreachableError(to: host, in: text)
        {
            throw error
        }
    }

    /// Splits the text at the colon before the ports.
    private static func splitHostAndPorts(_ text: String) throws(ConfigurationError) -> (
        String, ports: String?
    ) {
        if text.hasPrefix("["), let end = text.firstIndex(of: "]") {
            let host = String(text[text.index(after: text.startIndex)..<end])
            let rest = text[text.index(after: end)...]
            guard NetworkAddressSyntax.isIPv6(host) else {
                throw ConfigurationError("\"\(host)\" is not an IPv6 address", fix: form)
            }
            guard rest.isEmpty || rest.hasPrefix(":") else {
                throw ConfigurationError("\"\(text)\" has no port after its address", fix: form)
            }
            return (host, rest.isEmpty ? nil : String(rest.dropFirst()))
        }
        guard let colon = text.lastIndex(of: ":") else { return (text, nil) }
        let host = String(text[..<colon])
        guard !host.contains(":") else {
            throw ConfigurationError("\"\(text)\" is ambiguous", fix: "put an IPv6 address in [brackets]")
        }
        return (host, String(text[text.index(after: colon)...]))
    }

    private static func parseDestination(_ name: String, in text: String) throws(ConfigurationError)
        -> Destination
    {
        let host = name.hasSuffix(".") && name.utf8.count > 1 ? String(name.dropLast()) : name
        switch host {
        case "public": return .addresses(.outside)
        case "lan": return .addresses(.lan)
        case _ where host.contains("*"):
            throw ConfigurationError(
                "\"\(text)\" contains a wildcard",
                fix: "list each name, as in api.example.com:443, or write public for all public hosts")
        case _ where host.contains("/"): return try parseNetwork(host, in: text)
        default: break
        }
        guard NetworkAddressSyntax.isAddress(host) || NetworkAddressSyntax.isHostName(host) else {
            throw ConfigurationError("\"\(host)\" is not a host name or address", fix: form)
        }
        guard host != "mesh", !host.hasSuffix(".mesh") else {
            throw ConfigurationError(
                "\"\(text)\" is inside the mesh, but egress is for external hosts",
                fix: "list the workload in calls")
        }
        return .host(host)
    }

    private static func parseNetwork(_ name: String, in text: String) throws(ConfigurationError)
        -> Destination
    {
        let network = try IPNetwork(parsing: name)
        guard network.address.isIPv4 else { throw ipv6UnsupportedError(text, "an IPv6 network") }
        guard network.length < 32 else { return .host("\(network.address)") }
        guard !closed.contains(where: { $0.length <= network.length && $0.contains(network.address) }) else {
            throw ConfigurationError(
                "\"\(text)\" contains no address that an egress network can allow",
                fix: "use a network outside this host and its links, such as 10.0.0.0/8")
        }
        return .addresses(.network(network))
    }

    /// The address ranges that a network in `egress` can never allow: loopback, link-local, mesh, multicast and reserved addresses.
    private static let closed = [
        (0x0000_0000, 8), (0x7F00_0000, 8), (0xA9FE_0000, 16), (0xC612_0000, 15), (0xE000_0000, 3),
    ].map { IPNetwork(IPAddress(v4: $0), $1) }

    private static let form = "write name:port, such as api.example.com:443, or public, lan or 10.0.0.0/8"

    private static func ipv6UnsupportedError(_ text: String, _ what: String) -> ConfigurationError {
        ConfigurationError(
            "\"\(text)\" is \(what), but egress supports only IPv4",
            fix: "write the host's name, or its IPv4 address")
    }

    /// Returns an error if the text is an IPv6 address or network without brackets, which egress can't reach. Otherwise returns nil.
    private static func unbracketedIPv6Error(for plain: String, in text: String) -> ConfigurationError? {
        guard let address = plain.split(separator: "/").first, NetworkAddressSyntax.isIPv6(String(address))
        else {
            return nil
        }
        return unreachableError(to: String(address), in: text)
    }

    /// Returns why a host is unreachable regardless of the configuration, or nil if it may be reachable.
    private static func unreachableError(to host: String, in text: String) -> ConfigurationError? {
        if NetworkAddressSyntax.isLocalhost(host) {
            return ConfigurationError(
                "\"\(text)\" is the workload itself, which can't reach the host's loopback interface",
                fix: """
                    run the server as a workload and list it in calls, list its unix socket in sockets, or \
                    bind it to another host address and list that address
                    """)
        }
        if NetworkAddressSyntax.isIPv6(host) { return ipv6UnsupportedError(text, "an IPv6 address") }
        guard let address = IPv4Address(host), EgressAddressClass(address) == .never else { return nil }
        guard !VirtualAddressRange.original.contains(address) else {
            return ConfigurationError(
                "\"\(text)\" is an address inside the mesh, but egress is for external hosts",
                fix: "list the workload in calls")
        }
        return ConfigurationError(
            "\"\(text)\" is not a connectable address", fix: "use the address of a single host")
    }
}

extension ConfigurationGrammar {
    /// Parses a port range: `443`, `8000-8100`, or `*` for all ports.
    static func parsePortRange(_ text: String) throws(ConfigurationError) -> ClosedRange<UInt16> {
        if text == "*" { return .allPorts }
        let ends = text.split(separator: "-", omittingEmptySubsequences: false).map(String.init)
        guard ends.count == 2 else {
            let port = try parsePort(text)
            return port...port
        }
        let first = try parsePort(ends[0])
        let last = try parsePort(ends[1])
        guard first <= last else {
            throw ConfigurationError("the port range \"\(text)\" is reversed", fix: "write \(last)-\(first)")
        }
        return first...last
    }
}

/// A URL that was given in place of a host and a port, such as one copied from a browser or a program's settings.
struct HostPortURL {
    private let scheme: String
    /// The URL's host, with its port if it has one.
    private let authority: String

    /// Returns nil if the text isn't a URL. Throws if the URL has more than a host and a port, because the rest wouldn't be enforced.
    init?(parsing text: String) throws(ConfigurationError) {
        guard let mark = text.range(ofFirst: "://"), !text.hasPrefix("spiffe://") else { return nil }
        scheme = text[..<mark.lowerBound].lowercased()
        let rest = text[mark.upperBound...]
        let end = rest.firstIndex { "/?#".contains($0) } ?? rest.endIndex
        authority = String(rest[..<end].split(separator: "@").last ?? "")
        guard !authority.isEmpty, rest[end...].isEmpty || rest[end...] == "/", rest[..<end] == authority[...]
        else {
            throw ConfigurationError(
                "\"\(text)\" has more than a host and a port, which is all that egress can match",
                fix: authority.isEmpty ? "write name:port" : "write \(endpoint)")
        }
    }

    /// The URL as `host:port`, with the scheme's default port if the URL has none and that default is known.
    var endpoint: String {
        let ports = ["http": 80, "ws": 80, "https": 443, "wss": 443]
        let hasPort = authority.last != "]" && authority.contains(":")
        guard !hasPort, let port = ports[scheme] else { return authority }
        return "\(authority):\(port)"
    }

    /// The URL's host, read as a workload name, followed by the URL's port if there is one. Example: `web.mesh:8080`.
    var callee: String { authority }
}
