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

/// Owns the UDP listeners, and creates and expires UDP associations in both directions.
final class DatagramRouter: UDPAssociationOwner {
    private let driver: SidecarDriver
    private var listeners: [Endpoint: DatagramListener] = [:]
    private lazy var callerPorts = UDPSourcePortTable { [unowned self] in listeners[$0] != nil }
    /// The flows that are UDP associations.
    private var associations: Set<FlowHandle> = []
    private var isSweepScheduled = false
    private var eviction = UDPAssociationEvictor()
    /// The sockets for sending ICMP port unreachable messages, created on first use.
    private var errorSockets: [SocketKind: Int32] = [:]
    private var stackListeners: [Endpoint: DatagramListener] = [:]

    init(_ driver: SidecarDriver) { self.driver = driver }

    private func makeUserSpaceListener(at endpoint: Endpoint) -> DatagramListener {
        DatagramListener(
            endpoint, owner: self,
            answers: { [unowned self] in
                driver.tap.stack?.send($0, from: endpoint, to: $1)
            })
    }

    /// Routes a datagram that the workload sent to a peer's virtual IP through its TAP device.
    func receive(_ datagram: [UInt8], from source: Endpoint, to destination: Endpoint) {
        let listener = stackListeners[destination]
        if let association = callerPorts.associationForReply(
            from: destination, to: source, orAnyPort: listener == nil)
        {
            return association.forwardReply(ByteBuffer(bytes: datagram), fromPort: source.port)
        }
        if let listener { return listener.handleDatagram(ByteBuffer(bytes: datagram), from: source) }
        holdDatagramForUnservedEndpoint(ByteBuffer(bytes: datagram), from: source, to: destination)
    }

    func holdDatagramForUnservedEndpoint(_ bytes: ByteBuffer, from source: Endpoint, to destination: Endpoint)
    {
        let dial = RefusedConnection(source: source, destination: destination, .udp)
        // Copy the datagram, so that the much larger read buffer can be released.
        let datagram = ByteBuffer(bytes: bytes.readableBytesView)
        driver.dials.delayConnectWhileQueryingCallee(dial) { [unowned self] in
            if let listener = stackListeners[destination] ?? listeners[destination], listener.isServed {
                return listener.handleDatagram(datagram, from: source)
            }
            driver.submitToCore(.dialRefused(dial))
            sendPortUnreachable(source: source, destination: destination)
        }
    }

    func openUserSpaceListener(at endpoint: Endpoint) {
        let listener = stackListeners[endpoint] ?? makeUserSpaceListener(at: endpoint)
        listener.isServed = true
        stackListeners[endpoint] = listener
    }

    func closeUserSpaceListener(at endpoint: Endpoint) {
        stackListeners.removeValue(forKey: endpoint)?.close()
    }

    func closeListenerWhenUnused(at endpoint: Endpoint) { listeners[endpoint]?.closeWhenAssociationsEnd() }

    // MARK: Outbound

    func openListener(at endpoint: Endpoint) throws(SystemError) {
        if let known = listeners[endpoint] {
            known.isServed = true
            return
        }
        let listener = DatagramListener(endpoint, owner: self)
        for association in callerPorts.associations(from: endpoint) { association.connectToDestination() }
        try listener.open(driver.sockets, on: driver.loop)
        listeners[endpoint] = listener
    }

    func findOrOpenListenerForReply(at endpoint: Endpoint) -> DatagramListener? {
        if let known = stackListeners[endpoint] ?? listeners[endpoint] { return known }
        if driver.network?.datapath == .slirp {
            let listener = makeUserSpaceListener(at: endpoint)
            listener.isServed = false
            stackListeners[endpoint] = listener
            return listener
        }
        do {
            try openListener(at: endpoint)
        } catch {
            driver.logger.warning(
                "dropped a UDP reply from \(endpoint): cannot open a socket to deliver it: \(error)")
        }
        listeners[endpoint]?.isServed = false
        return listeners[endpoint]
    }

    func removeListener(_ listener: DatagramListener) {
        let endpoint = listener.endpoint
        if stackListeners[endpoint] === listener { stackListeners[endpoint] = nil }
        if listeners[endpoint] === listener { listeners[endpoint] = nil }
        listener.close()
    }

    func addAssociationIfWithinLimits<Made: WorkloadFlowHandler>(_ make: (FlowHandle) -> Made) -> Made? {
        guard driver.stage != .stopping, driver.router.flows.count < driver.router.flowsMaximum,
            makeRoomForAssociation()
        else {
            driver.counters.refusedConnections += 1
            return nil
        }
        let made = make(driver.router.nextFlowHandle())
        driver.router.insert(made, as: made.handle)
        associations.insert(made.handle)
        scheduleIdleSweep()
        return made
    }

    func handleNewAssociation(_ association: OutboundUDPAssociation, source: Endpoint, destination: Endpoint)
    {
        driver.submitToCore(
            .workloadDialled(association.handle, source: source, destination: destination, .udp))
    }

    func sendPortUnreachable(source: Endpoint, destination: Endpoint) {
        // With the `slirp` datapath, the workload's datagrams arrive through its TAP device, so the user-space stack sends the error.
        if driver.network?.datapath == .slirp {
            driver.tap.stack?.sendPortUnreachable(datagramFrom: source, to: destination)
            return
        }
        guard let message = ICMPPortUnreachable(source: source, destination: destination) else { return }
        do {
            message.send(on: try icmpSocket(isIPv6: source.address.isV6))
        } catch {
            driver.logger.warning("cannot send ICMP port unreachable: \(error)")
        }
    }

    private func icmpSocket(isIPv6: Bool) throws(SystemError) -> Int32 {
        let kind = SocketKind(location: .mesh, use: .errors, isIPv6: isIPv6)
        if let socket = errorSockets[kind] { return socket }
        let socket = try driver.sockets.takePooledSocket(kind)
        errorSockets[kind] = socket
        return socket
    }

    // MARK: Inbound

    func openInboundAssociation(
        _ id: FlowHandle, _ linkID: LinkID, _ stream: StreamID, _ routes: WorkloadDialRoutes,
        _ permit: FlowPermit
    ) {
        guard let link = driver.sessions.links[linkID], makeRoomForAssociation() else {
            return driver.submitToCore(.deliveryFailed(id, .limit))
        }
        let association = InboundUDPAssociation(
            id, routes: routes, events: driver.socketEvents, sockets: driver.sockets,
            callerPorts: callerPorts, owner: self)
        do {
            guard
                try routeThroughTAPIfNeeded(association, routes: routes)
                    || association.openSocketForNextRoute()
            else {
                return driver.submitToCore(.deliveryFailed(id, .unreachable))
            }
        } catch {
            driver.logger.warning("\(error)")
            return driver.submitToCore(.deliveryFailed(id, .unreachable))
        }
        driver.router.insert(association, as: id)
        associations.insert(id)
        scheduleIdleSweep()
        driver.submitToCore(.delivered(id))
        association.attachToStream(link, stream)
        link.attachStream(stream, permit: permit, handler: association)
    }

    /// Sends a caller's datagrams to the program through the TAP device if a socket can't deliver them. Returns whether the TAP
    /// is used.
    ///
    /// With the `slirp` datapath, a socket in the workload's namespace can't use two kinds of source: an address that the program
    /// also connects to, and a port that the program has bound. The TAP isn't used if the program listens only on 127.0.0.1.
    private func routeThroughTAPIfNeeded(_ association: InboundUDPAssociation, routes: WorkloadDialRoutes)
        -> Bool
    {
        guard driver.network?.datapath == .slirp, let stack = driver.tap.stack, let caller = routes.caller,
            let destination = routes.first.first?.destination,
            driver.core.isCalleeAddress(caller.address)
                || driver.program.hasSocketForDatagram(
                    from: caller, to: Endpoint(destination.address, caller.port)),
            !callerPorts.hasAssociation(from: caller, to: destination),
            driver.program.hasSocketForDatagram(from: caller, to: destination)
        else { return false }
        association.openViaTAP(from: caller, to: destination) { [weak stack] data, port in
            stack?.startStackWithoutAwaitingFrame()
            stack?.send(data, from: caller, to: Endpoint(destination.address, port))
        }
        return true
    }

    // MARK: Teardown

    func flowEnded(_ flow: any WorkloadFlowHandler, _ reason: CloseReason) {
        driver.router.flowEnded(flow, reason)
    }

    func deliverRemainingData(through socket: LingeringSocket, of flow: FlowHandle) {
        driver.router.deliverRemainingData(through: socket, of: flow)
    }

    func removeAssociation(_ id: FlowHandle) { associations.remove(id) }

    /// Schedules a sweep of all UDP associations every few seconds, which avoids a timer for each.
    private func scheduleIdleSweep() {
        guard !isSweepScheduled else { return }
        isSweepScheduled = true
        let bound = NIOLoopBound(self, eventLoop: driver.loop)
        driver.loop.scheduleTask(in: .seconds(5)) { bound.value.sweepIdleAssociations() }
    }

    private func sweepIdleAssociations() {
        isSweepScheduled = false
        let now = MonotonicTime.current()
        for listener in listeners.values { listener.removeExpiredDenials(at: now) }
        for listener in stackListeners.values { listener.removeExpiredDenials(at: now) }
        driver.ports.expireIdleUDPClients(at: now)
        expireAssociations(idleFor: Limits.associationIdle, at: now)
        if !associations.isEmpty { scheduleIdleSweep() }
    }

    private func expireAssociations(idleFor time: MonotonicTime.Duration, at now: MonotonicTime) {
        for id in associations {
            guard let association = driver.router.flows[id] as? any UDPAssociation,
                now - association.lastUse >= time
            else {
                continue
            }
            association.expire()
        }
    }

    private func makeRoomForAssociation() -> Bool {
        guard associations.count >= Limits.associationsMaximum else { return true }
        let evicted: [any UDPAssociation] = eviction.selectIdleAssociations(
            from: associations.compactMap { driver.router.flows[$0] as? any UDPAssociation }.map {
                ($0, $0.lastUse)
            },
            at: .current())
        for association in evicted { association.expire() }
        return associations.count < Limits.associationsMaximum
    }
}
