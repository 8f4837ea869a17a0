// The messages that nodes exchange about guests (containers that joined with a guest token). Earlier releases ignore them.

import Identity
import Primitives

package enum GuestMessage: Hashable, Sendable {
    /// A guest (a container that joined without being a host) tells its host which topics it subscribes to, as an encoded
    /// `TopicBloomFilter`, and which mesh version it runs.
    case listens(topics: [UInt8], version: String)
    /// A guest container gives its host a notice that an instance has ended. The host publishes the notice if the container disappears.
    case deposit(tombstone: [UInt8])
    /// A host tells a connecting guest container whether the host has room for the container.
    case accepted(Bool)
    /// The node in a guest container tells its sidecars which host has accepted the container.
    case connected(host: String)
    /// A host tells other hosts that a guest container has connected to it (`arrived`) or has disconnected (`left`).
    case arrived(KnownGuest)
    case left(issuerKeyID: [UInt8])
    /// A node sends the `mesh` command the next page of guest containers, sorted by key ID. An empty page is the last.
    /// `unlistedHosts` are the hosts whose guest containers this node can't list.
    case page([KnownGuest], unlistedHosts: [String])
    /// The node in a guest container tells its sidecars that no host currently accepts the container.
    case disconnected
    /// A guest container tells its host which sidecars run in the container.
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
