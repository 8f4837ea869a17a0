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

/// An inbound flow whose connection to the workload is still being established.
private struct PendingInboundFlow {
    var connector: WorkloadConnector
    var link: LinkID
    var stream: StreamID
    var permit: FlowPermit
    /// Whether the caller's sidecar passes this sidecar the connection's socket, instead of forwarding the connection's bytes.
    var lendsSocket: Bool
}

private struct UnacceptedOutboundFlow {
    var link: PeerLink
    var stream: StreamID
    var permit: FlowPermit
    var lendsSocket: Bool
}

/// Owns the workload's open flows in both directions, and attaches them to the sessions' streams.
final class FlowRouter: FlowHandlerOwner {
    private let driver: SidecarDriver
    /// The flows that pass through the user-space TCP/IP stack, keyed by the stack's connection ID.
    private var stackFlows: [UserSpaceStackConnectionID: FlowSocket] = [:]
    private(set) var flows: [FlowHandle: any WorkloadFlowHandler] = [:]
    /// The number of inbound flows that use a socket passed by the calling workload's sidecar.
    private var borrowedCount = 0
    /// The flows that the sidecar's HTTP process has opened to instances of a callee, in order to load-balance the program's
    /// requests. These flows use no file descriptor.
    private var upstreams: Set<FlowHandle> = []
    /// The number of sockets that are still delivering the remaining data of a closed flow. Sockets of load-balanced connections
    /// aren't counted.
    private(set) var closingCount = 0
    /// Whether this sidecar currently lets peers on the same host pass it their connections' sockets.
    private(set) var isBorrowing = true
    private var deliveries: [FlowHandle: PendingInboundFlow] = [:]
    /// The flows that were offered to an instance of their callee and haven't been accepted yet.
    private var offers: [FlowHandle: UnacceptedOutboundFlow] = [:]
    private var lastFlow: UInt64 = 0
    private var portsSeenUp: Set<ServicePort> = []
    private var isTrimScheduled = false

    init(_ driver: SidecarDriver) { self.driver = driver }

    /// The number of flows at which new outbound flows are refused. Each flow needs a file descriptor, and some descriptors are
    /// reserved for pooled sockets, connections to other sidecars, and files.
    var flowsMaximum: Int {
        min(Limits.flowsMaximum, max(64, driver.counters.descriptorsMaximum - 256))
    }

    /// The number of open flows, not counting those in `upstreams`, which use no file descriptor.
    var socketCount: Int { flows.count - upstreams.count }

    /// Whether there is room for another socket passed by a peer's sidecar. Such a flow needs two descriptors, and running out of
    /// descriptors would close the whole session.
    private var canAcceptPassedSocket: Bool {
        socketCount + borrowedCount < driver.counters.descriptorsMaximum - 256
    }

    /// The TCP connections that are open, being opened, or still delivering bytes.
    var connectionCount: Int {
        flows.values.count { !($0 is any UDPAssociation) } + deliveries.count + closingCount
    }

    func nextFlowHandle() -> FlowHandle {
        lastFlow += 1
        return FlowHandle(number: lastFlow)
    }

    func handleUserSpaceConnectionClose(_ id: UserSpaceStackConnectionID, isClean: Bool) {
        stackFlows[id]?.handleUserSpaceStackClose(isClean: isClean)
    }

    func handleUserSpaceStackExit() {
        for flow in stackFlows.values { flow.handleUserSpaceStackClose(isClean: false) }
    }

    func insert(_ flow: any WorkloadFlowHandler, as id: FlowHandle) { flows[id] = flow }

    func insertLoadBalancedFlow(_ flow: HTTPProcessBackedFlow) {
        flows[flow.handle] = flow
        upstreams.insert(flow.handle)
    }

    func reportPendingInboundFlowsAsRefused() {
        for id in deliveries.keys.sorted() { driver.submitToCore(.deliveryFailed(id, .workloadRefused)) }
    }

    // MARK: Outbound

    /// Takes ownership of a connection from the workload to a peer's virtual IP.
    func acceptOutboundConnection(
        _ socket: Int32, local: Endpoint, remote: Endpoint, stack: UserSpaceStackConnection? = nil
    ) {
        // The listener doesn't get this option, because it outlives the sidecar. After a rollback, a sidecar of 0.3.0 would
        // never clear the inherited option, and would reset every connection.
        if stack == nil { Socket.setResetOnClose(socket) }
        guard driver.stage != .stopping, socketCount + closingCount < flowsMaximum else {
            driver.counters.refusedConnections += 1
            stack?.reset()
            close(socket)
            return
        }
        let flow = FlowSocket(socket, handle: nextFlowHandle(), owner: self, events: driver.socketEvents)
        flow.stack = stack
        if let stack { stackFlows[stack.id] = flow }
        flows[flow.handle] = flow
        driver.submitToCore(.workloadDialled(flow.handle, source: remote, destination: local, .tcp))
        flow.startWatching()
    }

    func openStream(_ id: FlowHandle, _ linkID: LinkID, _ open: FlowOpenRequest, _ permit: FlowPermit) {
        if open.port.isChannelPort {
            return driver.channels.openSubscriberStream(id, on: linkID, open, permit)
        }
        guard let flow = flows[id] else { return }
        var open = open
        open.lendsSocket = canPassSocket(flow, over: driver.sessions.links[linkID])
        guard let link = driver.sessions.links[linkID],
            let stream = link.openStream(open, permit: permit, handler: flow)
        else {
            let reason = driver.sessions.links[linkID] == nil ? CloseReason.sessionLost : .limit
            tearDownFlow(id, reason: reason)
            return driver.submitToCore(.flowEnded(id, reason))
        }
        driver.submitToCore(.streamOpened(id, stream))
        attachOutboundFlow(
            flow, to: link, stream: stream, permit: permit, passesSocketToPeer: open.lendsSocket)
    }

    /// Returns whether the flow's socket descriptor can be passed to the callee's sidecar. Both sidecars must run on the same
    /// host and as the same user.
    private func canPassSocket(_ flow: any WorkloadFlowHandler, over link: PeerLink?) -> Bool {
        link?.canPassSockets == true && (flow as? FlowSocket)?.canBeLent == true
    }

    private func attachOutboundFlow(
        _ flow: any WorkloadFlowHandler, to link: PeerLink, stream: StreamID, permit: FlowPermit,
        passesSocketToPeer lendsSocket: Bool
    ) {
        if let http = driver.http, let upstream = flow as? HTTPProcessBackedFlow {
            http.send(.opened(upstream.processStream.number, link.id))
        }
        guard lendsSocket, let own = flow as? FlowSocket else { return flow.attachToStream(link, stream) }
        let lent = PassedSocketFlow(own.releaseSocket(), handle: flow.handle, owner: self)
        flows[flow.handle] = lent
        permit.meter = lent
        lent.attachToStream(link, stream)
        link.replaceStreamHandler(of: stream, with: lent)
        link.passSocket(lent.socket, on: stream)
    }

    // MARK: Inbound

    func connectInboundFlow(
        _ id: FlowHandle, to port: ServicePort, via routes: WorkloadDialRoutes, _ permit: FlowPermit
    ) {
        guard let opening = driver.opening, opening.flow == id, !opening.lendsSocket || canAcceptPassedSocket
        else {
            return driver.submitToCore(.deliveryFailed(id, .limit))
        }
        if port.isChannelPort {
            return driver.channels.acceptPublisher(id, on: opening.link, opening.stream, permit)
        }
        if port.protocol == .udp {
            return driver.datagrams.openInboundAssociation(id, opening.link, opening.stream, routes, permit)
        }
        let isHTTP: Bool = driver.http?.ports != nil && driver.core.isHTTP(port)
        let connector = WorkloadConnector(
            routes: routes, loop: driver.loop, sockets: driver.sockets,
            retryDeadline: portsSeenUp.contains(port) ? .now() : driver.program.startupDeadline
        ) { [unowned self] outcome in
            switch outcome {
            case .connected(let socket):
                portsSeenUp.insert(port)
                attachInboundSocketToStream(socket, flow: id, inspectedBy: isHTTP ? driver.http?.ports : nil)
            case .failed(let reason):
                deliveries[id] = nil
                driver.submitToCore(.deliveryFailed(id, reason))
            }
        }
        deliveries[id] = PendingInboundFlow(
            connector: connector, link: opening.link, stream: opening.stream, permit: permit,
            lendsSocket: opening.lendsSocket)
        connector.start()
    }

    /// Decides whether other sidecars may pass socket descriptors to this one, and tells them when that changes. This sidecar
    /// stops accepting sockets when three quarters of its descriptor budget are in use, to leave room for flows that need only
    /// one descriptor. Accepting resumes when less than half of the budget is in use.
    private func updatePassedSocketAcceptance() {
        let share = (socketCount + borrowedCount) * 4 / max(1, driver.counters.descriptorsMaximum - 256)
        guard isBorrowing ? share >= 3 : share < 2 else { return }
        isBorrowing.toggle()
        for link in driver.sessions.links.values { link.send(.borrows(isBorrowing)) }
    }

    func workloadRoutes(
        to port: ServicePort, from source: Endpoint, fallbackSource localSource: Endpoint
    ) -> WorkloadDialRoutes {
        let place = driver.core.localDestination(of: port)
        if driver.isBeside { return WorkloadDialRoutes(beside: place.port, from: localSource.address) }
        return WorkloadDialRoutes(
            to: place.port, own: place.address, from: source, or: localSource,
            isVeth: driver.network?.datapath == .veth
        ) { [unowned self] in driver.core.ipv6Equivalent(of: $0) }
    }

    /// Returns the ways to connect a client from outside the mesh to the program, after a gateway sidecar has forwarded the
    /// client here. The program sees the client as if it had connected to the workload's own published port.
    func workloadRoutes(to port: ServicePort, forOutsideClient client: Endpoint) -> WorkloadDialRoutes {
        let place = driver.core.localDestination(of: port)
        if driver.isBeside {
            return WorkloadDialRoutes(
                beside: place.port,
                from: driver.ports.substitutes.assignSubstituteAddress(for: client.address))
        }
        let ways = OutsideClientRouteBuilder(
            isVeth: driver.network?.datapath == .veth && port.protocol == .tcp, own: place.address,
            ownV6: place.address.flatMap(driver.core.ipv6Equivalent), substitutes: driver.ports.substitutes)
        var routes = WorkloadDialRoutes(
            ways.deliveryRoute(for: client, via: .client, toPort: place.port).map { [$0] } ?? [])
        routes.rest = {
            PortProxyAddressingMode.allCases.dropFirst().compactMap {
                ways.deliveryRoute(for: client, via: $0, toPort: place.port)
            }
        }
        return routes
    }

    /// Attaches a connection that the workload has accepted to its stream.
    private func attachInboundSocketToStream(
        _ socket: Int32, flow id: FlowHandle, inspectedBy ports: HTTPInspectionRouter?
    ) {
        guard let delivery = deliveries.removeValue(forKey: id) else { return Socket.abort(socket) }
        guard let link = driver.sessions.links[delivery.link] else { return Socket.abort(socket) }
        if let ports { return attachThroughHTTPProcess(socket, id, delivery, link, by: ports) }
        if delivery.lendsSocket {
            return attachInboundSocketForSplicing(socket, flow: id, pending: delivery, link: link)
        }
        let flow = FlowSocket(socket, handle: id, owner: self, events: driver.socketEvents, isOutbound: false)
        attachInboundFlow(flow, delivery, link)
        flow.startWatching()
    }

    private func attachInboundFlow(
        _ flow: any WorkloadFlowHandler, _ delivery: PendingInboundFlow, _ link: PeerLink
    ) {
        flows[flow.handle] = flow
        driver.submitToCore(.delivered(flow.handle))
        // Attach the flow first, because `link.attachStream` delivers the stream's buffered bytes before it returns.
        flow.attachToStream(link, delivery.stream)
        link.attachStream(delivery.stream, permit: delivery.permit, handler: flow)
    }

    /// Handles an inbound flow to an HTTP port, once the program has accepted the connection. The data between `socket` and the
    /// caller's stream is routed through the sidecar's HTTP process.
    private func attachThroughHTTPProcess(
        _ socket: Int32, _ id: FlowHandle, _ delivery: PendingInboundFlow, _ link: PeerLink,
        by ports: HTTPInspectionRouter
    ) {
        if delivery.lendsSocket {
            if let inspected = ports.makeSocketThroughHTTPProcess(programSocket: socket, for: id) {
                return attachInboundSocketForSplicing(inspected, flow: id, pending: delivery, link: link)
            }
        } else if let flow = ports.makeFlowThroughHTTPProcess(programSocket: socket, for: id) {
            return attachInboundFlow(flow, delivery, link)
        }
        driver.submitToCore(.deliveryFailed(id, .limit))
    }

    /// Attaches a connection that the workload has accepted to the flow's stream. Used when the caller's sidecar has passed, or
    /// is about to pass, the caller's socket to this sidecar.
    private func attachInboundSocketForSplicing(
        _ socket: Int32, flow id: FlowHandle, pending delivery: PendingInboundFlow, link: PeerLink
    ) {
        let flow = SplicedFlow(
            socket, handle: id, permit: delivery.permit, owner: self, events: driver.socketEvents)
        flows[id] = flow
        borrowedCount += 1
        updatePassedSocketAcceptance()
        attachInboundFlow(flow, delivery, link)
    }

    // MARK: Teardown

    func tearDownFlow(_ id: FlowHandle, reason: CloseReason) {
        offers[id] = nil
        deliveries.removeValue(forKey: id)?.connector.cancelConnectionAttempt()
        if !reason.allowsDelivery { driver.http?.ports?.sockets.abort(.flow(id.number)) }
        driver.http?.balanced.detachFromHTTPProcess(id, reason: reason)
        remove(id)?.cut(reason: reason)
        driver.channels.closeStream(id)
        driver.datagrams.removeAssociation(id)
        driver.ports.removeClient(id, reason)
        scheduleHeapTrim()
    }

    func flowEnded(_ flow: any WorkloadFlowHandler, _ reason: CloseReason) {
        guard remove(flow.handle) != nil else { return }
        offers[flow.handle] = nil
        if !reason.allowsDelivery { driver.http?.ports?.sockets.abort(.flow(flow.handle.number)) }
        driver.datagrams.removeAssociation(flow.handle)
        driver.ports.removeClient(flow.handle, reason)
        if driver.http?.balanced.detachFromHTTPProcess(flow.handle, reason: reason) != true {
            driver.submitToCore(.flowEnded(flow.handle, reason))
        }
        scheduleHeapTrim()
    }

    func deliverRemainingData(through socket: LingeringSocket, of flow: FlowHandle) {
        // Skip the authorization check for a load-balanced connection. The connection's data came over separate flows to the
        // callee's instances, and was checked there.
        if driver.http?.balanced.isLoadBalanced(flow) == true { return socket.start() }
        guard let subject = driver.core.reauthorizationContext(ofFlow: flow) else { return socket.abort() }
        closingCount += 1
        socket.isAllowed = { [unowned self] in driver.core.isFlowStillAllowed(subject, at: Now.current()) }
        socket.completion = { [unowned self] lostBytes in
            closingCount -= 1
            guard lostBytes > 0 else { return }
            driver.logger.notice(
                "reset a connection whose peer disconnected, with \(lostBytes) bytes undelivered")
        }
        socket.start()
    }

    private func remove(_ id: FlowHandle) -> (any WorkloadFlowHandler)? {
        let flow = flows.removeValue(forKey: id)
        if !stackFlows.isEmpty, let id = (flow as? FlowSocket)?.stack?.id { stackFlows[id] = nil }
        if !upstreams.isEmpty { upstreams.remove(id) }
        if flow is SplicedFlow { borrowedCount -= 1 }
        if !isBorrowing { updatePassedSocketAcceptance() }
        return flow
    }

    /// Returns unused buffers to the kernel after a second. The delay lets ongoing traffic reuse them.
    private func scheduleHeapTrim() {
        guard !isTrimScheduled else { return }
        isTrimScheduled = true
        let bound = NIOLoopBound(self, eventLoop: driver.loop)
        driver.loop.scheduleTask(in: .seconds(1)) {
            bound.value.isTrimScheduled = false
            bound.value.driver.socketEvents.freeBuffers()
            bound.value.driver.http?.releaseUnusedBuffers()
            mesh_trim_allocator()
        }
    }

    // MARK: Offering a flow to one of several instances

    /// Opens a stream to offer a flow to a callee instance. The flow's data stays in its socket until the offer is accepted.
    func offerFlowOnNewStream(
        _ id: FlowHandle, _ linkID: LinkID, _ open: FlowOpenRequest, _ permit: FlowPermit
    ) {
        guard let flow = flows[id] else { return }
        var open = open
        open.lendsSocket = canPassSocket(flow, over: driver.sessions.links[linkID])
        guard let link = driver.sessions.links[linkID],
            let stream = link.openStream(open, permit: permit, handler: NoOpStreamHandler())
        else {
            offers[id] = nil
            let reason = driver.sessions.links[linkID] == nil ? CloseReason.sessionLost : .limit
            return driver.submitToCore(.offerFailed(id, linkID, reason))
        }
        offers[id] = UnacceptedOutboundFlow(
            link: link, stream: stream, permit: permit, lendsSocket: open.lendsSocket)
        driver.submitToCore(.streamOpened(id, stream))
    }

    /// Attaches an outbound flow to its stream, after an instance of the callee has agreed to take the flow.
    func attachFlowToAcceptingInstance(_ id: FlowHandle) {
        guard let offer = offers.removeValue(forKey: id), let flow = flows[id] else { return }
        offer.link.replaceStreamHandler(of: offer.stream, with: flow)
        attachOutboundFlow(
            flow, to: offer.link, stream: offer.stream, permit: offer.permit,
            passesSocketToPeer: offer.lendsSocket)
    }
}

/// A stream handler that ignores all events. Used while a callee instance hasn't yet accepted or refused an offered flow.
/// `PeerLink` reports the instance's answer to `SidecarCore`.
private final class NoOpStreamHandler: LocalStreamHandler {
    func receive(_ bytes: ByteBuffer) {}
    func receiveDatagram(_ bytes: ByteBuffer) {}
    func receiveEndOfStream() {}
    func receiveReset(_ reason: CloseReason) {}
    func streamDidBecomeWritable() {}
}
