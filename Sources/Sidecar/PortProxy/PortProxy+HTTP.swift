// The port proxy's interface to the HTTP process. Outside clients of an HTTP port pass through that process, as peers do.

import CLinuxShims
import Identity
import Primitives
import SidecarProtocol
import SystemIO
import Workloads

struct PortProxyHTTPInterface: Sendable {
    enum Event: Sendable {
        /// A client has connected to an HTTP port. `socket` is the end of a loopback pair that carries the client's bytes, and
        /// `program` is the connection to the program. The receiver takes ownership of both.
        case connected(UInt64, client: Endpoint, target: UInt16, socket: Int32, program: Int32)
        case cut(UInt64)
    }

    /// The program's HTTP ports.
    let targets: Set<UInt16>
    let pairs: LoopbackSocketPairFactory?
    let report: @Sendable (Event) -> Void
}

extension PortProxy {
    /// If the connection leads to an HTTP port, redirects it through the HTTP process. Returns false if the client must be refused.
    func interceptHTTP(_ connection: UnsafeMutablePointer<PortProxyConnection>) -> Bool {
        guard let http else { return true }
        // Get the port from the socket, because a reload may have changed the `publish` entry since connecting.
        guard
            let target = Socket.peerEndpoint(of: connection.pointee.workload)?.port
                ?? publishedPortEntry(of: connection)?.target
        else { return false }
        guard http.targets.contains(target) else { return true }
        guard let pair = http.pairs?.makeSocketPair() else { return false }
        guard Int(pair.caller) < descriptorsMaximum else {
            [pair.caller, pair.inspected].forEach(Socket.abort)
            return false
        }
        let program: Int32 = connection.pointee.workload
        _ = mesh_epoll_want(epoll, program, 0, 1)
        byDescriptor[Int(program)] = nil
        connection.pointee.workload = pair.caller
        registerConnection(connection, forSocket: pair.caller)
        http.report(
            .connected(
                connection.pointee.number, client: connection.pointee.source, target: target,
                socket: pair.inspected, program: program))
        return true
    }

    /// Resets a client whose request is no longer authorized. Called on the event loop.
    func revokeConnection(number: UInt64) { post { [self] in revoked.insert(number) } }

    func resetRevokedConnections() {
        forEachClientConnection {
            if revoked.contains($0.pointee.number) { reportAndClose($0, .policy, isReset: true) }
        }
        revoked = []
    }
}
