// The messages that nodes exchange about guests (containers that joined with a guest token). Earlier releases ignore them.

import Identity
import Primitives

package enum GuestMessage: Hashable, Sendable {
    /// From a guest to its host: an encoded `TopicBloomFilter` of the topics that the guest subscribes to, and the guest's mesh version.
    case listens(topics: [UInt8], version: String)
    /// From a guest to its host: a tombstone (notice that an instance has ended), which the host publishes if the guest disappears.
    case deposit(tombstone: [UInt8])
    /// From a host to a guest: whether the host has room for the guest.
    case accepted(Bool)
    /// From a guest's node to its sidecars: the host that has accepted the guest.
    case connected(host: String)
    /// Between hosts: a guest has connected to the sender, or has left.
    case arrived(KnownGuest)
    case left(issuerKeyID: [UInt8])
    /// To the `mesh` command: the next page of guests in key ID order, and the hosts whose guests this node can't list. An empty
    /// page is the last.
    case page([KnownGuest], unlistedHosts: [String])
    /// From a guest's node to its sidecars: no host accepts the guest at the moment.
    case disconnected
    /// From a guest to its host: the sidecars that run in the guest.
    case runs([KnownGuest.Instance])
    case token(GuestTokenMessage)

    static let kinds: ClosedRange<UInt64> = 100...113

    var items: [CBOR] {
        switch self {
        case .listens(let topics, let version): [.unsigned(100), .bytes(topics), .text(version)]
        case .deposit(let tombstone): [.unsigned(101), .bytes(tombstone)]
        case .accepted(let hasRoom): [.unsigned(102), .bool(hasRoom)]
        case .connected(let host): [.unsigned(103), .text(host)]
        case .arrived(let guest): [.unsigned(104), guest.item]
        case .left(let keyID): [.unsigned(105), .bytes(keyID)]
        case .page(let guests, let hosts): [.unsigned(106), .array(guests.map(\.item)), .texts(hosts)]
        case .disconnected: [.unsigned(107)]
        case .runs(let instances): [.unsigned(108), .array(instances.map(\.item))]
        case .token(let message): message.items
        }
    }

    init(_ kind: UInt64, _ fields: CBORFields) throws(CBORError) {
        switch kind {
        case 100:
            self = try .listens(
                topics: fields.bytes(0, "topics"),
                version: fields.text(1, "version", maximum: Limits.versionBytesMaximum))
        case 101:
            self = .deposit(
                tombstone: try fields.bytes(0, "tombstone", maximum: Limits.tombstoneBytesMaximum))
        case 102: self = .accepted(try fields.bool(0, "room"))
        case 103: self = .connected(host: try fields.text(0, "host", maximum: Limits.nameBytesMaximum))
        case 104: self = .arrived(try KnownGuest(fields.item(0)))
        case 105: self = .left(issuerKeyID: try fields.bytes(0, "issuer", count: 16))
        case 106:
            self = try .page(
                fields.array(0, "guests").map(KnownGuest.init), unlistedHosts: fields.texts(1, "hosts"))
        case 107: self = .disconnected
        case 108:
            self = .runs(
                try fields.list(0, atMost: Limits.nodeRecordBytesMaximum, as: KnownGuest.Instance.init))
        default: self = .token(try GuestTokenMessage(kind, fields))
        }
    }
}
