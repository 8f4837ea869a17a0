// A service's place in a network of a compose file, by which services of other projects find it. Pure.

import Primitives

package struct NetworkMembership: Hashable, Sendable {
    /// As docker calls the network: `proxy`, or `shop_default`.
    package var network: String
    /// The file gives the name, by `name` or `external`. Otherwise it is made of the project's.
    package var isNamed: Bool
    /// By which others in this network ask for the service.
    package var aliases: [String]
    /// False where `x-mesh` has that key, which then is the whole list.
    package var calls = true
    package var accepts = true

    package init(network: String, isNamed: Bool, aliases: [String]) {
        (self.network, self.isNamed, self.aliases) = (network, isNamed, aliases)
    }

    /// Two made-up names that are equal by chance join nothing.
    package func meets(_ other: NetworkMembership) -> Bool {
        network == other.network && (isNamed || other.isNamed)
    }

    var item: CBOR {
        .array([
            .text(network), .bool(isNamed), .array(aliases.map { .text($0) }), .bool(calls), .bool(accepts),
        ])
    }

    init(_ item: CBOR) throws(CBORError) {
        guard case .array(let parts) = item, parts.count >= 5, case .text(let network) = parts[0],
            case .bool(let isNamed) = parts[1], case .array(let names) = parts[2],
            case .bool(let calls) = parts[3], case .bool(let accepts) = parts[4]
        else { throw .unexpected(field: "networks") }
        self.init(network: network, isNamed: isNamed, aliases: [])
        (self.calls, self.accepts) = (calls, accepts)
        for name in names {
            guard case .text(let alias) = name else { throw .unexpected(field: "networks") }
            aliases.append(alias)
        }
    }
}
