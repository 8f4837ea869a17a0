// Relays the connections that a program makes to its own address. The relay is needed if the program listens only on 127.0.0.1,
// or if its listening port differs from the port that callers use.
//
// The kernel queues the SYN of such a connection, and the sidecar opens a temporary listener for it. That listener is closed once
// it has accepted all expected connections, because the program can't bind the port while the listener is open. The data never
// leaves the workload's network namespace.

import Glibc
import Identity
import NIOCore
import Primitives
import SystemIO
import Transport
import Workloads

final class SelfConnectionRelay {
    private final class Listener: SocketHandler {
        let socket: Int32
        /// The number of connections that this listener has yet to accept. The kernel held back the SYN of each of these
        /// connections, and has since let it through.
        var expected = 0
        var isForProgramOnly: Bool = false
        var timeout: Scheduled<Void>?
        var accept: () -> Void = {}

        init(_ socket: Int32) { self.socket = socket }
        func handleEvents(_ events: UInt32) { accept() }
    }

    private let sockets: NamespaceSocketThreads
    private let events: SocketEventDispatcher
    private var listeners: [Endpoint: Listener] = [:]

    /// How long to wait for an expected connection before assuming that it was abandoned.
    private static let timeout = TimeAmount.seconds(2)

    init(sockets: NamespaceSocketThreads, events: SocketEventDispatcher) {
        self.sockets = sockets
        self.events = events
    }

    func listens(at endpoint: Endpoint) -> Bool { listeners[endpoint] != nil }

    /// Opens a listener at `endpoint` for one more connection, which will be relayed to the program's `port`.
    func listenForOneConnection(at endpoint: Endpoint, relayingTo port: UInt16, isHTTP: Bool)
        throws(SystemError)
    {
        let listener: Listener
        if let open = listeners[endpoint] {
            listener = open
        } else {
            listener = try openListener(endpoint, port)
        }
        listener.expected += 1
        // If this listener relays to an HTTP port with a different number, accept only the program's own connections. Connections
        // from anyone else would bypass the inspection of HTTP requests.
        listener.isForProgramOnly = listener.isForProgramOnly || isHTTP && port != endpoint.port
        listener.timeout?.cancel()
        listener.timeout = events.eventLoop.assumeIsolated().scheduleTask(in: SelfConnectionRelay.timeout) {
            [unowned self] in
            listeners[endpoint]?.expected = 0
            accept(at: endpoint, port)
        }
    }

    private func openListener(_ endpoint: Endpoint, _ port: UInt16) throws(SystemError) -> Listener {
        let listener = Listener(try sockets.takePooledSocket(SocketKind(location: .workload, use: .marked)))
        guard Socket.bind(listener.socket, to: endpoint) == 0,
            Socket.listen(listener.socket, backlog: 1_024) == 0,
            events.watchLevelTriggered(SocketEventDispatcher.input, of: listener.socket, for: listener)
        else {
            let failure = SystemError("listen(\(endpoint))")
            events.removeHandler(listener.socket)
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
            Socket.setResetOnClose(connection)
            if source?.address == endpoint.address {
                listener.expected -= 1
            } else if listener.isForProgramOnly {
                close(connection)
                continue
            }
            relayToProgram(connection, from: source ?? endpoint, to: port, own: endpoint)
        }
        guard listener.expected <= 0 || errno != EAGAIN else { return }
        listeners[endpoint] = nil
        listener.timeout?.cancel()
        events.unwatch(listener.socket)
        close(listener.socket)
    }

    /// Relays an accepted connection, from a peer or from the program itself, to the program's `port`. A source address that is a
    /// virtual IP is translated as for any delivery to 127.0.0.1: into the local half of the virtual address range.
    private func relayToProgram(_ connection: Int32, from source: Endpoint, to port: UInt16, own: Endpoint) {
        var source = source
        if let number = source.address.v4,
            VirtualAddressRange(containing: own.address.v4 ?? 0).isDialableAddress(
                IPv4Address(number: number))
        {
            source.address = IPAddress(v4: VirtualAddressTable.sourceAddressForLoopbackDelivery(from: number))
        }
        let addresses = (port == own.port ? [] : [own.address]) + [IPAddress(v4: 0x7F00_0001)]
        let routes =
            addresses.map { WorkloadDialRoute.viaWorkloadNamespace(to: $0, from: source, port: port) }
            + [.viaWorkloadNamespace(to: .loopbackV6, from: Endpoint(.loopbackV6, 0), port: port)]
        WorkloadConnector(routes: WorkloadDialRoutes(routes), loop: events.eventLoop, sockets: sockets) {
            [events] outcome in
            guard case .connected(let server) = outcome else { return Socket.abort(connection) }
            SelfConnection(server: server, events: events).start(client: connection)
        }.start()
    }
}

/// A relayed connection from the program to itself. The object retains itself until both sockets are closed.
private final class SelfConnection: SocketRelayDelegate {
    private let relay: SocketRelay
    private var retained: SelfConnection?

    init(server: Int32, events: SocketEventDispatcher) {
        relay = SocketRelay(callee: server, events: events)
        relay.delegate = self
    }

    func start(client: Int32) {
        retained = self
        relay.startForwarding(callerSocket: client)
    }

    func relayShouldForward(byteCount count: Int, from side: SocketRelay.Side) -> Bool { true }

    func relayFinished() {
        relay.close(isReset: false)
        retained = nil
    }

    func relayFailed(at side: SocketRelay.Side, error: Int32) {
        relay.stopAndHandOffRemainingData(of: side, error: error, isReset: true)?.start()
        relay.close(isReset: true)
        retained = nil
    }
}
