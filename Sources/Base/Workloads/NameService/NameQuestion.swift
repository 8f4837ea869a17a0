// The name service's questions to the core, and their answers.

import Identity
import Primitives

package struct NameQuestion: Hashable, Sendable {
    package enum Kind: Hashable, Sendable { case a, aaaa, ptr, other }
    package var kind: Kind
    /// Lower case, without the last dot: `web.mesh`, `4.3.18.198.in-addr.arpa`.
    package var name: String
    /// As asked, by its number.
    package var type: UInt16
    /// The program wants an address of either family, and has asked for the IPv4 one too.
    package var isPaired: Bool

    package init(kind: Kind, name: String, type: UInt16 = 0, isPaired: Bool = false) {
        self.kind = kind
        self.name = name
        self.type = type
        self.isPaired = isPaired
    }

    /// Whether a name can have records of this type. 128 to 255 ask for something else (RFC 6895 §3.1), such
    /// as a whole zone, and 41 is a message's own.
    package var isOfRecords: Bool { type > 0 && type != 41 && !(128...255).contains(type) }
}

package struct ServiceTarget: Hashable, Sendable {
    package let host: String
    package let port: UInt16

    package init(host: String, port: UInt16) {
        self.host = host
        self.port = port
    }
}

package enum NameAnswer: Hashable, Sendable {
    case address(IPAddress)
    case addresses([IPAddress])
    /// A chain of CNAME records, which ends with the canonical name, and that name's addresses.
    case aliased([String], [IPAddress])
    case pointer(String)
    /// The hosts and ports of a service.
    case services([ServiceTarget])
    /// The name exists, but not with an address of this kind: NOERROR without records.
    case noData
    case nameError
    case serverFailure
    /// Records of a name that `egress` lists: ask the host's name servers, and pass their answer on.
    case relay(String, type: UInt16)
    /// The host's answer for the reverse name of an outside address, if the host's kernel finds the address in one of `scopes`.
    /// Otherwise the name doesn't exist, and no name server is asked.
    case reverse(IPAddress, name: String, type: UInt16, scopes: Set<AddressScope>)
}
