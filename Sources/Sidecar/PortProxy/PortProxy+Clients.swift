// Accepts outside clients, and connects them to the workload.

import CLinuxShims
import Glibc
import Identity
import Primitives
import SidecarProtocol
import SystemIO
import Transport
import Workloads

extension PortProxy {
    // MARK: New clients

    func acceptClients(onListenerAt index: Int) {
        for _ in 0..<64 {
            guard hasRoom(onListenerAt: index) else { return pauseAccepting(onListenerAt: index) }
            guard let (socket, peer) = Socket.accept(from: listeners[index].descriptor) else {
                if errno == EMFILE || errno == ENFILE || errno == ENOBUFS || errno == ENOMEM {
                    usleep(10_000)
                }
                return
            }
            Socket.setResetOnClose(socket)
            guard let entry = listeners[index].entry, Int(socket) < descriptorsMaximum else {
                Socket.abort(socket)
                continue
            }
            // A client of a unix socket has no address.
            let source = peer ?? Endpoint(IPAddress(v4: 0x7F00_0001), 0)
            let expectsHeader = rules.entries[entry].publication.expectsHeader
            let connection = allocateConnection(
                listenerIndex: index, clientSocket: socket, source: source,
                stage: expectsHeader ? .awaitingHeader : .connecting)
            registerConnection(connection, forSocket: socket)
            if expectsHeader {
                awaitingHeader.append((connection, connection.pointee.number))
                _ = mesh_epoll_want(epoll, socket, PortProxy.both, 0)
            } else {
                authorizeAndForward(connection)
            }
        }
    }

    private func hasRoom(onListenerAt index: Int) -> Bool {
        let all = listeners.compactMap { $0.isOpen && $0.isStream ? $0.load.count : nil }
        return PortConnectionQuota(maximum: connectionsMaximum).canAcceptClient(
            portClientCount: listeners[index].load.count, clientCountsPerPort: all)
    }

    /// Pauses accepting on a full listener. New clients wait in the listen backlog until some connections have closed.
    private func pauseAccepting(onListenerAt index: Int) {
        listeners[index].isFull = true
        _ = mesh_epoll_want(epoll, listeners[index].descriptor, 0, 1)
        let now = MonotonicTime.current()
        guard now >= nextFullWarning, let entry = listeners[index].entry else { return }
        nextFullWarning = now + .seconds(10)
        log(
            "\(listeners[index].load.count) outside clients are connected to port "
                + "\(rules.entries[entry].publication.port); new clients wait until others disconnect")
    }

    func resumeAccepting() {
        for index in listeners.indices where listeners[index].isFull && hasRoom(onListenerAt: index) {
            listeners[index].isFull = false
            _ = mesh_epoll_want(epoll, listeners[index].descriptor, UInt32(MESH_READY_IN), 0)
        }
    }

    func allocateConnection(
        listenerIndex listener: Int, clientSocket socket: Int32, source: Endpoint,
        stage: PortProxyConnection.Stage
    ) -> UnsafeMutablePointer<PortProxyConnection> {
        let connection = spare.popLast() ?? .allocate(capacity: 1)
        lastNumber += 1
        listeners[listener].load.adjustCount(by: 1)
        connection.initialize(
            to: PortProxyConnection(
                number: lastNumber, listener: listener, client: socket, source: source, stage: stage,
                since: MonotonicTime.current()))
        connection.pointee.route =
            clientSources.canPreserveSourceAddress(of: source)
            ? listeners[listener].route : listeners[listener].standInRoute
        return connection
    }

    func registerConnection(_ connection: UnsafeMutablePointer<PortProxyConnection>, forSocket socket: Int32)
    {
        byDescriptor[Int(socket)] = connection
        highestDescriptor = max(highestDescriptor, Int(socket))
    }

    func authorizeAndForward(_ connection: UnsafeMutablePointer<PortProxyConnection>) {
        connection.pointee.stage = .connecting
        let decision = accessDecision(for: connection)
        guard decision.isAllowed else {
            if refused.count < 1_024, refused.insert(connection.pointee.source.address).inserted {
                queueReport(.refused(decision.reason), connection, rule: decision.rule)
            }
            return closeWithoutReport(connection, isReset: true)
        }
        guard let line = publishedPortEntry(of: connection), line.callee != nil else {
            return connectToWorkload(connection)
        }
        passToEventLoop(connection, publication: line)
    }

    /// Hands a client's connection to the sidecar's event loop. Used when the published port forwards to another workload: the
    /// event loop then connects the client to that workload.
    private func passToEventLoop(
        _ connection: UnsafeMutablePointer<PortProxyConnection>, publication line: PortPublication
    ) {
        let socket = connection.pointee.client
        if line.expectsHeader { _ = mesh_epoll_want(epoll, socket, 0, 1) }
        arrivals.append(
            CrossWorkloadClientConnection(
                socket: socket, client: connection.pointee.source, line: line,
                header: proxyProtocolHeaderToSend(for: connection),
                load: listeners[connection.pointee.listener].load
            ))
        byDescriptor[Int(socket)] = nil
        connection.pointee.number = 0
        spare.append(connection)
    }

    /// Returns the PROXY protocol header that identifies the client to the program, or an empty array if none is configured.
    private func proxyProtocolHeaderToSend(for connection: UnsafeMutablePointer<PortProxyConnection>)
        -> [UInt8]
    {
        guard let kind = publishedPortEntry(of: connection)?.header, kind != .none else { return [] }
        let server = Socket.localEndpoint(of: connection.pointee.client) ?? connection.pointee.source
        return ProxyProtocol.encodeHeader(kind, from: connection.pointee.source, to: server)
    }

    /// Reads the PROXY protocol header of a client that is itself a proxy.
    func receiveProxyProtocolHeader(_ connection: UnsafeMutablePointer<PortProxyConnection>) {
        let count = recv(
            connection.pointee.client, scratch.baseAddress!, ProxyProtocol.headerBytesMaximum, Int32(MSG_PEEK)
        )
        if count < 0, errno == EAGAIN { return }
        switch count > 0 ? ProxyProtocol.parseHeader(Array(scratch[..<count])) : .none {
        case .incomplete: return
        case .header(let header):
            _ = recv(connection.pointee.client, scratch.baseAddress!, header.byteCount, 0)
            if let client = header.client { connection.pointee.source = client }
            authorizeAndForward(connection)
        case .none:
            queueReport(
                .refused(.protocolError), connection,
                rule: "accept-proxy: it began without the PROXY protocol")
            closeWithoutReport(connection, isReset: true)
        }
    }

    // MARK: Connecting to the workload

    func connectToWorkload(_ connection: UnsafeMutablePointer<PortProxyConnection>) {
        var route: PortProxyAddressingMode? = connection.pointee.route
        while let next = route {
            connection.pointee.route = next
            switch connect(connection, by: next) {
            case 0, EISCONN: return handleConnected(connection)
            case EINPROGRESS, EALREADY:
                _ = mesh_epoll_want(epoll, connection.pointee.workload, PortProxy.both, 0)
                return
            default: route = next.next
            }
        }
        handleConnectionRefusedByProgram(connection)
    }

    /// Starts connecting to the workload over `route`, and returns 0 or an errno. The socket is stored for 0, EISCONN,
    /// EINPROGRESS and EALREADY.
    func connect(_ connection: UnsafeMutablePointer<PortProxyConnection>, by route: PortProxyAddressingMode)
        -> Int32
    {
        guard
            let way = clientSources.deliveryRoute(
                for: connection.pointee.source, via: route, toPort: targetPort(of: connection)),
            let socket = try? sockets.takePooledSocket(way.kind)
        else { return EHOSTUNREACH }
        guard Int(socket) < descriptorsMaximum else {
            close(socket)
            return EMFILE
        }
        var code: Int32 = way.connect(socket, from: way.source)
        if code == EADDRINUSE { code = way.connect(socket, from: Endpoint(way.source.address, 0)) }
        guard code == 0 || code == EISCONN || code == EINPROGRESS || code == EALREADY else {
            close(socket)
            return code
        }
        connection.pointee.workload = socket
        registerConnection(connection, forSocket: socket)
        return code
    }

    func publishedPortEntry(of connection: UnsafeMutablePointer<PortProxyConnection>) -> PortPublication? {
        listeners[connection.pointee.listener].entry.map { rules.entries[$0].publication }
    }

    func targetPort(of connection: UnsafeMutablePointer<PortProxyConnection>) -> UInt16 {
        publishedPortEntry(of: connection)?.target ?? 0
    }

    var clientSources: OutsideClientRouteBuilder {
        OutsideClientRouteBuilder(
            isVeth: isVeth, own: rules.own, ownV6: rules.ownV6, substitutes: substitutes)
    }

    func handleConnectionRefusedByProgram(_ connection: UnsafeMutablePointer<PortProxyConnection>) {
        let index = connection.pointee.listener
        if !listeners[index].hasBeenReached, MonotonicTime.current() < timeout {
            connection.pointee.route = .client
            return waiting.append((connection, connection.pointee.number))
        }
        listeners[index].route = .client
        listeners[index].standInRoute = .standIn
        queueReport(
            .refused(.workloadRefused), connection,
            rule: "nothing listens at \(targetPort(of: connection))/tcp")
        closeWithoutReport(connection, isReset: true)
    }

    func handleConnected(_ connection: UnsafeMutablePointer<PortProxyConnection>) {
        let index = connection.pointee.listener
        listeners[index].hasBeenReached = true
        if clientSources.canPreserveSourceAddress(of: connection.pointee.source) {
            listeners[index].route = connection.pointee.route
        } else {
            listeners[index].standInRoute = connection.pointee.route
        }
        guard interceptHTTP(connection) else {
            queueReport(.refused(.limit), connection, rule: "too many HTTP connections")
            return closeWithoutReport(connection, isReset: true)
        }
        connection.pointee.stage = .open
        proxyProtocolHeaderToSend(for: connection).withUnsafeBytes {
            connection.pointee.toWorkload.append($0)
        }
        queueReport(.opened, connection)
        guard connection.pointee.toWorkload.send(to: connection.pointee.workload) else {
            _ = handleReset(connection, isClient: false, error: errno)
            return
        }
        // Registering a socket with epoll triggers an event for input that is already waiting. A client that sent a PROXY header
        // was registered earlier and gets no such event, so read its waiting input here.
        _ = mesh_epoll_want(epoll, connection.pointee.workload, PortProxy.both, 0)
        if mesh_epoll_want(epoll, connection.pointee.client, PortProxy.both, 0) != 0 {
            _ = forwardInput(connection, isFromClient: true, readsUntilEmpty: true)
        }
    }
}
