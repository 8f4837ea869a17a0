// UDP associations, in both directions.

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

extension Driver: DatagramOwner {
    // MARK: Outbound

    func listenForDatagrams(_ endpoint: Endpoint) throws(SystemError) {
        if let known = datagramListeners[endpoint] {
            known.isServed = true
            return
        }
        let listener = DatagramListener(endpoint, owner: self)
        for association in callerPorts.associations(from: endpoint) { association.narrow() }
        try listener.open(sockets, on: loop)
        datagramListeners[endpoint] = listener
    }

    func listener(forGuestsAt endpoint: Endpoint) -> DatagramListener? {
        if let known = stackDatagrams[endpoint] ?? datagramListeners[endpoint] { return known }
        if network?.datapath == .slirp {
            let listener = stackListener(at: endpoint)
            listener.isServed = false
            stackDatagrams[endpoint] = listener
            return listener
        }
        do {
            try listenForDatagrams(endpoint)
        } catch {
            logger.warning("an answer from \(endpoint), which wasn't asked, is lost: \(error)")
        }
        datagramListeners[endpoint]?.isServed = false
        return datagramListeners[endpoint]
    }

    func guestsLeft(_ listener: DatagramListener) {
        let endpoint = listener.endpoint
        if stackDatagrams[endpoint] === listener { stackDatagrams[endpoint] = nil }
        if datagramListeners[endpoint] === listener { datagramListeners[endpoint] = nil }
        listener.close()
    }

    func newAssociation<Made: WorkloadFlow>(_ make: (FlowHandle) -> Made) -> Made? {
        guard stage != .stopping, flows.count < flowsMaximum, hasRoomForAssociation() else {
            counters.refusedConnections += 1
            return nil
        }
        let made = make(nextFlow())
        flows[made.handle] = made
        associations.insert(made.handle)
        sweepLater()
        return made
    }

    func associationBegan(_ association: OutboundAssociation, source: Endpoint, destination: Endpoint) {
        feed(.workloadDialled(association.handle, source: source, destination: destination, .udp))
    }

    func sendPortUnreachable(source: Endpoint, destination: Endpoint) {
        // There the workload's datagrams come through its TAP, and not through M.
        if network?.datapath == .slirp {
            stack?.refuse(datagramFrom: source, to: destination)
            return
        }
        guard let message = PortUnreachable(source: source, destination: destination) else { return }
        do {
            message.send(on: try errorSocket(isIPv6: source.address.isV6))
        } catch {
            logger.warning("port unreachable can't be sent: \(error)")
        }
    }

    private func errorSocket(isIPv6: Bool) throws(SystemError) -> Int32 {
        let kind = SocketKind(location: .mesh, use: .errors, isIPv6: isIPv6)
        if let socket = errorSockets[kind] { return socket }
        let socket = try sockets.take(kind)
        errorSockets[kind] = socket
        return socket
    }

    // MARK: Inbound

    func deliverDatagrams(
        _ id: FlowHandle, _ linkID: LinkID, _ stream: StreamID, _ routes: WorkloadRoutes,
        _ permit: FlowPermit
    ) {
        guard let link = links[linkID], hasRoomForAssociation() else {
            return feed(.deliveryFailed(id, .limit))
        }
        let association = InboundAssociation(
            id, routes: routes, events: socketEvents, sockets: sockets, callerPorts: callerPorts, owner: self)
        do {
            guard try openAsFrames(association, routes) || association.open() else {
                return feed(.deliveryFailed(id, .unreachable))
            }
        } catch {
            logger.warning("\(error)")
            return feed(.deliveryFailed(id, .unreachable))
        }
        flows[id] = association
        associations.insert(id)
        sweepLater()
        feed(.delivered(id))
        association.join(link, stream)
        link.attach(stream, permit: permit, end: association)
    }

    /// On `slirp` a socket in W can't have the address by which the program dials the caller, nor a port that the program has
    /// itself. Where that matters the datagrams go through the TAP, unless the program listens on 127.0.0.1 alone.
    private func openAsFrames(_ association: InboundAssociation, _ routes: WorkloadRoutes) -> Bool {
        guard network?.datapath == .slirp, let stack, let caller = routes.caller,
            let destination = routes.first.first?.destination,
            core.isCallee(at: caller.address)
                || takesDatagram(from: caller, to: Endpoint(destination.address, caller.port)),
            !callerPorts.isTaken(from: caller, to: destination), takesDatagram(from: caller, to: destination)
        else { return false }
        association.open(from: caller, to: destination) { [weak stack] data, port in
            stack?.wake()
            stack?.send(data, from: caller, to: Endpoint(destination.address, port))
        }
        return true
    }

    private func takesDatagram(from source: Endpoint, to destination: Endpoint) -> Bool {
        guard let socket = try? diagnosisSocket() else { return false }
        var datagram = mesh_connection(
            source: source.address.v4 ?? 0, destination: destination.address.v4 ?? 0,
            source_port: source.port,
            destination_port: destination.port)
        return mesh_takes_datagram(socket, &datagram) != 0
    }

    // MARK: The end

    func forgetAssociation(_ id: FlowHandle) { associations.remove(id) }

    /// Sweeps all associations every few seconds, instead of keeping a timer for each.
    private func sweepLater() {
        guard !isSweepScheduled else { return }
        isSweepScheduled = true
        let bound = NIOLoopBound(self, eventLoop: loop)
        loop.scheduleTask(in: .seconds(5)) { bound.value.sweep() }
    }

    private func sweep() {
        isSweepScheduled = false
        let now = MonotonicTime.current()
        for listener in datagramListeners.values { listener.sweep(at: now) }
        for port in publishedDatagrams.values { port.listener.sweep(at: now) }
        endAssociations(idleFor: Limits.associationIdle, at: now)
        if !associations.isEmpty { sweepLater() }
    }

    private func endAssociations(idleFor time: MonotonicTime.Duration, at now: MonotonicTime) {
        for id in associations {
            guard let association = flows[id] as? any Association, now - association.lastUse >= time else {
                continue
            }
            association.expire()
        }
    }

    /// If there are too many associations, they expire sooner. Checked once a second.
    private func hasRoomForAssociation() -> Bool {
        let now = MonotonicTime.current()
        if associations.count >= Limits.associationsMaximum, now - associationsClearedAt >= .seconds(1) {
            associationsClearedAt = now
            endAssociations(idleFor: Limits.associationIdleLeast, at: now)
        }
        return associations.count < Limits.associationsMaximum
    }
}
