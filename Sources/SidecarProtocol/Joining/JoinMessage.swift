// The request that a new host sends to the inviting host in order to join the domain.

import Identity
import Primitives

package struct JoinRequest: Hashable, Sendable {
    /// The host's signed request for a certificate for its own certificate authority, as produced by `IssuerCertificateRequest.signed`.
    package var request: [UInt8]
    /// The joining host's current time. It is checked because certificates are useless to a host with a wrong clock.
    package var time: WallTime
    /// The expired certificate of a host that requests a renewal, or nil for a new host.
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
        let (kind, fields) = try CBORFields.decodeNodeMessage(bytes, of: "join request")
        guard kind == 1 else { throw .unexpected(field: "join request") }
        request = try fields.bytes(0, "trust request", maximum: Limits.certificateBytesMaximum)
        time = try fields.wallTime(1, "time")
        if fields.has(2) {
            former = try fields.bytes(2, "former certificate", maximum: Limits.certificateBytesMaximum)
        }
    }
}

package enum JoinAnswer: Hashable, Sendable {
    /// The host may join. The values are its certificate with the domain's roots and discovery key, the inviting host's name, and
    /// whether the new host is to become a manager.
    case admitted(IssuerCertificateGrant, by: String, manages: Bool = false)
    /// The host was refused. The text gives the problem, normally followed by a semicolon and the remedy.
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
        let (kind, fields) = try CBORFields.decodeNodeMessage(bytes, of: "answer to a join request")
        switch kind {
        case 1:
            let bytes = try fields.bytes(0, "grant", maximum: Limits.trustGrantBytesMaximum)
            let host = try fields.text(1, "host", maximum: Limits.nameBytesMaximum)
            guard let grant = try? IssuerCertificateGrant(canonical: bytes), WorkloadName.isDNSLabel(host)
            else {
                throw .unexpected(field: "grant or host")
            }
            self = .admitted(grant, by: host, manages: fields.isTrue(2))
        case 2: self = .refused(try fields.text(0, "reason", maximum: Limits.logLineBytesMaximum))
        default: throw .unexpected(field: "answer to a join request")
        }
    }
}
