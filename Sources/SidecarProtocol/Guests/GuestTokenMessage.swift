import Identity
import Primitives

/// The messages by which hosts share guest tokens, and ask managers for their guests' certificates.
package enum GuestTokenMessage: Hashable, Sendable {
    /// Lists the IDs of the `SharedGuestToken` records that the sender has and that haven't expired.
    case offer([[UInt8]])
    case fetch([[UInt8]])
    /// The next bytes of a `SharedGuestToken`, which may be larger than a message.
    case part([UInt8], isLast: Bool)
    /// Forwards a guest's `GuestJoinRequest` to a manager for signing.
    case certify(number: UInt64, recordID: [UInt8], request: [UInt8])
    /// The manager's encoded `HostAdminReply` to a `certify` message.
    case certified(number: UInt64, reply: [UInt8])

    package static let idsMaximum: Int = 200
    package static let partBytes: Int = 3_500

    var items: [CBOR] {
        switch self {
        case .offer(let ids): [.unsigned(109), .byteStrings(ids)]
        case .fetch(let ids): [.unsigned(110), .byteStrings(ids)]
        case .part(let bytes, let isLast): [.unsigned(111), .bytes(bytes), .bool(isLast)]
        case .certify(let number, let id, let request):
            [.unsigned(112), .unsigned(number), .bytes(id), .bytes(request)]
        case .certified(let number, let reply): [.unsigned(113), .unsigned(number), .bytes(reply)]
        }
    }

    init(_ kind: UInt64, _ fields: CBORFields) throws(CBORError) {
        switch kind {
        case 109: self = .offer(try fields.byteStrings(0, "IDs", count: Self.idsMaximum, bytes: 16))
        case 110: self = .fetch(try fields.byteStrings(0, "IDs", count: Self.idsMaximum, bytes: 16))
        case 111: self = try .part(fields.bytes(0, "part", maximum: Self.partBytes), isLast: fields.bool(1))
        case 112:
            self = try .certify(
                number: fields.unsigned(0), recordID: fields.bytes(1, "ID", count: 16),
                request: fields.bytes(2, "request", maximum: Self.partBytes))
        default:
            self = try .certified(
                number: fields.unsigned(0), reply: fields.bytes(1, "reply", maximum: Self.partBytes))
        }
    }
}
