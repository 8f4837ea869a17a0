// The DNS queries that the name service passes to the sidecar's core logic, and their answers.

import Identity
import Primitives

package struct NameServiceQuery: Hashable, Sendable {
    package enum Kind: Hashable, Sendable { case a, aaaa, ptr, other }
    package var kind: Kind
    /// The queried name, in lower case and without the trailing dot: `web.mesh`, `4.3.18.198.in-addr.arpa`.
    package var name: String
    /// The numeric DNS query type.
    package var type: UInt16
    /// Whether this AAAA query accompanies an A query for the same name, which shows that the program accepts either address family.
    package var isPaired: Bool

    package init(kind: Kind, name: String, type: UInt16 = 0, isPaired: Bool = false) {
        self.kind = kind
        self.name = name
        self.type = type
        self.isPaired = isPaired
    }

    /// Whether the type denotes ordinary records. Types 128 to 255 are meta-queries such as zone transfers (RFC 6895 §3.1), and
    /// 41 is the OPT pseudo-record.
    package var isOrdinaryRecordType: Bool { type > 0 && type != 41 && !(128...255).contains(type) }
}

package struct SRVTarget: Hashable, Sendable {
    package let host: String
    package let port: UInt16

    package init(host: String, port: UInt16) {
        self.host = host
        self.port = port
    }
}

package enum NameServiceAnswer: Hashable, Sendable {
    case address(IPAddress)
    case addresses([IPAddress])
    /// A chain of CNAME records, which ends with the canonical name, and that name's addresses.
    case aliased([String], [IPAddress])
    case pointer(String)
    /// The hosts and ports of a service.
    case services([SRVTarget])
    /// The name exists, but the answer has no address of the queried type: NOERROR without records.
    case noData
    case nameError
    case serverFailure
    /// Forward the query to the host's name servers, and relay their answer. Used for the external names that the workload's
    /// `egress` setting lists.
    case relay(String, type: UInt16)
    /// Have the host do the reverse lookup of an address outside the mesh, if the host's kernel classifies the address as being
    /// in one of `scopes`. Otherwise answer that the name doesn't exist, without asking any name server.
    case reverse(IPAddress, name: String, type: UInt16, scopes: Set<AddressScope>)
}
