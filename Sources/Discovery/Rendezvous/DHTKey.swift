// A point in the DHT's 160-bit key space: a node's id, or the target of a search.

import Primitives

package struct DHTKey: Hashable, Comparable, Sendable {
    private let high: UInt64
    private let middle: UInt64
    private let low: UInt32

    private init(_ high: UInt64, _ middle: UInt64, _ low: UInt32) {
        self.high = high
        self.middle = middle
        self.low = low
    }

    package static let byteCount = 20

    package init?(_ bytes: some Collection<UInt8>) {
        guard bytes.count == DHTKey.byteCount else { return nil }
        high = bytes.prefix(8).reduce(0) { $0 << 8 | UInt64($1) }
        middle = bytes.dropFirst(8).prefix(8).reduce(0) { $0 << 8 | UInt64($1) }
        low = bytes.dropFirst(16).reduce(0) { $0 << 8 | UInt32($1) }
    }

    package init(using numbers: inout some RandomNumberGenerator) {
        self.init(numbers.next(), numbers.next(), numbers.next())
    }

    package var bytes: [UInt8] {
        var bytes: [UInt8] = []
        bytes.reserveCapacity(DHTKey.byteCount)
        for word in [high, middle] {
            for shift in stride(from: UInt64(56), through: 0, by: -8) {
                bytes.append(UInt8(truncatingIfNeeded: word >> shift))
            }
        }
        for shift in stride(from: UInt32(24), through: 0, by: -8) {
            bytes.append(UInt8(truncatingIfNeeded: low >> shift))
        }
        return bytes
    }

    /// Kademlia's XOR distance, which is symmetric.
    package func distance(to other: DHTKey) -> DHTKey {
        DHTKey(high ^ other.high, middle ^ other.middle, low ^ other.low)
    }

    package static func < (left: DHTKey, right: DHTKey) -> Bool {
        if left.high != right.high { return left.high < right.high }
        return left.middle != right.middle ? left.middle < right.middle : left.low < right.low
    }

    /// The length of the common prefix, in bits.
    func commonPrefixBitCount(with other: DHTKey) -> Int {
        let distance = distance(to: other)
        if distance.high != 0 { return distance.high.leadingZeroBitCount }
        if distance.middle != 0 { return 64 + distance.middle.leadingZeroBitCount }
        return 128 + distance.low.leadingZeroBitCount
    }
}

// MARK: - Keys derived from addresses

extension DHTKey {
    /// Returns whether this node key is derived from the endpoint's address (BEP-42), which makes it hard for an attacker to
    /// place nodes near a chosen key. Nodes on local networks are exempt.
    func isDerivedFromAddress(of endpoint: DHTEndpoint) -> Bool {
        guard endpoint.scope == .everywhere else { return true }
        let wanted = DHTKey.addressChecksum(of: endpoint, randomByte: UInt8(truncatingIfNeeded: low))
        return UInt32(truncatingIfNeeded: high >> 32) >> 11 == wanted >> 11
    }

    /// Generates a node key for this address.
    package init(at endpoint: DHTEndpoint, using numbers: inout some RandomNumberGenerator) {
        let free = DHTKey(using: &numbers)
        let binding = DHTKey.addressChecksum(of: endpoint, randomByte: UInt8(truncatingIfNeeded: free.low))
        let first = UInt64(binding >> 11) << 43 | free.high & (1 << 43 - 1)
        self.init(first, free.middle, free.low)
    }

    /// Returns the BEP-42 checksum of an address. Only its first 21 bits are used in the node key.
    private static func addressChecksum(of endpoint: DHTEndpoint, randomByte chance: UInt8) -> UInt32 {
        let mask: [UInt8] =
            endpoint.isIPv4
            ? [0x03, 0x0F, 0x3F, 0xFF] : [0x01, 0x03, 0x07, 0x0F, 0x1F, 0x3F, 0x7F, 0xFF]
        var bytes = zip(endpoint.compact, mask).map { $0 & $1 }
        bytes[0] |= (chance & 7) << 5
        return CRC32C.checksum(bytes)
    }
}
