// A service's membership in a compose network, through which services of other projects find it. Performs no I/O.

import Primitives

package struct ComposeNetworkMembership: Hashable, Sendable {
    /// The network's Docker name, such as `proxy` or `shop_default`.
    package var network: String
    /// Whether the compose file names the network explicitly, with `name` or `external`. Otherwise the name is derived from the
    /// project's.
    package var isNamed: Bool
    /// The names by which other services in this network look up the service.
    package var aliases: [String]
    /// `calls`: whether this network adds entries to the list of workloads that the service may call. `accepts`: the same for the
    /// list of its allowed callers. Each is false if `x-mesh` sets the key of that name, which then gives the complete list.
    package var calls = true
    package var accepts = true

    package init(network: String, isNamed: Bool, aliases: [String]) {
        self.network = network
        self.isNamed = isNamed
        self.aliases = aliases
    }

    /// Returns whether both memberships are in the same network. Equal network names don't count if both were derived from
    /// project names rather than given explicitly.
    package func sharesNetwork(_ other: ComposeNetworkMembership) -> Bool {
        network == other.network && (isNamed || other.isNamed)
    }

    var item: CBOR {
        .array([
            .text(network), .bool(isNamed), .texts(aliases), .bool(calls), .bool(accepts),
        ])
    }

    init(_ item: CBOR) throws(CBORError) {
        let fields = try CBORFields(array: item, of: "networks")
        try self.init(network: fields.text(0), isNamed: fields.bool(1), aliases: fields.texts(2))
        calls = try fields.bool(3)
        accepts = try fields.bool(4)
    }
}
