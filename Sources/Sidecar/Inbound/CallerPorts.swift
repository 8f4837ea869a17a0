// The ports of callers from which datagrams are being delivered.
//
// A caller may send from a port on which it listens, too, or from one port to several of the workload's. The workload has to
// see that very port each time. So sockets in M share it, and all but one are connected to a port of the workload: the
// kernel gives each its answers, and the remaining one everything else. On `slirp` this table does the same for frames.

import Identity
import Primitives

final class CallerPorts {
    private var bySource: [Endpoint: [InboundAssociation]] = [:]
    private let hasListener: (Endpoint) -> Bool

    /// - Parameter hasListener: whether a socket takes the workload's own calls to that endpoint.
    init(hasListener: @escaping (Endpoint) -> Bool) { self.hasListener = hasListener }

    func associations(from source: Endpoint) -> [InboundAssociation] { bySource[source] ?? [] }

    /// Whether another instance of the caller has the same two ends. Answers couldn't be told apart then.
    func isTaken(from source: Endpoint, to destination: Endpoint) -> Bool {
        associations(from: source).contains { $0.destination == destination }
    }

    /// - Returns: whether it shares the port.
    @discardableResult
    func add(_ association: InboundAssociation, from source: Endpoint) -> Bool {
        let isShared = bySource[source] != nil || hasListener(source)
        bySource[source, default: []].append(association)
        return isShared
    }

    func remove(_ association: InboundAssociation, from source: Endpoint) {
        let rest = associations(from: source).filter { $0 !== association }
        bySource[source] = rest.isEmpty ? nil : rest
    }

    /// The association that a frame of the workload answers.
    ///
    /// - Parameter orAnyPort: the answer may come from another port than was asked.
    func framed(from source: Endpoint, to destination: Endpoint, orAnyPort: Bool) -> InboundAssociation? {
        let all = associations(from: source)
        return all.first { $0.destination == destination } ?? (orAnyPort ? all.last : nil)
    }
}
