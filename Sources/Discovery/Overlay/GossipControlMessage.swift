// The control messages about updates that nodes of a large domain exchange.

import Primitives

/// The identifier of an update: a hash of its signed bytes.
package typealias UpdateID = UInt64

package enum GossipControlMessage: Hashable, Sendable {
    /// The sender has these updates.
    case have([UpdateID])
    /// Requests the updates with these ids. Also asks the recipient to send its future updates without waiting for a request.
    case want([UpdateID])
    /// The sender no longer has these requested updates.
    case lack([UpdateID])
    /// Asks the recipient to send only the ids of new updates instead of their contents, because the sender gets the updates
    /// faster from other neighbours.
    case slower
    /// Checksums of the updates that the sender stores. The updates are divided into parts, and each part has one checksum.
    case sums([UInt64])
    /// The ids of updates that the sender stores. Stored updates are divided into parts, and the message covers the parts whose
    /// checksums (see `sums`) differ between the two nodes. `parts` is a bit mask of the covered parts.
    case holds([UpdateID], parts: UInt64)
    /// A message of a later version, which is ignored.
    case later(kind: UInt64)
}

// MARK: - Encoding

extension GossipControlMessage {
    /// The message as CBOR items: an unsigned integer for its kind, and a byte string with its ids or checksums, if any. A
    /// `holds` message adds its bit mask `parts`.
    package var items: [CBOR] {
        switch self {
        case .have(let ids): [.unsigned(0), .bytes(GossipControlMessage.packBigEndian(ids))]
        case .want(let ids): [.unsigned(1), .bytes(GossipControlMessage.packBigEndian(ids))]
        case .lack(let ids): [.unsigned(2), .bytes(GossipControlMessage.packBigEndian(ids))]
        case .slower: [.unsigned(3), .bytes([])]
        case .sums(let sums): [.unsigned(4), .bytes(GossipControlMessage.packBigEndian(sums))]
        case .holds(let ids, let parts):
            [.unsigned(5), .bytes(GossipControlMessage.packBigEndian(ids)), .unsigned(parts)]
        case .later(let kind): [.unsigned(kind), .bytes([])]
        }
    }

    package init(_ items: [CBOR]) throws(CBORError) {
        let fields = try CBORFields(array: .array(items), of: "gossip")
        let kind = try fields.unsigned(0)
        let bytes = try fields.bytes(1)
        guard kind <= 5 else {
            self = .later(kind: kind)
            return
        }
        let numbers = try GossipControlMessage.unpackBigEndian(bytes)
        switch kind {
        case 0: self = .have(numbers)
        case 1: self = .want(numbers)
        case 2: self = .lack(numbers)
        case 3: self = .slower
        case 4:
            guard numbers.count == Limits.inventoryParts else { throw .unexpected(field: "sums") }
            self = .sums(numbers)
        default: self = .holds(numbers, parts: try fields.unsigned(2, "parts"))
        }
    }

    /// Encodes ids for the wire, as eight big-endian bytes each.
    package static func packBigEndian(_ numbers: [UInt64]) -> [UInt8] {
        var bytes: [UInt8] = []
        bytes.reserveCapacity(numbers.count * 8)
        for number in numbers {
            for index in 0..<8 { bytes.append(UInt8(truncatingIfNeeded: number >> (56 - 8 * UInt64(index)))) }
        }
        return bytes
    }

    package static func unpackBigEndian(_ bytes: [UInt8]) throws(CBORError) -> [UInt64] {
        guard bytes.count % 8 == 0, bytes.count / 8 <= Limits.gossipIDsInMessage else {
            throw .unexpected(field: "ids")
        }
        return stride(from: 0, to: bytes.count, by: 8).map { start in
            bytes[start..<start + 8].reduce(0) { $0 << 8 | UInt64($1) }
        }
    }
}
