// The program's connections to its own address, where it listens on 127.0.0.1 alone, or on another port than it serves.
//
// The kernel holds the first segment of such a connection. A listener is opened for it, and closed once it has accepted all that
// were let go: while it is open the program couldn't take the port for itself. The bytes never leave the workload's network.

import Glibc
import Identity
import NIOCore
import Primitives
import SystemIO
import Transport
import Workloads

final class OwnPorts {
    private final class Listener: SocketHandler {
        let socket: Int32
        /// Connections that were let go, and haven't been accepted.
        var expected = 0
        var isForProgramOnly: Bool = false
        var timeout: Scheduled<Void>?
        var accept: () -> Void = {}

        init(_ socket: Int32) { self.socket = socket }
        func ready(_ events: UInt32) { accept() }
    }

    private let sockets: NamespaceThread
    private let events: SocketEvents
    private var listeners: [Endpoint: Listener] = [:]

    /// A connection that hasn't come by then has been given up.
    private static let timeout = TimeAmount.seconds(2)

    init(sockets: NamespaceThread, events: SocketEvents) {
        self.sockets = sockets
        self.events = events
    }

    func listens(at endpoint: Endpoint) -> Bool { listeners[endpoint] != nil }

    /// The kernel accepts one more connection to `endpoint` when this returns.
    func expect(at endpoint: Endpoint, leadingTo port: UInt16, isHTTP: Bool) throws(SystemError) {
        let listener: Listener
        if let open = listeners[endpoint] { listener = open } else { listener = try open(endpoint, port) }
        listener.expected += 1
        // Other connections were inspected only if they are for the HTTP port itself, so this listener must not redirect them there.
        listener.isForProgramOnly = listener.isForProgramOnly || isHTTP && port != endpoint.port
        listener.timeout?.cancel()
        listener.timeout = events.eventLoop.assumeIsolated().scheduleTask(in: OwnPorts.timeout) {
            [unowned self] in
            listeners[endpoint]?.expected = 0
            accept(at: endpoint, port)
        }
    }

    private func open(_ endpoint: Endpoint, _ port: UInt16) throws(SystemError) -> Listener {
        let listener = Listener(try sockets.take(SocketKind(location: .workload, use: .marked)))
        guard Socket.bind(listener.socket, to: endpoint) == 0,
            Socket.listen(listener.socket, backlog: 1_024) == 0,
            events.watchAll(SocketEvents.input, of: listener.socket, for: listener)
        else {
            let failure = SystemError("listen(\(endpoint))")
            events.forget(listener.socket)
            close(listener.socket)
            throw failure
        }
        listener.accept = { [unowned self] in accept(at: endpoint, port) }
        listeners[endpoint] = listener
        return listener
    }

    private func accept(at endpoint: Endpoint, _ port: UInt16) {
        guard let listener = listeners[endpoint] else { return }
        while let (connection, source) = Socket.accept(from: listener.socket) {
            Socket.resetOnClose(connection)
            if source?.address == endpoint.address {
                listener.expected -= 1
            } else if listener.isForProgramOnly {
                close(connection)
                continue
            }
            lead(connection, from: source ?? endpoint, to: port, own: endpoint)
        }
        guard listener.expected <= 0 || errno != EAGAIN else { return }
        listeners[endpoint] = nil
        listener.timeout?.cancel()
        events.unwatch(listener.socket)
        close(listener.socket)
    }

    /// A peer's delivery may come by the listener, too. Each is seen as callers of 127.0.0.1 are: at its local half.
    private func lead(_ connection: Int32, from source: Endpoint, to port: UInt16, own: Endpoint) {
        var source = source
        if let number = source.address.v4,
            MeshRange(containing: own.address.v4 ?? 0).isDialled(IPv4Address(number: number))
        {
            source.address = IPAddress(v4: VirtualAddresses.localHalf(of: number))
        }
        let addresses = (port == own.port ? [] : [own.address]) + [IPAddress(v4: 0x7F00_0001)]
        let routes =
            addresses.map { WorkloadRoute.local($0, from: source, to: port) }
            + [.local(.loopbackV6, from: Endpoint(.loopbackV6, 0), to: port)]
        WorkloadConnector(routes: WorkloadRoutes(routes), loop: events.eventLoop, sockets: sockets) {
            [events] outcome in
            guard case .connected(let server) = outcome else { return Socket.abort(connection) }
            OwnConnection(server: server, events: events).start(client: connection)
        }.start()
    }
}

/// A connection of the program to itself, which keeps itself alive until both sockets are closed.
private final class OwnConnection: SocketRelayDelegate {
    private let relay: SocketRelay
    private var retained: OwnConnection?

    init(server: Int32, events: SocketEvents) {
        relay = SocketRelay(callee: server, events: events)
        relay.delegate = self
    }

    func start(client: Int32) {
        retained = self
        relay.start(caller: client)
    }

    func relay(admits count: Int, from side: SocketRelay.Side) -> Bool { true }

    func relayFinished() {
        relay.close(isReset: false)
        retained = nil
    }

    func relayFailed(at side: SocketRelay.Side, error: Int32) {
        relay.takeRemainder(of: side, error: error, isReset: true)?.start()
        relay.close(isReset: true)
        retained = nil
    }
}
