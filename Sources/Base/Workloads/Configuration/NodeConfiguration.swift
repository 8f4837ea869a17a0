// A node's configuration, and its canonical encoding, which `mesh config compile-node` writes and mesh-node reads.

import Identity
import Primitives

package struct NodeConfiguration: Hashable, Sendable {
    /// The `address:port` endpoints at which other hosts' nodes may connect. If empty, none may.
    package var listen: [String]
    /// The `address:port` endpoints by which other nodes know this node. A seed with the same endpoint is skipped, so that all
    /// hosts may share one list of seeds.
    package var advertise: [String]
    /// The `host:port` endpoints of the nodes that this node dials. In a large domain with `discover: hosts`, this node dials
    /// them only while it has few other neighbours.
    package var seeds: [String]
    /// Additional ways to find the domain's hosts, as raw values of `DiscoveryMethod`.
    package var discover: [String]
    /// Whether this host relays calls between other hosts, and at what rate (see `RelayMode`). Only the last entry is used.
    package var relay: [String]
    /// The `host:port` endpoints of the DHT nodes at which discovery on the internet begins. If empty, the well-known nodes are used.
    package var bootstrap: [String]
    /// This host's zone. Only the last entry is used.
    package var zone: [String]

    package init(
        listen: [String] = [], advertise: [String] = [], seeds: [String] = [], discover: [String] = [],
        relay: [String] = [], bootstrap: [String] = [], zone: [String] = []
    ) {
        self.listen = listen
        self.advertise = advertise
        self.seeds = seeds
        self.discover = discover
        self.relay = relay
        self.bootstrap = bootstrap
        self.zone = zone
    }

    package enum DiscoveryMethod: String, CaseIterable, Sendable {
        /// This host connects to other hosts at the addresses that those hosts have announced.
        case hosts
        /// Hosts on the same local network discover each other by multicast.
        case lan
        /// Hosts publish their addresses in BitTorrent's DHT.
        case internet

        /// The default that `mesh invite` and `mesh join` write. Discovery on the internet is opt-in.
        package static let usual = [DiscoveryMethod.hosts, .lan]
    }

    /// Whether calls between other hosts may go through this one.
    package enum RelayMode: Hashable, Sendable {
        case off
        case unlimited
        /// Relaying is limited to this many bytes per second, for all relayed calls together.
        case limited(UInt64)
    }

    package var relaying: RelayMode {
        switch relay.last {
        case nil, "on": .unlimited
        case "off": .off
        case let rate?: .limited(UInt64(ConfigurationGrammar.parseByteCount(rate) ?? 0))
        }
    }

    package func isDiscoveryEnabled(_ way: DiscoveryMethod) -> Bool { discover.contains(way.rawValue) }

    /// The seeds other than this node.
    package var otherSeeds: [String] {
        seeds.filter { !listen.contains($0) && !advertise.contains($0) }
    }
}

// MARK: - Canonical form

extension NodeConfiguration {
    private enum FieldKey {
        static let schema: UInt64 = 0
        static let listen: UInt64 = 1
        static let advertise: UInt64 = 2
        static let seeds: UInt64 = 3
        static let discover: UInt64 = 4
        static let relay: UInt64 = 5
        static let bootstrap: UInt64 = 6
        static let zone: UInt64 = 7
    }

    package static let schema: UInt64 = 1

    package func encoded() -> [UInt8] {
        var fields = CBORFields()
        fields[FieldKey.schema] = .unsigned(NodeConfiguration.schema)
        fields[FieldKey.listen] = .texts(listen)
        fields[FieldKey.advertise] = .texts(advertise)
        fields[FieldKey.seeds] = .texts(seeds)
        fields[FieldKey.discover] = discover.isEmpty ? nil : .texts(discover)
        fields[FieldKey.relay] = relay.isEmpty ? nil : .texts(relay)
        fields[FieldKey.bootstrap] = bootstrap.isEmpty ? nil : .texts(bootstrap)
        fields[FieldKey.zone] = zone.isEmpty ? nil : .texts(zone)
        return fields.item.encoded()
    }

    /// Decodes the canonical form.
    package init(canonical bytes: [UInt8]) throws(CBORError) {
        let fields = try CBORFields(try CBOR(canonical: bytes), of: "node configuration")
        guard try fields.unsigned(FieldKey.schema, "mesh") == NodeConfiguration.schema else {
            throw .unexpected(field: "mesh")
        }
        listen = try fields.texts(FieldKey.listen, "listen")
        advertise = try fields.texts(FieldKey.advertise, "advertise")
        seeds = try fields.texts(FieldKey.seeds, "seeds")
        discover = fields[FieldKey.discover] == nil ? [] : try fields.texts(FieldKey.discover, "discover")
        relay = fields[FieldKey.relay] == nil ? [] : try fields.texts(FieldKey.relay, "relay")
        bootstrap = fields[FieldKey.bootstrap] == nil ? [] : try fields.texts(FieldKey.bootstrap, "bootstrap")
        zone = fields[FieldKey.zone] == nil ? [] : try fields.texts(FieldKey.zone, "zone")
        for (list, name) in [
            (listen, "listen"), (advertise, "advertise"), (seeds, "seeds"), (discover, "discover"),
            (relay, "relay"), (bootstrap, "bootstrap"), (zone, "zone"),
        ] {
            guard list.count <= Limits.nodeSeedsMaximum else { throw .unexpected(field: name) }
        }
    }
}

// MARK: - Keys

/// A key of the node's config file. Each key holds a list.
package struct NodeConfigurationKey: Sendable {
    package let name: String
    package let field: any WritableKeyPath<NodeConfiguration, [String]> & Sendable
    /// An example of one entry of the list.
    package let example: String
    /// The key's description in docs/reference/config.md.
    package let explanation: String
    /// Validates one entry and returns the form in which it is stored, or throws an error that explains the problem.
    package let read: @Sendable (String) throws(ConfigurationError) -> String

    package static let all = [
        NodeConfigurationKey(
            name: "listen", field: \.listen, example: "0.0.0.0:7400",
            explanation:
                "The addresses on which this node accepts connections from other nodes. Default: none.",
            read: { (text) throws(ConfigurationError) in
                try ConfigurationGrammar.validateEndpoint(text, allowsAnyAddress: true)
            }),
        NodeConfigurationKey(
            name: "advertise", field: \.advertise, example: "192.0.2.7:7400",
            explanation: """
                The addresses at which other nodes reach this node. A seed with the same address is skipped, \
                so all hosts can share one file.
                """,
            read: { (text) throws(ConfigurationError) in
                try ConfigurationGrammar.validateEndpoint(text, allowsAnyAddress: false)
            }),
        NodeConfigurationKey(
            name: "seeds", field: \.seeds, example: "node-b.example.com:7400",
            explanation: """
                The nodes that this node stays connected to. With more than 20 hosts, it does so only while \
                it has few other neighbours.
                """,
            read: { (text) throws(ConfigurationError) in try ConfigurationGrammar.validateSeed(text) }),
        NodeConfigurationKey(
            name: "discover", field: \.discover, example: "hosts",
            explanation: """
                Additional ways to find other nodes. `hosts` connects to every host of the domain at its \
                advertised address, so that hosts stay connected if a seed goes down. `lan` announces this \
                host on the local network using multicast, so that hosts find each other after addresses \
                change. `mesh invite` and `mesh join` enable both. `internet` also publishes this host's \
                address in BitTorrent's public DHT, and looks up the other hosts there: see \
                [hosts.md](../guides/hosts.md#over-the-internet).
                """,
            read: { (text) throws(ConfigurationError) in
                let way: NodeConfiguration.DiscoveryMethod = try ConfigurationGrammar.parseKeyword(
                    text, of: "discover", fix: "use hosts, lan or internet, or remove the key")
                return way.rawValue
            }),
        NodeConfigurationKey(
            name: "relay", field: \.relay, example: "10MB",
            explanation: """
                Whether this host relays connections between hosts that can't reach each other directly: \
                `on` (the default), `off`, or a total bandwidth limit in bytes per second.
                """,
            read: { (text) throws(ConfigurationError) in try ConfigurationGrammar.parseRelaySetting(text) }),
        NodeConfigurationKey(
            name: "bootstrap", field: \.bootstrap, example: "dht.example.com:6881",
            explanation: """
                With `discover: internet`, the DHT nodes to contact first. Defaults to the well-known public \
                nodes.
                """,
            read: { (text) throws(ConfigurationError) in try ConfigurationGrammar.validateSeed(text) }),
        NodeConfigurationKey(
            name: "zone", field: \.zone, example: "eu-west-1a",
            explanation: """
                This host's location, such as a building or an availability zone. Callers prefer instances \
                in their own zone. Defaults to the zone set with `mesh hosts label HOST zone=eu-west-1a`.
                """,
            read: { (text) throws(ConfigurationError) in try Zone(parsing: text).name }),
    ]
}

extension ConfigurationGrammar {
    /// Parses `on`, `off`, or a rate such as `10MB` or `10 MB/s`, and returns it in the form that `NodeConfiguration.relaying` reads.
    static func parseRelaySetting(_ text: String) throws(ConfigurationError) -> String {
        let word = text.lowercased()
        if ["on", "yes", "true"].contains(word) { return "on" }
        if ["off", "no", "false"].contains(word) { return "off" }
        let fix = "write on, off, or a number of bytes per second, such as 10MB"
        let rate = word.hasSuffix("/s") ? String(text.dropLast(2)) : text
        guard let bytes = parseByteCount(rate) else {
            throw ConfigurationError("\"\(text)\" is not on, off or a rate", fix: fix)
        }
        guard bytes >= Double(Limits.relayRateMinimum), bytes < Double(1 << 50) else {
            throw ConfigurationError(
                "the relay rate \"\(text)\" is out of range", fix: "use at least 64KB, or off")
        }
        return rate
    }

    /// Validates a seed (`name:port`, `192.0.2.7:port` or `[2001:db8::7]:port`), and returns it unchanged.
    package static func validateSeed(_ text: String) throws(ConfigurationError) -> String {
        let fix = "write host:port, such as node-b.example.com:7400"
        let (host, _) = try parseHostAndPort(text, fix: fix)
        let isAddress = NetworkAddressSyntax.isAddress(host)
        guard isAddress || NetworkAddressSyntax.isHostName(host.lowercased()) else {
            throw ConfigurationError("\"\(host)\" is not a host name or address", fix: fix)
        }
        guard !isAddress || !NetworkAddressSyntax.isUnspecified(host) else {
            throw ConfigurationError("\"\(text)\" is not a connectable address", fix: fix)
        }
        return text
    }
}

extension Limits {
    /// The lowest allowed rate limit for relaying, in bytes per second.
    package static let relayRateMinimum: UInt64 = 64 << 10
}
