// A service's place in a network of a compose file, by which services of other projects find it. Pure.

import Primitives

package struct NetworkMembership: Hashable, Sendable {
    /// As docker calls the network: `proxy`, or `shop_default`.
    package var network: String
    /// The file gives the name, by `name` or `external`. Otherwise it is made of the project's.
    package var isNamed: Bool
    /// The names by which others in this network ask for the service.
    package var aliases: [String]
    /// False where `x-mesh` has that key, which then is the whole list.
    package var calls = true
    package var accepts = true

    package init(network: String, isNamed: Bool, aliases: [String]) {
        self.network = network
        self.isNamed = isNamed
        self.aliases = aliases
    }

    /// Two made-up names that are equal by chance join nothing.
    package func meets(_ other: NetworkMembership) -> Bool {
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
