// Flows of the workload, in both directions, and what becomes of them.

import CLinuxShims
import Glibc
import Identity
import Logging
import NIOCore
import Primitives
import SidecarLogic
import SidecarProtocol
import SystemIO
import Transport
import Workloads

/// An inbound flow on its way to the workload.
struct Delivery {
    var connector: WorkloadConnector
    var link: LinkID
    var stream: StreamID
    var permit: FlowPermit
    /// The caller's sidecar lends its connection instead of forwarding the bytes.
    var lendsSocket: Bool
}

extension Driver: FlowOwner {
    // MARK: Outbound

    /// The workload has connected to a peer's address, by a socket that is ours from now on.
    func dialled(_ socket: Int32, local: Endpoint, remote: Endpoint, stack: StackConnection? = nil) {
        if stack == nil { Socket.resetOnClose(socket) }
        guard stage != .stopping, flows.count + closingCount < flowsMaximum else {
            counters.refusedConnections += 1
            stack?.reset()
            close(socket)
            return
        }
        let flow = FlowSocket(socket, handle: nextFlow(), owner: self, events: socketEvents)
        flow.stack = stack
        if let stack { stackFlows[stack.id] = flow }
        flows[flow.handle] = flow
        feed(.workloadDialled(flow.handle, source: remote, destination: local, .tcp))
        flow.begin()
    }

    /// Each flow has a descriptor; sockets in stock, links and files need some too.
    var flowsMaximum: Int {
        min(Limits.flowsMaximum, max(64, counters.descriptorsMaximum - 256))
    }

    func openStream(_ id: FlowHandle, _ linkID: LinkID, _ open: FlowOpen, _ permit: FlowPermit) {
        if open.port.areChannels { return channels.open(id, on: linkID, open, permit) }
        guard let flow = flows[id] else { return }
        var open = open
        open.lendsSocket = mayLend(flow, over: links[linkID])
        guard let link = links[linkID], let stream = link.openStream(open, permit: permit, end: flow) else {
            let reason = links[linkID] == nil ? CloseReason.sessionLost : .limit
            cut(id, reason)
            return feed(.flowEnded(id, reason))
        }
        feed(.streamOpened(id, stream))
        join(flow, link, stream, permit, lendsSocket: open.lendsSocket)
    }

    /// A callee's sidecar on this host, of the same user, can have the workload's connection itself.
    func mayLend(_ flow: any WorkloadFlow, over link: PeerLink?) -> Bool {
        link?.lendsSockets == true && (flow as? FlowSocket)?.isUntouched == true
    }

    func join(
        _ flow: any WorkloadFlow, _ link: PeerLink, _ stream: StreamID, _ permit: FlowPermit,
        lendsSocket: Bool
    ) {
        guard lendsSocket, let own = flow as? FlowSocket else { return flow.join(link, stream) }
        let lent = LentFlow(own.release(), handle: flow.handle, owner: self)
        flows[flow.handle] = lent
        permit.meter = lent
        lent.join(link, stream)
        link.hand(stream, to: lent)
        link.lend(lent.socket, on: stream)
    }

    // MARK: Inbound

    func deliver(_ id: FlowHandle, to port: ServicePort, by routes: WorkloadRoutes, _ permit: FlowPermit) {
        guard let opening, opening.flow == id, !opening.lendsSocket || hasRoomToBorrow else {
            return feed(.deliveryFailed(id, .limit))
        }
        if port.areChannels { return channels.hear(id, on: opening.link, opening.stream, permit) }
        if port.protocol == .udp {
            return deliverDatagrams(id, opening.link, opening.stream, routes, permit)
        }
        let connector = WorkloadConnector(
            routes: routes, loop: loop, sockets: sockets,
            retryDeadline: portsSeenUp.contains(port) ? .now() : startTimeout
        ) { [unowned self] outcome in
            switch outcome {
            case .connected(let socket):
                portsSeenUp.insert(port)
                adopt(socket, id)
            case .failed(let reason):
                deliveries[id] = nil
                feed(.deliveryFailed(id, reason))
            }
        }
        deliveries[id] = Delivery(
            connector: connector, link: opening.link, stream: opening.stream, permit: permit,
            lendsSocket: opening.lendsSocket)
        connector.start()
    }

    /// A borrowed flow needs two descriptors here, and running out of them would end its whole session.
    private var hasRoomToBorrow: Bool { flows.count + borrowedCount < counters.descriptorsMaximum - 256 }

    /// The last quarter of the descriptors is for flows that need only one.
    private func tellWhetherBorrowing() {
        let share = (flows.count + borrowedCount) * 4 / max(1, counters.descriptorsMaximum - 256)
        guard isBorrowing ? share >= 3 : share < 2 else { return }
        isBorrowing.toggle()
        for link in links.values { link.send(.borrows(isBorrowing)) }
    }

    func routes(
        to port: ServicePort, from source: Endpoint, or localSource: Endpoint
    ) -> WorkloadRoutes {
        let place = core.place(of: port)
        return WorkloadRoutes(
            to: place.port, own: place.address, from: source, or: localSource,
            isVeth: network?.datapath == .veth
        ) { [unowned self] in core.ipv6Twin(of: $0) }
    }

    /// For a client that came by a gateway: the program sees it as one of its own published ports.
    func routes(to port: ServicePort, of client: Endpoint) -> WorkloadRoutes {
        let place = core.place(of: port)
        let ways = ClientSources(
            isVeth: network?.datapath == .veth && port.protocol == .tcp, own: place.address,
            substitutes: substitutes)
        var routes = WorkloadRoutes(ways.way(for: client, by: .client, to: place.port).map { [$0] } ?? [])
        routes.rest = {
            PortProxyRoute.allCases.dropFirst().compactMap { ways.way(for: client, by: $0, to: place.port) }
        }
        return routes
    }

    /// The workload took the connection.
    private func adopt(_ socket: Int32, _ id: FlowHandle) {
        guard let delivery = deliveries.removeValue(forKey: id) else { return Socket.abort(socket) }
        guard let link = links[delivery.link] else { return Socket.abort(socket) }
        if delivery.lendsSocket { return splice(socket, id, delivery, link) }
        let flow = FlowSocket(socket, handle: id, owner: self, events: socketEvents, isOutbound: false)
        flows[id] = flow
        feed(.delivered(id))
        // The stream's buffered bytes are delivered during `attach`.
        flow.join(link, delivery.stream)
        link.attach(delivery.stream, permit: delivery.permit, end: flow)
        flow.begin()
    }

    /// Like `adopt`, for a flow whose caller's connection has been lent, or is on its way.
    private func splice(_ socket: Int32, _ id: FlowHandle, _ delivery: Delivery, _ link: PeerLink) {
        let flow = SplicedFlow(socket, handle: id, permit: delivery.permit, owner: self, events: socketEvents)
        flows[id] = flow
        borrowedCount += 1
        tellWhetherBorrowing()
        feed(.delivered(id))
        flow.join(link, delivery.stream)
        link.attach(delivery.stream, permit: delivery.permit, end: flow)
    }

    /// Finds the ports on which the program listens. Does nothing before it runs.
    func findPorts() {
        guard workloadProcess != nil, drain == nil, core.configuration.servesWhatListens else { return }
        do throws(SystemError) {
            let own = core.ownAddress
            let twin = core.ownAddress.flatMap { core.ipv6Twin(of: $0) }
            let found = try listeners(hasDatagrams: core.configuration.findsDatagramPorts).compactMap {
                (listener: mesh_listener) -> ProgramListener? in
                let isLocal = listener.is_loopback != 0
                // UDP sockets at other addresses are this sidecar's own, for deliveries.
                guard let kind = FlowProtocol(rawValue: listener.protocol),
                    kind == .tcp || isLocal || listener.place.isReached(own: own, twin: twin),
                    !isLocal || listener.is_connected == 0
                else { return nil }
                return ProgramListener(
                    ServicePort(listener.port, kind), isLocal: isLocal,
                    isConnected: listener.is_connected != 0)
            }
            feed(.listens(found))
        } catch {
            logger.error("where the program listens can't be seen, name its ports in serves: \(error)")
        }
    }

    /// Asks the kernel for listening sockets only. Reading /proc/net/tcp would walk its table of all connections, which takes
    /// milliseconds on a large host.
    private func listeners(hasDatagrams: Bool) throws(SystemError) -> [mesh_listener] {
        let socket = try diagnosisSocket()
        var found = [mesh_listener](repeating: mesh_listener(), count: Limits.listenersMaximum)
        let count = mesh_listeners(socket, hasDatagrams ? 1 : 0, &found, Int32(found.count))
        guard count >= 0 else { throw SystemError("sock_diag") }
        return found[..<Int(count)].filter {
            !names.loopbackEndpoints.contains($0.endpoint)
                && !($0.protocol == FlowProtocol.tcp.rawValue && ownPorts.listens(at: $0.endpoint))
        }
    }

    func diagnosisSocket() throws(SystemError) -> Int32 {
        if let diagnosis { return diagnosis }
        let socket = try sockets.take(.diagnosis)
        diagnosis = socket
        return socket
    }

    /// The workload's TCP connections.
    func connections() -> [mesh_connection] {
        guard let socket = try? diagnosisSocket() else { return [] }
        var found = [mesh_connection](repeating: mesh_connection(), count: 4_096)
        let count = Int(mesh_connections(socket, &found, Int32(found.count)))
        return Array(found.prefix(max(0, count)))
    }

    /// Uses only the kernel's table, since a test connection would be the program's first, or take another's place. A port whose
    /// state can't be seen counts as open: the next caller finds out.
    func probe(_ port: ServicePort) {
        feed(.probed(port, isUp: port.protocol != .tcp || isListening(for: port) != false))
    }

    /// Whether a delivery to this TCP port would find the program; nil where that can't be seen.
    func isListening(for port: ServicePort) -> Bool? {
        guard let listening = try? listeners(hasDatagrams: false), listening.count < Limits.listenersMaximum
        else { return nil }
        let place = core.place(of: port)
        let twin = place.address.flatMap { core.ipv6Twin(of: $0) }
        return listening.contains {
            $0.port == place.port && $0.place.isReached(own: place.address, twin: twin)
        }
    }

    // MARK: The end

    func cut(_ id: FlowHandle, _ reason: CloseReason) {
        offers[id] = nil
        deliveries.removeValue(forKey: id)?.connector.cancel()
        remove(id)?.cut(reason)
        channels.cut(id)
        forgetAssociation(id)
        clientLeft(id, reason)
        trimLater()
    }

    func flowEnded(_ flow: any WorkloadFlow, _ reason: CloseReason) {
        guard remove(flow.handle) != nil else { return }
        offers[flow.handle] = nil
        forgetAssociation(flow.handle)
        clientLeft(flow.handle, reason)
        feed(.flowEnded(flow.handle, reason))
        trimLater()
    }

    func finish(_ socket: ClosingSocket, of flow: FlowHandle) {
        guard let subject = core.subject(of: flow) else { return socket.abort() }
        closingCount += 1
        socket.isAllowed = { [unowned self] in core.allows(subject, at: Now.current()) }
        socket.completion = { [unowned self] lostBytes in
            closingCount -= 1
            guard lostBytes > 0 else { return }
            logger.notice("reset a connection whose peer has gone, with \(lostBytes) bytes undelivered")
        }
        socket.start()
    }

    private func remove(_ id: FlowHandle) -> (any WorkloadFlow)? {
        let flow = flows.removeValue(forKey: id)
        if !stackFlows.isEmpty, let id = (flow as? FlowSocket)?.stack?.id { stackFlows[id] = nil }
        if flow is SplicedFlow { borrowedCount -= 1 }
        if !isBorrowing { tellWhetherBorrowing() }
        return flow
    }

    /// A second after traffic stops its buffers go back to the kernel; not sooner, since traffic that
    /// goes on would want them again.
    private func trimLater() {
        guard !isTrimScheduled else { return }
        isTrimScheduled = true
        let bound = NIOLoopBound(self, eventLoop: loop)
        loop.scheduleTask(in: .seconds(1)) {
            bound.value.isTrimScheduled = false
            bound.value.socketEvents.trim()
            mesh_trim_allocator()
        }
    }
}

extension mesh_listener {
    fileprivate var place: ListeningScope { ListeningScope(endpoint.address, isIPv6Only: is_ipv6_only != 0) }

    fileprivate var endpoint: Endpoint {
        let bytes = withUnsafeBytes(of: address) { Array($0.prefix(Int(address_size))) }
        return Endpoint(IPAddress(bytes) ?? IPAddress(v4: 0), port)
    }
}
