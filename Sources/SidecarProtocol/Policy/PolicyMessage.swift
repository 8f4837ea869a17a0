// The messages that distribute a policy: between sidecars in their session, between a sidecar and its node, between nodes, and
// from `mesh policy apply` to a node.
//
// Each side reports its policy head (epoch and hash). The side with the older one requests the newer policy in parts, because a
// policy may be larger than a record. Each request is answered with several parts, so that a large policy needs few round trips.

import Identity
import Primitives

package enum PolicyMessage: Hashable, Sendable {
    /// The version number and hash of a policy that the sender has. Between two sidecars, a dedicated HEAD frame is used instead
    /// of this message.
    case head(PolicyEpochAndHash)
    /// Requests the policy with this version number and hash, starting at the byte `offset`.
    case request(PolicyEpochAndHash, offset: UInt32)
    case part(PolicyChunk)
    /// A signed policy heartbeat: an encoded `FreshnessBeacon`.
    case beacon([UInt8])
    /// A message of a later version; to be skipped.
    case unknown(kind: UInt64)
}

/// A chunk of a signed policy that is being transferred.
package struct PolicyChunk: Hashable, Sendable {
    package var head: PolicyEpochAndHash
    package var offset: UInt32
    /// The size of the whole policy: at most `Limits.policyBytesMaximum`.
    package var total: UInt32
    package var bytes: [UInt8]

    package init(head: PolicyEpochAndHash, offset: UInt32, total: UInt32, bytes: [UInt8]) {
        self.head = head
        self.offset = offset
        self.total = total
        self.bytes = bytes
    }
}

extension PolicyMessage {
    package var item: CBOR {
        switch self {
        case .head(let head): .array([.unsigned(1), head.item])
        case .request(let head, let offset): .array([.unsigned(2), head.item, .unsigned(UInt64(offset))])
        case .part(let part):
            .array([
                .unsigned(3), part.head.item, .unsigned(UInt64(part.offset)), .unsigned(UInt64(part.total)),
                .bytes(part.bytes),
            ])
        case .beacon(let bytes): .array([.unsigned(4), .bytes(bytes)])
        case .unknown(let kind): .array([.unsigned(kind)])
        }
    }

    package init(_ item: CBOR) throws(CBORError) {
        let (kind, fields) = try CBORFields.decodeMessage(item, of: "policy message")
        switch kind {
        case 1: self = .head(try PolicyEpochAndHash(frame: fields.item(0, "head")))
        case 2:
            let offset = try fields.unsigned(1, "request", below: UInt64(Limits.policyBytesMaximum))
            self = .request(try PolicyEpochAndHash(frame: fields.item(0)), offset: UInt32(offset))
        case 3: self = .part(try PolicyChunk(fields))
        case 4: self = .beacon(try fields.bytes(0, "beacon", maximum: Limits.beaconBytesMaximum))
        default: self = .unknown(kind: kind)
        }
    }
}

extension PolicyChunk {
    fileprivate init(_ fields: CBORFields) throws(CBORError) {
        offset = try fields.integer(1, "part")
        total = UInt32(try fields.unsigned(2, "part", in: 1...UInt64(Limits.policyBytesMaximum)))
        bytes = try fields.bytes(3, "part", maximum: Limits.policyPartBytesMaximum)
        head = try PolicyEpochAndHash(frame: fields.item(0))
        try fields.require(!bytes.isEmpty && Int(offset) + bytes.count <= Int(total), "part")
    }
}

extension Limits {
    /// The maximum number of policy bytes in one message between sidecars or to a node.
    package static let policyPartBytesMaximum = 32 << 10
    /// The maximum number of policy bytes in one message between the node daemons of two hosts. Connections between nodes carry
    /// only small records.
    package static let policyPartBytesBetweenNodes = 3 << 10
    /// The maximum number of policy parts sent in response to one request.
    package static let policyPartsOfRequest = 8
    /// The timeouts for the response to one policy request, and for a whole policy transfer.
    package static let policyRequestDuration = MonotonicTime.Duration.seconds(2)
    package static let policyTransferDuration = MonotonicTime.Duration.seconds(20)
    /// The maximum number of rejected policy versions that are remembered, so that they aren't requested again.
    package static let policyRefusedMaximum = 16
}
