import Identity
import Primitives

/// Messages between hosts about guests, which are containers that join without being hosts. Hosts use these messages to share the
/// guests' tokens, and to ask a managing host for a guest's certificate.
package enum GuestTokenMessage: Hashable, Sendable {
    /// Lists the `recordID`s of unexpired tokens that the sender knows. Each token lets containers join without being hosts.
    case offer([[UInt8]])
    case fetch([[UInt8]])
    /// The next piece of an encoded `SharedGuestToken`, which is sent in pieces because it may not fit into a single message.
    case part([UInt8], isLast: Bool)
    /// Forwards a container's request to join (`GuestJoinRequest`) to a managing host, which signs the container's certificate.
    case certify(number: UInt64, recordID: [UInt8], request: [UInt8])
    /// The reply to `certify`: an encoded `HostAdminReply` from the host that was asked to sign the certificate.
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
