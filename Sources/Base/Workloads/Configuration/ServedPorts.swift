// Port mappings and ranges in `serves`. With `80:8080`, callers dial port 80 and the program listens on 8080. With
// `50000-50100/udp`, the program chooses its ports within the range.

import Identity
import Primitives

extension WorkloadConfiguration {
    /// Returns the port on which the program listens for callers that dial `port`.
    package func programListeningPort(forDialled port: ServicePort) -> ServicePort {
        targets[port].map { ServicePort($0, port.protocol) } ?? port
    }

    /// Returns whether a port range in `serves` contains `port`.
    package func isInServedPortRange(_ port: ServicePort) -> Bool {
        network.lastPorts.contains {
            $0.key.protocol == port.protocol && ($0.key.port...$0.value).contains(port.port)
        }
    }

    /// The numbers of all ports that `serves` names, those of ranges included.
    var servedPortNumbers: Set<UInt16> {
        Set(serves.flatMap { $0.port...(network.lastPorts[$0] ?? $0.port) })
    }

    /// Returns a served port's entry as it is written in `serves`.
    func servesConfigEntry(for port: ServicePort) -> ConfigurationValue {
        guard port != .any else { return .text("any") }
        if let last = network.lastPorts[port] { return .text("\(port.port)-\(last)/\(port.protocol)") }
        let target = targets[port].map { [("to", ConfigurationValue.text("\($0)"))] } ?? []
        return .fields(
            [("port", .text("\(port.port)"))] + target + [("protocol", .text(protocolName(of: port)))]
                + (portsBalancedByConnection.contains(port) ? [("balance", .text("connection"))] : []))
    }

    /// Whether a lookup of the workload's own name finds the workload's other instances, as it does for `mesh run`. In a workload
    /// that serves ports, that name resolves to the instance that asks, unless each instance has its own address.
    package var callsOwnInstances: Bool {
        accepts.isEmpty && serves.isEmpty && calls.contains { $0.target == workload }
    }

    /// The ports that `serves` lists individually, excluding ranges and `any`.
    package var listedServedPorts: [ServicePort] {
        serves.filter { $0 != .any && network.lastPorts[$0] == nil }
    }

    /// Whether the program's listening sockets decide which ports it serves.
    package var servesDetectedPorts: Bool {
        (serves.isEmpty || serves.contains(.any) || !network.lastPorts.isEmpty) && !accepts.isEmpty && isNamed
    }

    /// Whether the workload may serve ports, either listed in `serves` or detected from its listening sockets.
    package var isServer: Bool { !listedServedPorts.isEmpty || servesDetectedPorts }
}

extension ConfigurationKey {
    /// Returns a copy of this key that also accepts port mappings (`80:8080`) and port ranges (`50000-50100/udp`) as entries.
    func acceptingPortMappingsAndRanges() -> ConfigurationKey {
        let plain = self
        return ConfigurationKey(
            name: name, form: form, change: change, flag: flag, example: example, explanation: explanation,
            read: { (entry, names, configuration) throws(ConfigurationError) in
                let (spelling, balancing): (String, String?) = ConfigurationKey.splitPortAndBalanceOption(
                    entry)
                var text: String = spelling
                if let slash = spelling.lastIndex(of: "/"),
                    let declared = HTTPProtocol(rawValue: spelling[slash...].dropFirst().lowercased())
                {
                    text = spelling[..<slash] + "/tcp"
                    guard !text.contains("-") else {
                        throw ConfigurationError(
                            "a port range cannot be declared as \(declared.rawValue): \(spelling)",
                            fix: "list each HTTP port"
                        )
                    }
                    let port: UInt16 = try ConfigurationGrammar.parsePort(
                        String(text.prefix { $0 != ":" && $0 != "/" }))
                    configuration.httpPorts[ServicePort(port, .tcp)] = declared
                }
                if let balancing {
                    let number: UInt16 = try ConfigurationGrammar.parsePort(
                        String(text.prefix(while: \.isNumber)))
                    try configuration.setBalancing(balancing, of: ServicePort(number, .tcp))
                }
                guard let colon = text.firstIndex(of: ":") else {
                    let number = text.prefix { $0 != "/" }
                    guard number.split(separator: "-").count == 2 else {
                        return try plain.read(text, names, &configuration)
                    }
                    let range = try ConfigurationGrammar.parsePortRange(String(number))
                    let first = try ServicePort(parsing: "\(range.lowerBound)" + text[number.endIndex...])
                    configuration.network.lastPorts[first] = range.count > 1 ? range.upperBound : nil
                    return try plain.read(first.description, names, &configuration)
                }
                let parts = text[text.index(after: colon)...].split(
                    separator: "/", omittingEmptySubsequences: false)
                let kind = parts.count > 1 ? "/" + parts.dropFirst().joined(separator: "/") : ""
                let port = try ServicePort(parsing: text[..<colon] + kind)
                let target = try ConfigurationGrammar.parsePort(String(parts.first ?? ""))
                try plain.read(port.description, names, &configuration)
                configuration.targets[port] = target == port.port ? nil : target
            },
            value: { configuration in .list(configuration.serves.map(configuration.servesConfigEntry)) },
            differs: {
                plain.differs($0, $1) || $0.targets != $1.targets || $0.httpPorts != $1.httpPorts
                    || $0.portsBalancedByConnection != $1.portsBalancedByConnection
                    || $0.network.lastPorts != $1.network.lastPorts
            },
            copy: {
                plain.copy($0, &$1)
                $1.targets = $0.targets
                $1.httpPorts = $0.httpPorts
                $1.portsBalancedByConnection = $0.portsBalancedByConnection
                $1.network.lastPorts = $0.network.lastPorts
            },
            extend: {
                ConfigurationKey.mergePortOptions(from: $0, into: &$1)
                plain.extend($0, &$1)
            })
    }

    private static func mergePortOptions(
        from flags: WorkloadConfiguration, into file: inout WorkloadConfiguration
    ) {
        // A flag replaces the file's setting for its port.
        for port in flags.serves {
            file.targets[port] = flags.targets[port]
            file.network.lastPorts[port] = flags.network.lastPorts[port]
        }
        // Merge the HTTP ports instead of replacing them. A flag that names no protocol must not turn off request inspection,
        // because the program may trust the Mesh-Caller header.
        file.httpPorts.merge(flags.httpPorts) { _, flag in flag }
        file.portsBalancedByConnection.subtract(flags.httpPorts.keys)
        file.portsBalancedByConnection.formUnion(flags.portsBalancedByConnection)
    }

    /// Separates `8080/http,balance=connection` into the port and the option's value.
    private static func splitPortAndBalanceOption(_ entry: String) -> (String, String?) {
        let parts: [Substring] = entry.split(separator: ",", maxSplits: 1)
        guard parts.count == 2, parts[1].hasPrefix("balance=") else { return (entry, nil) }
        return (String(parts[0]), String(parts[1].dropFirst("balance=".count)))
    }
}

// MARK: - Canonical form

extension WorkloadConfiguration {
    static func encodePortMap(_ targets: [ServicePort: UInt16]) -> CBOR {
        .array(
            targets.sorted { $0.key < $1.key }.map { port, target in
                .array([
                    .unsigned(UInt64(port.port)), .unsigned(UInt64(port.protocol.rawValue)),
                    .unsigned(UInt64(target)),
                ])
            })
    }

    static func decodePortMap(_ items: [CBOR]) throws(CBORError) -> [ServicePort: UInt16] {
        var found: [ServicePort: UInt16] = [:]
        var last: ServicePort?
        for item in items {
            let fields = try CBORFields(array: item, of: "serves", count: 3)
            let served = try ServicePort(fields.port(0), fields.enumCase(1))
            let target = try fields.port(2)
            try fields.require(served.port != target && last.map { $0 < served } ?? true)
            found[served] = target
            last = served
        }
        return found
    }
}

extension Limits {
    /// The first port of the range from which the kernel by default assigns ports to UDP sockets that don't request one.
    package static let ephemeralPortsBegin: UInt16 = 32_768
}
