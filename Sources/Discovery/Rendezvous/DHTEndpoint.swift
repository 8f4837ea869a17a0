// An address and port, as DHT nodes write them: 6 bytes for IPv4, 18 for IPv6.

package struct DHTEndpoint: Hashable, Sendable {
    /// The address's 128 bits; an IPv4 address is the last 32 of `low`.
    private let high: UInt64
    private let low: UInt64
    package let isIPv4: Bool
    package let port: UInt16

    package static func compactByteCount(isIPv4: Bool) -> Int { isIPv4 ? 6 : 18 }

    package init?(compact bytes: some Collection<UInt8>) {
        guard bytes.count == 6 || bytes.count == 18 else { return nil }
        isIPv4 = bytes.count == 6
        high = isIPv4 ? 0 : bytes.prefix(8).reduce(0) { $0 << 8 | UInt64($1) }
        low = bytes.dropLast(2).suffix(isIPv4 ? 4 : 8).reduce(0) { $0 << 8 | UInt64($1) }
        port = bytes.suffix(2).reduce(0) { $0 << 8 | UInt16($1) }
    }

    package var compact: [UInt8] {
        let all = (isIPv4 ? [low << 32] : [high, low]).flatMap { half in
            stride(from: UInt64(56), through: 0, by: -8).map { UInt8(truncatingIfNeeded: half >> $0) }
        }
        return all.prefix(isIPv4 ? 4 : 16) + [UInt8(port >> 8), UInt8(port & 255)]
    }

    func with(port: UInt16) -> DHTEndpoint { DHTEndpoint(high: high, low: low, isIPv4: isIPv4, port: port) }

    private init(high: UInt64, low: UInt64, isIPv4: Bool, port: UInt16) {
        self.high = high
        self.low = low
        self.isIPv4 = isIPv4
        self.port = port
    }

    /// Returns whether both endpoints have the same address, whatever their ports.
    func hasSameAddress(as other: DHTEndpoint) -> Bool {
        high == other.high && low == other.low && isIPv4 == other.isIPv4
    }

    /// The scope within which an address is reachable.
    enum ReachabilityScope: Int, Comparable {
        case ownHost
        case localNetwork
        case everywhere

        static func < (left: ReachabilityScope, right: ReachabilityScope) -> Bool {
            left.rawValue < right.rawValue
        }
    }

    /// The scope within which this endpoint is reachable; nil if no node can have it, such as a multicast address or port 0.
    var scope: ReachabilityScope? {
        guard port != 0 else { return nil }
        if isIPv4 {
            switch low >> 24 {
            case 0, 224...: return nil
            case 127: return .ownHost
            case 10: return .localNetwork
            default: break
            }
            let isLocal =
                low >> 20 == 0xAC1 || low >> 16 == 0xC0A8 || low >> 16 == 0xA9FE || low >> 22 == 0x191
            return isLocal ? .localNetwork : .everywhere
        }
        if high == 0 { return low == 1 ? .ownHost : nil }
        if high >> 56 == 0xFF { return nil }
        return high >> 57 == 0x7E || high >> 54 == 0x3FA ? .localNetwork : .everywhere
    }

    /// Returns whether to follow a referral to `other` from a node at this endpoint. The referred address must be at least as
    /// public, so that outside nodes can't direct this host to its own networks.
    func isSafeReferral(to other: DHTEndpoint) -> Bool {
        guard let scope, let named = other.scope else { return false }
        return named >= scope
    }
}

/// A DHT node.
package struct DHTContact: Hashable, Sendable {
    package var key: DHTKey
    package var endpoint: DHTEndpoint

    package init(_ key: DHTKey, _ endpoint: DHTEndpoint) {
        self.key = key
        self.endpoint = endpoint
    }
}
