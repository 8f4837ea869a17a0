// The sockets that listen for the workload's outgoing connections, in mesh's own network namespace. The launcher holds a copy of
// each socket, if its release supports that. So a connection that is made while no sidecar is running waits for the next sidecar,
// instead of being refused.

import Glibc
import Identity
import NIOCore
import Primitives
import SystemIO
import Transport
import Workloads

final class RetainedListenerSockets {
    private let sockets: NamespaceSocketThreads
    private let loop: any EventLoop
    private let tell: (SidecarMessage, [Int32]) -> Void
    private var isKeeping = false
    private var isLeftOpen = false
    private var open: [String: Int32] = [:]
    /// The sockets inherited from the previous sidecar that haven't been claimed by `claimOrBindSocket` yet.
    private var left: [String: Int32] = [:]

    private static let backlog: Int32 = 4096
    /// How long a socket inherited from the previous sidecar stays open if this sidecar doesn't reuse it. The called workloads
    /// usually report their ports within this time.
    private static let timeout = TimeAmount.seconds(5)

    /// Creates an empty set of listeners. `tell` sends a message with descriptors to the launcher.
    init(
        sockets: NamespaceSocketThreads, loop: any EventLoop,
        tell: @escaping (SidecarMessage, [Int32]) -> Void
    ) {
        self.sockets = sockets
        self.loop = loop
        self.tell = tell
    }

    /// Returns a socket bound to `endpoint`, which is listening if it is a TCP socket. Release a TCP socket with `closeTCPListener`.
    func claimOrBindSocket(at endpoint: Endpoint, purpose use: SocketKind.SocketPurpose = .streams)
        throws(SystemError) -> Int32
    {
        let name = RetainedListenerSockets.socketName(for: endpoint, purpose: use)
        let socket: Int32
        if let known = left.removeValue(forKey: name) {
            socket = known
        } else {
            socket = try sockets.takePooledSocket(
                SocketKind(location: .mesh, use: use, isIPv6: endpoint.address.isV6))
            // Allow port reuse, because an inbound connection from this peer may have the same port as its source.
            if use == .streams { Socket.set(.reusePort, on: socket) }
            var code = Socket.bind(socket, to: endpoint)
            if code == 0, use == .streams {
                code = Socket.listen(socket, backlog: RetainedListenerSockets.backlog)
            }
            guard code == 0 else {
                Glibc.close(socket)
                throw SystemError("listen(\(endpoint))", code: code)
            }
            if isKeeping { tell(.keep(name), [socket]) }
        }
        open[name] = socket
        return socket
    }

    /// Shuts down the listener at `endpoint`, so that connections are refused immediately even if another process holds the
    /// socket. After `leaveOpenForNextSidecar`, the socket stays open instead.
    func closeTCPListener(at endpoint: Endpoint) {
        let name = RetainedListenerSockets.socketName(for: endpoint, purpose: .streams)
        if let socket = open.removeValue(forKey: name) { closeSocket(name, socket) }
    }

    private func closeSocket(_ name: String, _ socket: Int32) {
        guard !isLeftOpen else { return }
        shutdown(socket, Int32(SHUT_RDWR))
        Glibc.close(socket)
        if isKeeping { tell(.release(name), []) }
    }

    // MARK: Retaining sockets in the launcher

    /// Sends the launcher all current and future sockets. Call this once the launcher has reported that it can retain them.
    func startSharingSocketsWithLauncher() {
        guard !isKeeping else { return }
        isKeeping = true
        for (name, socket) in open { tell(.keep(name), [socket]) }
    }

    /// Leaves all sockets open from now on, so that the next sidecar inherits them along with their pending connections.
    func leaveOpenForNextSidecar() { isLeftOpen = true }

    /// Stores a socket that the previous sidecar had registered under `name`.
    func adoptInheritedSocket(_ name: String, _ socket: Int32?) {
        guard let socket else { return }
        if left.isEmpty {
            let bound = NIOLoopBound(self, eventLoop: loop)
            loop.scheduleTask(in: RetainedListenerSockets.timeout) { bound.value.closeUnclaimed() }
        }
        left[name] = socket
    }

    private func closeUnclaimed() {
        for (name, socket) in left { closeSocket(name, socket) }
        left = [:]
    }

    private static func socketName(for endpoint: Endpoint, purpose use: SocketKind.SocketPurpose) -> String {
        (use == .streams ? "tcp " : "udp ") + endpoint.description
    }
}
