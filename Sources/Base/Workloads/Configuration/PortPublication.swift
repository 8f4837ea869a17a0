// An entry of `publish`: a host port that is forwarded to the workload, or through the workload to another one (the callee).

import Identity
import Primitives

package struct PortPublication: Hashable, Sendable {
    /// The version of the PROXY protocol header that tells the program the client's address, ahead of the client's own bytes.
    package enum ProxyHeader: UInt8, Hashable, Sendable { case none, v1, v2 }

    /// The host's address to listen on; nil for all of them.
    package var address: IPAddress?
    /// The host's port, and its protocol.
    package var port: ServicePort
    /// The destination port, on which the program or the callee listens.
    package var target: UInt16
    /// The networks whose clients are accepted; empty for all.
    package var from: [IPNetwork] = []
    package var header = ProxyHeader.none
    /// Whether clients are proxies that send the original client's address in a PROXY header.
    package var expectsHeader = false
    /// The workload that connections are forwarded to; nil for this workload itself.
    package var callee: PeerName?
    /// Whether `mesh forward` opened the port. On a loopback address, the port's clients count as the local user, rather than as
    /// outside clients.
    package var isForwarded = false
    /// Whether connections are forwarded only to an instance on the same host as the port.
    package var isOnOwnHost = false

    package init(
        address: IPAddress? = nil, port: ServicePort, target: UInt16, callee: PeerName? = nil
    ) {
        self.callee = callee
        self.address = address
        self.port = port
        self.target = target
    }

    /// The port mapping as written in a configuration, without its options, such as `443:8443`.
    package var spelling: String {
        let host = address.map { $0.isIPv4 ? "\($0):" : "[\($0)]:" } ?? ""
        let ports = port.port == target && callee == nil ? "\(target)" : "\(port.port):\(destination)"
        return host + ports + (port.protocol == .udp ? "/udp" : "")
    }

    /// The port mapping with its options, in the syntax of `--publish`.
    package var spellingWithOptions: String {
        spelling + from.map { ",from=\($0)" }.joined() + (header == .none ? "" : ",proxy=\(header)")
            + (expectsHeader ? ",accept-proxy" : "") + (isOnOwnHost ? ",own-host" : "")
    }

    package var withoutOwnHostOption: PortPublication {
        var line: PortPublication = self
        line.isOnOwnHost = false
        return line
    }

    private var destination: String { callee.map { "\($0):\(target)" } ?? "\(target)" }

    /// Returns whether both entries use the same host socket.
    package func sharesSocket(with other: PortPublication) -> Bool {
        port == other.port && address == other.address
    }

    /// Returns whether both entries need the same host port on overlapping addresses.
    package func collides(with other: PortPublication) -> Bool {
        port == other.port && (address == nil || other.address == nil || address == other.address)
    }
}

extension WorkloadConfiguration {
    /// Whether the workload needs a port proxy, which lets the program see outside TCP clients' own addresses. UDP doesn't use
    /// the proxy.
    package var hasPortProxy: Bool {
        publish.contains { $0.port.protocol == .tcp && $0.callee == nil } || gatewayAcceptIndex != nil
    }
}

// MARK: - Text

extension PortPublication {
    private static let form =
        "write 8080, 443:8443 or 127.0.0.1:80:8080: the host's port first, then the program's"

    /// Parses `[ADDRESS:][PORT:[WORKLOAD:]]PORT[/udp][,from=NETWORK][,proxy=v1|v2][,accept-proxy][,own-host]`.
    ///
    /// - Parameter namespace: the namespace to use if WORKLOAD doesn't specify one.
    package init(parsing text: String, namespace: String = "default") throws(ConfigurationError) {
        let parts = text.split(separator: ",", omittingEmptySubsequences: false).map(String.init)
        var place = parts[0]
        var flowProtocol = FlowProtocol.tcp
        let callee = try PortPublication.removeCalleeName(from: &place, defaultNamespace: namespace)
        if let slash = place.lastIndex(of: "/") {
            flowProtocol = try ConfigurationGrammar.parseFlowProtocol(
                String(place[place.index(after: slash)...]))
            place = String(place[..<slash])
        }
        let (address, ports) = try PortPublication.splitAddressAndPorts(place)
        guard let last = ports.last, ports.count <= 2 else {
            throw ConfigurationError("\"\(text)\" is not a valid port mapping", fix: PortPublication.form)
        }
        self.init(
            address: address, port: ServicePort(try ConfigurationGrammar.parsePort(ports[0]), flowProtocol),
            target: try ConfigurationGrammar.parsePort(last), callee: callee)
        for option in parts.dropFirst() { try parseOption(option) }
        guard flowProtocol == .tcp || header == .none && !expectsHeader else {
            throw ConfigurationError(
                "\"\(text)\" uses the PROXY protocol over UDP",
                fix: "remove proxy, or publish a TCP port"
            )
        }
    }

    /// Removes the workload name from text that ends in `PORT:WORKLOAD:PORT`, and returns the name. Returns nil if there is none.
    private static func removeCalleeName(
        from place: inout String, defaultNamespace namespace: String
    ) throws(ConfigurationError) -> PeerName? {
        var parts = place.split(separator: ":", omittingEmptySubsequences: false)
        guard parts.count >= 3, UInt16(parts[parts.count - 3]) != nil,
            case let word = parts[parts.count - 2], word.contains(where: { !$0.isNumber }),
            !word.contains("]"), !parts[parts.count - 1].contains("]")
        else { return nil }
        parts.remove(at: parts.count - 2)
        place = parts.joined(separator: ":")
        return try ConfigurationGrammar.parsePeerName(String(word), namespace: namespace)
    }

    /// Splits the text into its optional address and its port strings.
    private static func splitAddressAndPorts(
        _ location: String
    ) throws(ConfigurationError) -> (address: IPAddress?, ports: [String]) {
        var rest = location
        var address: IPAddress?
        if location.hasPrefix("["), let end = location.firstIndex(of: "]") {
            let host = String(location[location.index(after: location.startIndex)..<end])
            guard let literal = IPAddress(literal: host) else {
                throw ConfigurationError("\"\(host)\" is not an address", fix: form)
            }
            address = literal
            rest = String(location[location.index(after: end)...])
            guard rest.hasPrefix(":") else {
                throw ConfigurationError("\"\(location)\" has no port", fix: form)
            }
            rest.removeFirst()
        }
        var ports = rest.split(separator: ":", omittingEmptySubsequences: false).map(String.init)
        if address == nil, ports.count > 1, ports.count <= 3,
            ports[0].contains(".") || ports[0] == "localhost"
        {
            let host = ports.removeFirst()
            guard let literal = IPAddress(literal: host == "localhost" ? "127.0.0.1" : host) else {
                throw ConfigurationError("\"\(host)\" is not an address", fix: form)
            }
            address = literal
        } else if address == nil, ports.count == 3, ports[0] == "*" || ports[0].isEmpty {
            ports.removeFirst()
        } else if address == nil, ports.count > 3 {
            throw ConfigurationError("\"\(location)\" is ambiguous", fix: "put an IPv6 address in [brackets]")
        }
        return (address, ports)
    }

    private mutating func parseOption(_ option: String) throws(ConfigurationError) {
        let parts = option.split(separator: "=", maxSplits: 1, omittingEmptySubsequences: false).map(
            String.init)
        switch (parts[0], parts.count) {
        case ("from", 2): from.append(try IPNetwork(parsing: parts[1]))
        case ("proxy", 2): header = try PortPublication.parseProxyHeader(parts[1])
        case ("accept-proxy", 1): expectsHeader = true
        case ("accept-proxy", 2): expectsHeader = try PortPublication.parseBoolean(parts[1], of: parts[0])
        case ("own-host", 1): isOnOwnHost = true
        case ("own-host", 2): isOnOwnHost = try PortPublication.parseBoolean(parts[1], of: parts[0])
        default:
            throw ConfigurationError(
                "unknown publish option \"\(option)\"",
                fix: "use from=192.0.2.0/24, proxy=v1, proxy=v2, accept-proxy or own-host")
        }
    }

    private static func parseProxyHeader(_ text: String) throws(ConfigurationError) -> ProxyHeader {
        switch text.lowercased() {
        case "v1", "1": return .v1
        case "v2", "2": return .v2
        case "none": return .none
        default: throw ConfigurationError("unknown proxy value \"\(text)\"", fix: "use v1, v2 or none")
        }
    }

    private static func parseBoolean(_ text: String, of option: String) throws(ConfigurationError) -> Bool {
        switch text.lowercased() {
        case "true", "yes", "on": return true
        case "false", "no", "off": return false
        default: throw ConfigurationError("invalid \(option) value \"\(text)\"", fix: "use true or false")
        }
    }

    /// The entry's fields, for printing the configuration.
    package var value: ConfigurationValue {
        var fields: [(name: String, value: ConfigurationValue)] = [("port", .text("\(port.port)"))]
        if target != port.port || callee != nil { fields.append(("to", .text(destination))) }
        if port.protocol == .udp { fields.append(("protocol", .text("udp"))) }
        if let address { fields.append(("address", .text(address.description))) }
        if !from.isEmpty { fields.append(("from", .list(from.map { .text($0.description) }))) }
        if header != .none { fields.append(("proxy", .text("\(header)"))) }
        if expectsHeader { fields.append(("accept-proxy", .text("true"))) }
        if isOnOwnHost { fields.append(("own-host", .text("true"))) }
        return .fields(fields)
    }
}

// MARK: - Canonical form

extension PortPublication {
    var item: CBOR {
        // A pool is written before the namespace, so that earlier releases reject the entry instead of calling the local namesake.
        let further: [CBOR] =
            callee.map { name in
                let prefix: String = name.pool.map { "\($0)/" } ?? ""
                return [
                    .text(prefix + name.nameInPool.namespace), .text(name.nameInPool.name),
                    .bool(isForwarded),
                ]
            } ?? []
        return .array(
            [
                address.map { .text($0.description) } ?? .null, .unsigned(UInt64(port.port)),
                .unsigned(UInt64(port.protocol.rawValue)), .unsigned(UInt64(target)),
                .texts(from.map(\.description)), .unsigned(UInt64(header.rawValue)),
                .bool(expectsHeader),
            ] + further + (isOnOwnHost ? [.bool(true)] : []))
    }

    init(_ item: CBOR) throws(CBORError) {
        let fields = try CBORFields(array: item, of: "publish")
        address = fields[0]?.asText.flatMap { IPAddress(literal: $0) }
        try fields.require(address != nil || fields[0] == .null)
        port = try ServicePort(fields.port(1), fields.enumCase(2))
        target = try fields.port(3)
        from = try fields.texts(4, as: IPNetwork.init(parsing:))
        header = try fields.enumCase(5)
        expectsHeader = try fields.bool(6)
        isOnOwnHost = fields.isTrue(7) || fields.isTrue(10)
        guard fields.has(7), !fields.isTrue(7) else { return }
        callee = PeerName(written: try fields.text(7) + "/" + fields.text(8))
        try fields.require(callee?.nameInPool.name == fields.text(8))
        isForwarded = try fields.bool(9)
    }
}
