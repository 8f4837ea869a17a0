// The workload's way out: listeners on its peers' virtual addresses.

import Glibc
import Identity
import NIOCore
import Primitives
import SystemIO
import Transport

/// The TCP listeners, one for each virtual address and port, never a wildcard: a port without one is the
/// kernel's own "connection refused".
final class Listeners {
    private let sockets: MeshListeners
    private let events: SocketEvents
    private let accepted: (Int32, _ local: Endpoint, _ remote: Endpoint) -> Void
    private var open: [Endpoint: Listener] = [:]

    /// - Parameter accepted: takes a connection over, non-blocking.
    init(
        events: SocketEvents, sockets: MeshListeners,
        accepted: @escaping (Int32, _ local: Endpoint, _ remote: Endpoint) -> Void
    ) {
        self.events = events
        self.sockets = sockets
        self.accepted = accepted
    }

    /// The kernel accepts connections for `endpoint` when this returns.
    func listen(_ endpoint: Endpoint) throws(SystemError) {
        guard open[endpoint] == nil else { return }
        let socket = try sockets.open(endpoint)
        let listener = Listener(socket, endpoint, events, accepted)
        guard events.watchAll(SocketEvents.input, of: socket, for: listener) else {
            let failure = SystemError("epoll of \(endpoint)")
            end(listener)
            throw failure
        }
        open[endpoint] = listener
    }

    /// New connections are refused when this returns; those accepted stay.
    func unlisten(_ endpoint: Endpoint) {
        if let listener = open.removeValue(forKey: endpoint) { end(listener) }
    }

    /// New connections wait in the kernel's queues.
    func stopAccepting() { for listener in open.values { listener.end() } }

    private func end(_ listener: Listener) {
        listener.end()
        sockets.close(listener.endpoint)
    }
}

private final class Listener: SocketHandler {
    private let socket: Int32
    let endpoint: Endpoint
    private let events: SocketEvents
    private let accepted: (Int32, _ local: Endpoint, _ remote: Endpoint) -> Void
    private var isOpen = true

    /// Flows that go on have their turn after so many new ones.
    private static let batch = 64
    /// While the process, or the host, has no descriptor left.
    private static let pause = TimeAmount.milliseconds(10)

    init(
        _ socket: Int32, _ endpoint: Endpoint, _ events: SocketEvents,
        _ accepted: @escaping (Int32, _ local: Endpoint, _ remote: Endpoint) -> Void
    ) {
        self.socket = socket
        self.endpoint = endpoint
        self.events = events
        self.accepted = accepted
    }

    func ready(_ events: UInt32) {
        for _ in 0..<Listener.batch {
            guard isOpen else { return }
            guard let (connection, source) = Socket.accept(from: socket) else {
                if errno != EAGAIN { rest() }
                return
            }
            guard let source else {
                close(connection)
                continue
            }
            accepted(connection, endpoint, source)
        }
    }

    /// The connections stay in the kernel's queue.
    private func rest() {
        events.unwatch(socket)
        events.later(Listener.pause) { [self] in
            if isOpen { _ = events.watchAll(SocketEvents.input, of: socket, for: self) }
        }
    }

    /// The socket must be unwatched explicitly, since the launcher has it open, too.
    func end() {
        isOpen = false
        events.unwatch(socket)
    }
}
