// Destinations of `egress` other than single hosts: networks, the host's private networks, and all public addresses.

import Identity
import Primitives

/// An address's relation to this host, according to the host's kernel.
package enum AddressScope: Hashable, Sendable {
    /// An address of the host itself.
    case host
    /// An address in a network that the host is directly attached to.
    case link
    case elsewhere
}

package enum EgressAddresses: Hashable, Sendable, CustomStringConvertible {
    /// A network, or a single address if the prefix has its full length.
    case network(IPNetwork)
    /// The private networks that the host is directly attached to.
    case lan
    /// All public IPv4 addresses other than the host's own.
    case outside

    package init(_ address: IPAddress) { self = .network(IPNetwork(address, address.isIPv4 ? 32 : 128)) }

    /// The only address in the set; nil if the set has several.
    package var singleAddress: IPAddress? {
        guard case .network(let network) = self, network.length == (network.address.isIPv4 ? 32 : 128) else {
            return nil
        }
        return network.address
    }

    /// Returns whether the set contains `address`. A set of several addresses never matches an IPv6, link-local or cloud metadata
    /// address, the host itself, or an address in mesh's original range, 198.18.0.0/15. Those need their own `egress` entry, if
    /// they can be allowed at all.
    package func contains(_ address: IPAddress, at scope: @autoclosure () -> AddressScope) -> Bool {
        if let singleAddress { return singleAddress == address }
        guard let number = address.v4.map(IPv4Address.init(number:)), !number.isLinkLocalOrMetadata else {
            return false
        }
        let reach = EgressAddressClass(number)
        return switch self {
        case .network(let network): network.contains(address) && reach != .never && scope() != .host
        case .lan: reach == .inward && scope() == .link
        case .outside: reach == .outward && scope() != .host
        }
    }

    package var description: String {
        switch self {
        case .network(let network): network.description
        case .lan: "lan"
        case .outside: "public"
        }
    }
}

/// A set of external addresses, and the TCP and UDP ports on which they may be reached.
package struct EgressRange: Hashable, Comparable, Sendable, CustomStringConvertible {
    package var addresses: EgressAddresses
    package var ports: ClosedRange<UInt16>

    package init(_ addresses: EgressAddresses, _ ports: ClosedRange<UInt16>) {
        self.addresses = addresses
        self.ports = ports
    }

    package init(_ endpoint: Endpoint) {
        self.init(EgressAddresses(endpoint.address), endpoint.port...endpoint.port)
    }

    /// The only endpoint in the range; nil if the range has several addresses or several ports.
    package var endpoint: Endpoint? {
        guard ports.count == 1, let address = addresses.singleAddress else { return nil }
        return Endpoint(address, ports.lowerBound)
    }

    package func contains(_ endpoint: Endpoint, at scope: @autoclosure () -> AddressScope) -> Bool {
        ports.contains(endpoint.port) && addresses.contains(endpoint.address, at: scope())
    }

    package var description: String { "\(addresses):\(ports.portRangeText)" }

    package static func < (left: EgressRange, right: EgressRange) -> Bool {
        left.description < right.description
    }
}

extension ClosedRange<UInt16> {
    package static var allPorts: ClosedRange<UInt16> { 1...65_535 }

    /// The range as text, such as `443` or `8000-8100`.
    package var portRangeText: String { count == 1 ? "\(lowerBound)" : "\(lowerBound)-\(upperBound)" }
}
