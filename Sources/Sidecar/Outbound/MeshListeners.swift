// Sockets of M that wait for the workload's calls, and outlive this process: the launcher keeps each, so that what comes
// while there is no sidecar waits for the next one in place of being refused.

import Glibc
import Identity
import NIOCore
import Primitives
import SystemIO
import Transport
import Workloads

final class MeshListeners {
    private let sockets: NamespaceThread
    private let loop: any EventLoop
    private let tell: (SidecarMessage, [Int32]) -> Void
    private var isKeeping = false
    private var isLeftOpen = false
    private var open: [String: Int32] = [:]
    /// Sockets of an earlier sidecar that haven't been asked for.
    private var left: [String: Int32] = [:]

    private static let backlog: Int32 = 4096
    /// The time within which callees usually report where they listen.
    private static let timeout = TimeAmount.seconds(5)

    /// - Parameter tell: says something to the launcher.
    init(sockets: NamespaceThread, loop: any EventLoop, tell: @escaping (SidecarMessage, [Int32]) -> Void) {
        self.sockets = sockets
        self.loop = loop
        self.tell = tell
    }

    /// Bound to `endpoint`, and listening where it is for connections. The caller closes it by `close`.
    func open(_ endpoint: Endpoint, _ use: SocketKind.Use = .streams) throws(SystemError) -> Int32 {
        let name = MeshListeners.name(endpoint, use)
        let socket: Int32
        if let known = left.removeValue(forKey: name) {
            socket = known
        } else {
            socket = try sockets.take(SocketKind(location: .mesh, use: use, isIPv6: endpoint.address.isV6))
            var code = Socket.bind(socket, to: endpoint)
            if code == 0, use == .streams { code = Socket.listen(socket, backlog: MeshListeners.backlog) }
            guard code == 0 else {
                Glibc.close(socket)
                throw SystemError("listen(\(endpoint))", code: code)
            }
            if isKeeping { tell(.keep(name), [socket]) }
        }
        open[name] = socket
        return socket
    }

    /// Connections are refused when this returns, whoever else has the socket.
    func close(_ endpoint: Endpoint) {
        let name = MeshListeners.name(endpoint, .streams)
        if let socket = open.removeValue(forKey: name) { end(name, socket) }
    }

    private func end(_ name: String, _ socket: Int32) {
        guard !isLeftOpen else { return }
        shutdown(socket, Int32(SHUT_RDWR))
        Glibc.close(socket)
        if isKeeping { tell(.release(name), []) }
    }

    // MARK: The launcher

    /// The launcher has said that it keeps sockets.
    func beginKeeping() {
        guard !isKeeping else { return }
        isKeeping = true
        for (name, socket) in open { tell(.keep(name), [socket]) }
    }

    /// From now on no socket is closed: the next sidecar gets them, with the connections that wait there.
    func leaveOpen() { isLeftOpen = true }

    /// Takes the socket that the previous sidecar had under this name.
    func take(_ name: String, _ socket: Int32?) {
        guard let socket else { return }
        if left.isEmpty {
            let bound = NIOLoopBound(self, eventLoop: loop)
            loop.scheduleTask(in: MeshListeners.timeout) { bound.value.endLeft() }
        }
        left[name] = socket
    }

    private func endLeft() {
        for (name, socket) in left { end(name, socket) }
        left = [:]
    }

    private static func name(_ endpoint: Endpoint, _ use: SocketKind.Use) -> String {
        (use == .streams ? "tcp " : "udp ") + endpoint.description
    }
}
