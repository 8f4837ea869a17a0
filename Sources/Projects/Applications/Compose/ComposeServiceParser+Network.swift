// Reads a service's networks, ports and names.

import Identity
import Primitives
import Workloads

extension ComposeServiceParser {
    /// Allows connections between services that share a network, and allows egress unless all the service's networks are `internal`.
    mutating func readNetworks() throws(FileLineDiagnostic) {
        for network in value["networks"]?.entries ?? [] {
            _ = try network.value["aliases"]?.requireStrings("aliases")
        }
        _ = try value["container_name"]?.requireString("container_name")
        _ = try value["expose"]?.requireStrings("expose")
        for network in try ComposeServiceNames.networks(of: value) where !names.known.contains(network) {
            throw (value["networks"] ?? value).errorAtLocation(
                "the network \(network) isn't defined in the top-level networks",
                fix: "add \"\(network):\" there")
        }
        let crowd = names.largestNetworkSize(of: entry.key)
        guard crowd - 1 <= Limits.configurationListMaximum || value["x-mesh"]?["calls"] != nil else {
            throw (value["networks"] ?? value).errorAtLocation(
                "\(crowd) services are in one network, but each can call at most "
                    + "\(Limits.configurationListMaximum) others",
                fix: "split them into smaller networks")
        }
        let neighbours = names.neighbours(of: entry.key)
        configuration.calls = neighbours.map(\.call)
        configuration.accepts = neighbours.map(\.accept)
        if crowd > 0, value["x-mesh"]?["calls"] == nil {
            workload.ownCalls = [.init(target: configuration.workload, port: nil)]
        }
        if names.hasExternalNetwork(entry.key) {
            for location in ["public", "lan"] {
                configuration.egress.append(
                    try value.withSourceLocation { () throws(ConfigurationError) in
                        try WorkloadConfiguration.Egress(parsing: location)
                    })
            }
        }
        configuration.names = names.resolvableAliases(for: entry.key, neighbours: neighbours)
    }

    /// Returns a note if a list in `x-mesh` names only other pools. The list still replaces the entries that the compose keys give,
    /// although its author probably meant to add to them.
    ///
    /// - Parameter given: a configuration that has only the value of `key`.
    func noteOnEntriesReplaced(by given: WorkloadConfiguration, key: String) -> String? {
        guard !given.namedPools.isEmpty, given.spelledOutPeers.allSatisfy(\.isForeign),
            given.accepts.allSatisfy({ $0.from.pool != nil })
        else { return nil }
        // An entry for the same service in some pool may mean this project's own service, in a file for several pools.
        let kept: Set<WorkloadName> = Set(given.spelledOutPeers.map(\.nameInPool))
        let replaced: [String] =
            switch key {
            case "calls":
                configuration.calls.map(\.target.nameInPool).filter { !kept.contains($0) }.map(\.name)
            case "accepts":
                configuration.accepts.compactMap(\.from.exactName?.nameInPool).filter { !kept.contains($0) }
                    .map(\.name)
            case "names":
                configuration.names.map(\.name).filter { name in !given.names.contains { $0.name == name } }
            default: []
            }
        guard !replaced.isEmpty else { return nil }
        let more: String = replaced.count > 8 ? " and \(replaced.count - 8) more" : ""
        return "\(key) lists only other pools, and replaces the whole list, which had "
            + "\(replaced.prefix(8).joined(separator: ", "))\(more); add the entries that \(entry.key) still needs"
    }

    /// Adds an alias, given as `NAME=TARGET`. Skips a name that is already defined, or is invalid and so couldn't be looked up anyway.
    private mutating func addAlias(_ text: String) {
        guard
            let name = try? ConfigurationGrammar.parseNameAlias(
                text, namespace: configuration.workload.namespace),
            !configuration.names.contains(where: { $0.name == name.name })
        else { return }
        configuration.names.append(name)
    }

    mutating func readNetworkMode(_ value: ComposeValue) throws(FileLineDiagnostic) {
        let text = try value.requireString("network_mode")
        switch text.split(separator: ":").first.map(String.init) ?? "" {
        case "", "bridge", "default", "none", "service": break
        case "host":
            throw value.errorAtLocation(
                "a service can't use the host's network",
                fix:
                    "list its ports under ports:; it can already reach the local network, and x-mesh: {lan: "
                    + "discover} enables device discovery"
            )
        case "container":
            throw value.errorAtLocation(
                "\(text.dropFirst("container:".count)) is not a container of this project",
                fix: "move that service into this file, or connect over a network that both projects share")
        default:
            throw value.errorAtLocation(
                "unknown network_mode \(text)", fix: "remove it, and use networks: [NAME]")
        }
    }

    /// Reads `links`. An entry such as `db:database` defines an alias that only this service sees.
    mutating func readLinks(_ value: ComposeValue) throws(FileLineDiagnostic) {
        for item in value.items {
            let parts = try item.requireString("links").split(separator: ":").map(String.init)
            guard let service = parts.first, let workload = names.workloads[service] else {
                throw item.errorAtLocation(
                    "there is no service \(item.diagnosticDescription)", fix: "use a service from this file")
            }
            if parts.count > 1 {
                let name = parts[1].lowercased()
                configuration.names.removeAll { $0.name == name }
                addAlias("\(name)=\(workload)")
            }
            if !project.hasZeroReplicas(service) { addDependency(workload, .started) }
        }
    }

    mutating func readExtraHosts(_ value: ComposeValue) throws(FileLineDiagnostic) {
        var addresses: [String: String] = [:]
        for entry in try value.keyValueEntries(separators: "=:") {
            for item in entry.value.items {
                var address = try item.requireString("extra_hosts")
                if address.hasPrefix("["), address.hasSuffix("]") {
                    address = String(address.dropFirst().dropLast())
                }
                guard address != "host-gateway" else {
                    addFinding(
                        .otherwise(
                            "\(entry.key) doesn't resolve, because host programs are unreachable "
                                + "at the host's "
                                + "addresses; run them with mesh apply, and list them in x-mesh: "
                                + "{calls: [NAME]}"
                        ))
                    continue
                }
                let name = try item.withSourceLocation { () throws(ConfigurationError) in
                    try ConfigurationGrammar.parseNameAlias(
                        "\(entry.key)=\(address)", namespace: configuration.workload.namespace)
                }
                guard case .address = name.target else {
                    throw item.errorAtLocation(
                        "\"\(address)\" is not a valid address", fix: "write \(entry.key)=192.0.2.7")
                }
                if let other = addresses.updateValue(address, forKey: name.name), other != address {
                    addFinding(.otherwise("\(entry.key) resolves only to \(address), not to \(other)"))
                }
                configuration.names.removeAll { $0.name == name.name }
                configuration.names.append(name)
            }
        }
    }

    // MARK: Ports

    mutating func readPorts(_ value: ComposeValue) throws(FileLineDiagnostic) {
        var seen: Set<PortEntry> = []
        for item in value.items {
            let entry = try PortEntry(item)
            if seen.insert(entry).inserted { try publishPorts(entry, item) }
        }
    }

    /// Returns the host port numbers that the project's services name under `ports:`. Skips entries that leave the choice of a
    /// free port to mesh.
    static func explicitHostPorts(of project: ComposeProject) -> Set<ServicePort> {
        var ports: Set<ServicePort> = []
        for item in (project.root["services"]?.entries ?? []).flatMap({ $0.value["ports"]?.items ?? [] }) {
            guard let entry = try? PortEntry(item), let published = entry.published,
                published.count == entry.targets.count, published.count <= Limits.composePortsMaximum
            else { continue }
            ports.formUnion(published.map { ServicePort($0, entry.flowProtocol) })
        }
        return ports
    }

    private mutating func publishPorts(_ entry: PortEntry, _ item: ComposeValue) throws(FileLineDiagnostic) {
        guard entry.targets.count <= Limits.composePortsMaximum else {
            throw item.errorAtLocation(
                "the entry has \(entry.targets.count) ports, and the maximum is "
                    + "\(Limits.composePortsMaximum)",
                fix: "use a smaller range, and configure the program to match")
        }
        for (index, target) in entry.targets.enumerated() {
            var publication = PortPublication(
                address: entry.address, port: ServicePort(target, entry.flowProtocol), target: target)
            if let published = entry.published, published.count == entry.targets.count {
                publication.port = ServicePort(
                    published[published.index(published.startIndex, offsetBy: index)], entry.flowProtocol)
            } else {
                let range = entry.published ?? 1...UInt16.max
                guard let port = host.freePort(configuration.workload, publication, range) else {
                    throw item.errorAtLocation(
                        "no host port is free for \(target)", fix: "specify a free port")
                }
                publication.port = ServicePort(port, entry.flowProtocol)
                let kind = entry.flowProtocol == .udp ? "/udp" : ""
                addFinding(
                    .otherwise(
                        "\(target)\(kind) is published on the free host port \(port)\(kind)"))
            }
            publication.isOnOwnHost = entry.isOnOwnHost
            // Skip duplicates, because some files list the same port for IPv4 and for IPv6.
            if configuration.publish.contains(publication) { continue }
            configuration.publish.append(publication)
        }
    }
}

/// An entry of `ports:`.
struct PortEntry: Hashable {
    var address: IPAddress?
    /// The host ports to publish on, or nil for any free port. If this range and `targets` differ in size, free ports are chosen
    /// from this range.
    var published: ClosedRange<UInt16>?
    var targets: ClosedRange<UInt16>
    var flowProtocol = FlowProtocol.tcp
    var isOnOwnHost = false

    init(_ item: ComposeValue) throws(FileLineDiagnostic) {
        if let text = item.text {
            try self.init(short: text, item)
        } else {
            if item.isStringMisparsedAsMapping(knownKeys: ["target"]) {
                _ = try item.requireStringListItem(separator: ":")
            }
            try self.init(long: item)
        }
        // Treat either wildcard address as all addresses, both IPv4 and IPv6.
        if ["0.0.0.0", "::"].contains(address?.description) { address = nil }
    }

    /// Parses the short syntax, `[ADDRESS:][PORTS:]PORTS[/PROTOCOL]`.
    init(short text: String, _ item: ComposeValue) throws(FileLineDiagnostic) {
        var rest = text
        if let slash = text.lastIndex(of: "/") {
            flowProtocol = try PortEntry.parseProtocol(String(text[text.index(after: slash)...]), item)
            rest = String(text[..<slash])
        }
        var parts = rest.split(separator: ":", omittingEmptySubsequences: false).map(String.init)
        targets = try PortEntry.parsePortRange(parts.removeLast(), item)
        guard !parts.isEmpty else { return }
        let published = parts.removeLast()
        if !published.isEmpty { self.published = try PortEntry.parsePortRange(published, item) }
        let host = parts.joined(separator: ":")
        if !host.isEmpty { address = try PortEntry.parseAddress(host, item) }
    }

    init(long item: ComposeValue) throws(FileLineDiagnostic) {
        guard let target = item["target"] else {
            throw item.errorAtLocation(
                "a port has no target", fix: "add the container port, such as target: 80")
        }
        targets = try PortEntry.parsePortRange(try target.requireString("target"), target)
        if let published = item["published"], try !published.requireString("published").isEmpty {
            self.published = try PortEntry.parsePortRange(try published.requireString("published"), published)
        }
        if let host = try item["host_ip"]?.requireString("host_ip"), !host.isEmpty {
            address = try PortEntry.parseAddress(host, item)
        }
        isOnOwnHost = item["mode"]?.text?.lowercased() == "host"
        if let word = try item["protocol"]?.requireString("protocol") {
            flowProtocol = try PortEntry.parseProtocol(word, item)
        }
    }

    private static func parseAddress(_ text: String, _ item: ComposeValue) throws(FileLineDiagnostic)
        -> IPAddress
    {
        let plain = text.hasPrefix("[") && text.hasSuffix("]") ? String(text.dropFirst().dropLast()) : text
        guard let address = IPAddress(literal: plain == "localhost" ? "127.0.0.1" : plain) else {
            throw item.errorAtLocation("\"\(text)\" is not an address", fix: "write 127.0.0.1:8080:80")
        }
        return address
    }

    private static func parseProtocol(_ text: String, _ item: ComposeValue) throws(FileLineDiagnostic)
        -> FlowProtocol
    {
        try item.withSourceLocation { () throws(ConfigurationError) in
            try ConfigurationGrammar.parseFlowProtocol(text)
        }
    }

    private static func parsePortRange(_ text: String, _ item: ComposeValue) throws(FileLineDiagnostic)
        -> ClosedRange<
            UInt16
        >
    {
        let ends = text.split(separator: "-", omittingEmptySubsequences: false).map(String.init)
        let ports = try item.withSourceLocation { () throws(ConfigurationError) in
            var ports: [UInt16] = []
            for end in ends { ports.append(try ConfigurationGrammar.parsePort(end)) }
            return ports
        }
        guard let first = ports.first, let last = ports.last, ports.count <= 2, first <= last else {
            throw item.errorAtLocation("\"\(text)\" is not a valid port range", fix: "write 8000-8010")
        }
        return first...last
    }
}
