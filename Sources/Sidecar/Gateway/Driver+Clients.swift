// Clients from outside at ports that lead to callees. Each is a flow like one of the own program: on the callee's host its
// connection is lent, and to other hosts its bytes go by the session.

import Glibc
import Identity
import SidecarLogic
import SidecarProtocol
import SystemIO
import Transport
import Workloads

/// The state of an outside client's flow, apart from its socket.
struct OutsideClient {
    let line: Publication
    /// Called once, when the flow is over.
    let release: () -> Void
}

extension Driver {
    func arrived(_ arrival: PortProxyArrival) {
        guard stage != .stopping, flows.count < flowsMaximum else {
            counters.refusedConnections += 1
            arrival.load.add(-1)
            return Socket.abort(arrival.socket)
        }
        let flow = FlowSocket(arrival.socket, handle: nextFlow(), owner: self, events: socketEvents)
        flow.preface = arrival.header
        flow.isLendable = arrival.client.port != 0
        flows[flow.handle] = flow
        clients[flow.handle] = OutsideClient(line: arrival.line) { [load = arrival.load] in load.add(-1) }
        feed(.clientCame(flow.handle, arrival.client, by: arrival.line))
        flow.begin()
    }

    func clientLeft(_ id: FlowHandle, _ reason: CloseReason) {
        guard !clients.isEmpty, let client = clients.removeValue(forKey: id) else { return }
        client.release()
        if client.line.isForwarded, reason != .finished, reason != .workloadReset {
            tellLauncher(.clientRefused)
        }
    }

    /// The event loop reads the UDP sockets that lead to callees.
    ///
    /// - Parameter sockets: one for each line; -1 where it isn't open.
    /// - Returns: the same with -1 for those that were taken.
    func takeDatagramSockets(_ lines: [Publication], _ sockets: [Int32]) -> [Int32] {
        var former = publishedDatagrams
        publishedDatagrams = [:]
        defer { for socket in former.keys { socketEvents.unwatch(socket) } }
        return zip(lines, sockets).map { line, socket in
            guard socket >= 0, line.callee != nil, line.port.protocol == .udp else { return socket }
            let port = former.removeValue(forKey: socket) ?? PublishedDatagrams(socket, line, self)
            port.adopt(line)
            publishedDatagrams[socket] = port
            return -1
        }
    }
}
