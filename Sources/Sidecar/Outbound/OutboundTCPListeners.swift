// Listens on peers' virtual IPs for the workload's outgoing TCP connections.

import Glibc
import Identity
import NIOCore
import Primitives
import SystemIO
import Transport

/// The TCP listeners, one for each virtual IP and port. No wildcard is used, so the kernel itself refuses connections to other
/// ports, or first queues them for the sidecar.
final class OutboundTCPListeners {
    private let sockets: RetainedListenerSockets
    private let events: SocketEventDispatcher
    private let accepted: (Int32, _ local: Endpoint, _ remote: Endpoint) -> Void
    private var open: [Endpoint: OutboundTCPListener] = [:]

    /// Creates an empty set of listeners. `accepted` is called with each new non-blocking connection, and takes ownership of it.
    init(
        events: SocketEventDispatcher, sockets: RetainedListenerSockets,
        accepted: @escaping (Int32, _ local: Endpoint, _ remote: Endpoint) -> Void
    ) {
        self.events = events
        self.sockets = sockets
        self.accepted = accepted
    }

    /// Starts listening at `endpoint`. The kernel accepts connections as soon as this returns.
    func listen(_ endpoint: Endpoint) throws(SystemError) {
        guard open[endpoint] == nil else { return }
        let socket = try sockets.claimOrBindSocket(at: endpoint)
        let listener = OutboundTCPListener(socket, endpoint, events, accepted)
        guard events.watchLevelTriggered(SocketEventDispatcher.input, of: socket, for: listener) else {
            let failure = SystemError("epoll of \(endpoint)")
            closeListener(listener)
            throw failure
        }
        open[endpoint] = listener
    }

    /// Stops listening at `endpoint`. New connections are refused as soon as this returns; accepted ones stay open.
    func stopListening(_ endpoint: Endpoint) {
        if let listener = open.removeValue(forKey: endpoint) { closeListener(listener) }
    }

    /// Stops accepting on all listeners without closing them, so that new connections wait in the listen backlogs.
    func stopAccepting() { for listener in open.values { listener.removeFromEpoll() } }

    private func closeListener(_ listener: OutboundTCPListener) {
        listener.removeFromEpoll()
        sockets.closeTCPListener(at: listener.endpoint)
    }
}

private final class OutboundTCPListener: SocketHandler {
    private let socket: Int32
    let endpoint: Endpoint
    private let events: SocketEventDispatcher
    private let accepted: (Int32, _ local: Endpoint, _ remote: Endpoint) -> Void
    private var isOpen = true

    /// The maximum number of connections to accept per event, so that existing flows get a turn.
    private static let batch = 64
    /// How long to pause accepting when the process or the host has run out of descriptors.
    private static let pause = TimeAmount.milliseconds(10)

    init(
        _ socket: Int32, _ endpoint: Endpoint, _ events: SocketEventDispatcher,
        _ accepted: @escaping (Int32, _ local: Endpoint, _ remote: Endpoint) -> Void
    ) {
        self.socket = socket
        self.endpoint = endpoint
        self.events = events
        self.accepted = accepted
    }

    func handleEvents(_ events: UInt32) {
        for _ in 0..<OutboundTCPListener.batch {
            guard isOpen else { return }
            guard let (connection, source) = Socket.accept(from: socket) else {
                if errno != EAGAIN { pauseAccepting() }
                return
            }
            guard let source else {
                close(connection)
                continue
            }
            accepted(connection, endpoint, source)
        }
    }

    /// Briefly stops accepting. New connections wait in the listen backlog meanwhile.
    private func pauseAccepting() {
        events.unwatch(socket)
        events.schedule(OutboundTCPListener.pause) { [self] in
            if isOpen { _ = events.watchLevelTriggered(SocketEventDispatcher.input, of: socket, for: self) }
        }
    }

    /// Removes the socket from epoll. Closing the socket wouldn't do that, because the launcher also has it open.
    func removeFromEpoll() {
        isOpen = false
        events.unwatch(socket)
    }
}
