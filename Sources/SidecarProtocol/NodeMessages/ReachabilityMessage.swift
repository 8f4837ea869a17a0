// The messages that nodes and sidecars use to reach a workload behind NAT. Either the workload is asked to connect back to the
// caller, or the caller's connection waits at a relay. These are the node messages of kinds 38 to 44, which older nodes skip.

import Identity
import Primitives

package enum ReachabilityMessage: Hashable, Sendable {
    /// A caller's request that the called workload connect back to it. The request is still being forwarded to that workload.
    case request(ForwardedCallbackRequest)
    /// To the called sidecar: an encrypted request to connect back to the caller. `issuerKeyID` identifies the certificate
    /// authority of the caller's host, and `endpoints` are that host's addresses.
    case requested(sealed: [UInt8], issuerKeyID: [UInt8], endpoints: [Endpoint])
    /// Between nodes: asks the receiver to act as a relay for the listed instances. The relay accepts their inbound connections,
    /// and reports each connection. If `isAll` is true, the list replaces all earlier lists; otherwise it adds to them.
    case relayMe([RelayedCalleeIdentifiers], isAll: Bool)
    /// The reply to `relayMe`: whether the node is willing to relay.
    case relays(Bool)
    /// From a relaying node to another node: the relay has accepted a connection for the given instance, and the connection is waiting.
    case waits(CallbackID, for: InstanceID)
    /// To the callee: an inbound connection is waiting at a relay with these endpoints.
    case fetch(CallbackID, at: [Endpoint])
    /// To a calling sidecar: the reachable hosts that can relay its connections. The list replaces the previous one. `isOpen` is
    /// whether others can connect directly to the sidecar's own host, which may be true even if that host also advertises relays.
    case detours([Endpoint], isOpen: Bool)
}

/// A callback request as the forwarding nodes see it: the routing fields and the encrypted request.
package struct ForwardedCallbackRequest: Hashable, Sendable {
    package var number: CallbackID
    package var callee: InstanceID
    /// The key ID of the caller's issuer, by which the callee's node identifies the caller's host.
    package var issuerKeyID: [UInt8]
    /// The encrypted request, as produced by `CallbackRequest.signAndEncrypt`.
    package var sealed: [UInt8]
    /// The number of further nodes that may forward the request.
    package var hops: UInt64

    package init(
        number: CallbackID, callee: InstanceID, issuerKeyID: [UInt8], sealed: [UInt8],
        hops: UInt64 = Limits.callHopsMaximum
    ) {
        self.number = number
        self.callee = callee
        self.issuerKeyID = issuerKeyID
        self.sealed = sealed
        self.hops = hops
    }
}

/// Identifies a callee on another host to its relay. The relay uses these values to recognize, from the first handshake message,
/// that a connection is meant for that callee.
package struct RelayedCalleeIdentifiers: Hashable, Sendable {
    package var topic: TopicID
    package var tagKey: [UInt8]
    package var instance: InstanceID

    package init(topic: TopicID, tagKey: [UInt8], instance: InstanceID) {
        self.topic = topic
        self.tagKey = tagKey
        self.instance = instance
    }
}

extension ForwardedCallbackRequest {
    var items: [CBOR] {
        [
            .bytes(number.bytes), .bytes(callee.bytes), .bytes(issuerKeyID), .bytes(sealed), .unsigned(hops),
        ]
    }

    init(_ fields: CBORFields) throws(CBORError) {
        self.init(
            number: try fields.bytes(0, "number", as: CallbackID.init),
            callee: try fields.bytes(1, "instance", as: InstanceID.init),
            issuerKeyID: try fields.bytes(2, "issuer", count: 16),
            sealed: try fields.bytes(3, "sealed request", maximum: Limits.callRequestBytesMaximum),
            hops: min(try fields.unsigned(4, "hops"), Limits.callHopsMaximum))
    }
}

extension ReachabilityMessage {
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
        case 38: self = .request(try ForwardedCallbackRequest(fields))
        case 39:
            self = .requested(
                sealed: try fields.bytes(0, "sealed request", maximum: Limits.callRequestBytesMaximum),
                issuerKeyID: try fields.bytes(1, "issuer", count: 16),
                endpoints: try fields.endpoints(2))
        case 40:
            let callees = try fields.array(1, "callees", atMost: Limits.relayedCalleesInMessage)
            self = try .relayMe(
                callees.map(RelayedCalleeIdentifiers.init), isAll: fields.bool(0, "completeness"))
        case 41: self = .relays(try fields.bool(0, "willingness"))
        case 42:
            self = .waits(
                try fields.bytes(0, "number", as: CallbackID.init),
                for: try fields.bytes(1, "instance", as: InstanceID.init))
        case 43:
            self = .fetch(try fields.bytes(0, "number", as: CallbackID.init), at: try fields.endpoints(1))
        default:
            self = .detours(
                try fields.endpoints(0, atMost: Limits.detoursMaximum),
                isOpen: try fields.bool(1, "openness"))
        }
    }
}

extension RelayedCalleeIdentifiers {
    fileprivate init(_ item: CBOR) throws(CBORError) {
        let fields = try CBORFields(array: item, of: "callee")
        topic = try fields.bytes(0, as: TopicID.init)
        tagKey = try fields.bytes(1, count: 32)
        instance = try fields.bytes(2, as: InstanceID.init)
    }
}

extension Limits {
    /// The maximum number of hosts offered to a sidecar as relays to hosts that it can't reach directly.
    package static let detoursMaximum = 20
    /// The maximum number of nodes that forward a callback request.
    package static let callHopsMaximum: UInt64 = 4
    /// The maximum number of callees in one `relayMe` message. Each takes about 70 bytes, and a record between nodes holds 4,096.
    package static let relayedCalleesInMessage = 48
}
