// Messages of nodes and sidecars for reaching callees behind routers: requests to call back, and connections that wait
// at a relay. They are the topics' messages of kind 38 and up; nodes that don't know them skip them.

import Identity
import Primitives

package enum ReachMessage: Hashable, Sendable {
    /// A request on its way to a callee.
    case request(CallRoute)
    /// To the callee: a request, and where the host is whose issuer signed for the caller.
    case requested(sealed: [UInt8], issuerKeyID: [UInt8], endpoints: [Endpoint])
    /// Between nodes: "take calls for these, and let me know of each"; in the place of all before, or besides them.
    case relayMe([RelayedCallee], isAll: Bool)
    /// The answer to `relayMe`.
    case relays(Bool)
    /// Between nodes: a call to this instance waits here.
    case waits(CallNumber, for: InstanceID)
    /// To the callee: a call waits for it at a relay.
    case fetch(CallNumber, at: [Endpoint])
    /// To a caller: hosts that this one reaches and that pass calls on, in the place of all before; and whether others
    /// connect to this one, though it may name relays.
    case detours([Endpoint], isOpen: Bool)
}

/// A request to call back, as the forwarding nodes see it.
package struct CallRoute: Hashable, Sendable {
    package var number: CallNumber
    package var callee: InstanceID
    /// Key id of the caller's issuer: by it the callee's node knows the caller's host.
    package var issuerKeyID: [UInt8]
    /// `CallRequest.sealed`.
    package var sealed: [UInt8]
    /// How many nodes may still pass it on.
    package var hops: UInt64

    package init(
        number: CallNumber, callee: InstanceID, issuerKeyID: [UInt8], sealed: [UInt8],
        hops: UInt64 = Limits.callHopsMaximum
    ) {
        self.number = number
        self.callee = callee
        self.issuerKeyID = issuerKeyID
        self.sealed = sealed
        self.hops = hops
    }
}

/// The values by which a relay recognizes first flights to a callee on another host.
package struct RelayedCallee: Hashable, Sendable {
    package var topic: TopicID
    package var tagKey: [UInt8]
    package var instance: InstanceID

    package init(topic: TopicID, tagKey: [UInt8], instance: InstanceID) {
        self.topic = topic
        self.tagKey = tagKey
        self.instance = instance
    }
}

extension CallRoute {
    var items: [CBOR] {
        [
            .bytes(number.bytes), .bytes(callee.bytes), .bytes(issuerKeyID), .bytes(sealed), .unsigned(hops),
        ]
    }

    init(_ fields: CBORFields) throws(CBORError) {
        self.init(
            number: try fields.bytes(0, "number", as: CallNumber.init),
            callee: try fields.bytes(1, "instance", as: InstanceID.init),
            issuerKeyID: try fields.bytes(2, "issuer", count: 16),
            sealed: try fields.bytes(3, "sealed request", maximum: Limits.callRequestBytesMaximum),
            hops: min(try fields.unsigned(4, "hops"), Limits.callHopsMaximum))
    }
}

extension ReachMessage {
    static let kinds: ClosedRange<UInt64> = 38...44

    var items: [CBOR] {
        switch self {
        case .request(let route): return [.unsigned(38)] + route.items
        case .requested(let sealed, let issuer, let endpoints):
            return [.unsigned(39), .bytes(sealed), .bytes(issuer), .byteStrings(endpoints.map(\.packed))]
        case .relayMe(let callees, let isAll):
            let list = callees.prefix(Limits.relayedCalleesInMessage).map { callee in
                CBOR.array([
                    .bytes(callee.topic.bytes), .bytes(callee.tagKey), .bytes(callee.instance.bytes),
                ])
            }
            return [.unsigned(40), .bool(isAll), .array(list)]
        case .relays(let isWilling): return [.unsigned(41), .bool(isWilling)]
        case .waits(let number, let callee):
            return [.unsigned(42), .bytes(number.bytes), .bytes(callee.bytes)]
        case .fetch(let number, let endpoints):
            return [.unsigned(43), .bytes(number.bytes), .byteStrings(endpoints.map(\.packed))]
        case .detours(let endpoints, let isOpen):
            return [.unsigned(44), .byteStrings(endpoints.map(\.packed)), .bool(isOpen)]
        }
    }

    init(_ kind: UInt64, _ fields: CBORFields) throws(CBORError) {
        switch kind {
        case 38: self = .request(try CallRoute(fields))
        case 39:
            self = .requested(
                sealed: try fields.bytes(0, "sealed request", maximum: Limits.callRequestBytesMaximum),
                issuerKeyID: try fields.bytes(1, "issuer", count: 16),
                endpoints: try fields.endpoints(2))
        case 40:
            let callees = try fields.array(1, "callees", atMost: Limits.relayedCalleesInMessage)
            self = try .relayMe(callees.map(RelayedCallee.init), isAll: fields.bool(0, "completeness"))
        case 41: self = .relays(try fields.bool(0, "willingness"))
        case 42:
            self = .waits(
                try fields.bytes(0, "number", as: CallNumber.init),
                for: try fields.bytes(1, "instance", as: InstanceID.init))
        case 43:
            self = .fetch(try fields.bytes(0, "number", as: CallNumber.init), at: try fields.endpoints(1))
        default:
            self = .detours(
                try fields.endpoints(0, atMost: Limits.detoursMaximum),
                isOpen: try fields.bool(1, "openness"))
        }
    }
}

extension RelayedCallee {
    fileprivate init(_ item: CBOR) throws(CBORError) {
        let fields = try CBORFields(array: item, of: "callee")
        topic = try fields.bytes(0, as: TopicID.init)
        tagKey = try fields.bytes(1, count: 32)
        instance = try fields.bytes(2, as: InstanceID.init)
    }
}

extension Limits {
    /// Hosts through which a sidecar may call those that its own host doesn't reach.
    package static let detoursMaximum = 20
    /// Nodes that pass a request to call back on.
    package static let callHopsMaximum: UInt64 = 4
    /// Each has 70 bytes, and a record between nodes 4,096.
    package static let relayedCalleesInMessage = 48
}
