// A joining host's request, sent inside its join session.

import Identity
import Primitives

package struct JoinRequest: Hashable, Sendable {
    /// As `TrustRequest.signed` made it.
    package var request: [UInt8]
    /// The joining host's clock: certificates would be of no use to one that is wrong.
    package var time: WallTime
    /// The expired certificate of a host that asks to be renewed; nil from a new host.
    package var former: [UInt8]?

    package init(request: [UInt8], time: WallTime, former: [UInt8]? = nil) {
        self.request = request
        self.time = time
        self.former = former
    }

    package func encoded() -> [UInt8] {
        let items: [CBOR] = [.unsigned(1), .bytes(request), time.item]
        return CBOR.array(items + (former.map { [.bytes($0)] } ?? [])).encoded()
    }

    package init(canonical bytes: [UInt8]) throws(CBORError) {
        let (kind, fields) = try CBORFields.nodeMessage(bytes, of: "join request")
        guard kind == 1 else { throw .unexpected(field: "join request") }
        request = try fields.bytes(0, "trust request", maximum: Limits.certificateBytesMaximum)
        time = try fields.wallTime(1, "time")
        if fields.has(2) {
            former = try fields.bytes(2, "former certificate", maximum: Limits.certificateBytesMaximum)
        }
    }
}

package enum JoinAnswer: Hashable, Sendable {
    /// With the inviting host's name, and whether the joining host is to be a manager.
    case admitted(TrustGrant, by: String, manages: Bool = false)
    /// The problem and its remedy, separated by a semicolon.
    case refused(String)

    package func encoded() -> [UInt8] {
        let items: [CBOR] =
            switch self {
            case .admitted(let grant, let host, let manages):
                [.unsigned(1), .bytes(grant.encoded()), .text(host)] + (manages ? [.bool(true)] : [])
            case .refused(let reason): [.unsigned(2), .text(reason)]
            }
        return CBOR.array(items).encoded()
    }

    package init(canonical bytes: [UInt8]) throws(CBORError) {
        let (kind, fields) = try CBORFields.nodeMessage(bytes, of: "answer to a join request")
        switch kind {
        case 1:
            let bytes = try fields.bytes(0, "grant", maximum: Limits.trustGrantBytesMaximum)
            let host = try fields.text(1, "host", maximum: Limits.nameBytesMaximum)
            guard let grant = try? TrustGrant(canonical: bytes), WorkloadName.isLabel(host) else {
                throw .unexpected(field: "grant or host")
            }
            self = .admitted(grant, by: host, manages: fields.isTrue(2))
        case 2: self = .refused(try fields.text(0, "reason", maximum: Limits.logLineBytesMaximum))
        default: throw .unexpected(field: "answer to a join request")
        }
    }
}
