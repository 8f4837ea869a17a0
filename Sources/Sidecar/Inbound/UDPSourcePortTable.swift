// Tracks the inbound UDP associations by the peer's source address and port.
//
// A peer may send from a port on which it also listens, or from one port to several of the workload's ports. The workload must
// see the same source port each time. So the sockets that deliver the datagrams, in the mesh-side namespace, share that port. At
// most one of them isn't connected to a workload port. The kernel gives each connected socket its own replies, and the
// unconnected one everything else. With `slirp`, this table routes replies from the TAP device in the same way.

import Identity
import Primitives

final class UDPSourcePortTable {
    private var bySource: [Endpoint: [InboundUDPAssociation]] = [:]
    private let hasListener: (Endpoint) -> Bool

    /// Creates an empty table.
    ///
    /// - Parameter hasListener: returns whether a socket is already listening for datagrams that the workload sends to the given
    ///   endpoint.
    init(hasListener: @escaping (Endpoint) -> Bool) { self.hasListener = hasListener }

    func associations(from source: Endpoint) -> [InboundUDPAssociation] { bySource[source] ?? [] }

    /// Returns whether an association with the same endpoints exists, from another instance of the peer. Replies to two such
    /// associations would be indistinguishable.
    func hasAssociation(from source: Endpoint, to destination: Endpoint) -> Bool {
        associations(from: source).contains { $0.destination == destination }
    }

    /// Registers an association, and returns whether another socket already uses the same source port.
    @discardableResult
    func add(_ association: InboundUDPAssociation, from source: Endpoint) -> Bool {
        let isShared = bySource[source] != nil || hasListener(source)
        bySource[source, default: []].append(association)
        return isShared
    }

    func remove(_ association: InboundUDPAssociation, from source: Endpoint) {
        let rest = associations(from: source).filter { $0 !== association }
        bySource[source] = rest.isEmpty ? nil : rest
    }

    /// Returns the association to which a datagram from the workload's TAP device is a reply.
    ///
    /// - Parameter orAnyPort: whether to accept a reply from a different port than the one that was addressed.
    func associationForReply(from source: Endpoint, to destination: Endpoint, orAnyPort: Bool)
        -> InboundUDPAssociation?
    {
        let all = associations(from: source)
        return all.first { $0.destination == destination } ?? (orAnyPort ? all.last : nil)
    }
}
