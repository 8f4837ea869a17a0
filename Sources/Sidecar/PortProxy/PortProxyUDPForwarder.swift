// Forwards UDP from outside the mesh. Each client gets its own socket in the workload's network, and the program sees that
// socket's address as the sender.

import CLinuxShims
import Glibc
import Identity
import Primitives
import SidecarProtocol
import SystemIO
import Transport
import Workloads

/// The UDP associations of outside clients. Must be used only on the port proxy's thread.
final class PortProxyUDPForwarder {
    private struct AssociationKey: Hashable {
        var listener: Int
        var client: Endpoint
    }

    private final class Association {
        let key: AssociationKey
        let port: ServicePort
        let rule: String
        let since: MonotonicTime
        /// The client's address, and the host address from which replies are sent.
        var ends: mesh_datagram_ends
        /// The socket and destination for sending to the program with the addressing mode in `route`. Nil until a socket has been
        /// opened for that mode.
        var delivery: (socket: LocalUDPDeliverySocket, destination: Endpoint)?
        var route = PortProxyAddressingMode.standIn
        /// Whether the program has replied over the current route.
        var isAnswered = false
        /// Whether a flow record has reported that nothing listens for this client's datagrams. Each association gets at most one
        /// such record.
        var isRefusalRecorded = false
        var lastUse: MonotonicTime
        var sent: UInt64 = 0
        var received: UInt64 = 0

        init(
            _ key: AssociationKey, _ port: ServicePort, rule: String, ends: mesh_datagram_ends,
            at now: MonotonicTime
        ) {
            self.key = key
            self.port = port
            self.rule = rule
            self.ends = ends
            since = now
            lastUse = now
        }
    }

    private unowned let portProxy: PortProxy
    private var associations: [AssociationKey: Association] = [:]
    private var bySocket: [Int32: Association] = [:]
    private var nextSweep = MonotonicTime(nanoseconds: 0)
    private var refused: Set<IPAddress> = []
    private var eviction = UDPAssociationEvictor()

    init(_ portProxy: PortProxy) { self.portProxy = portProxy }

    var isEmpty: Bool { associations.isEmpty }

    var reports: [OutsideClientEventReport] {
        associations.values.map {
            OutsideClientEventReport(
                .opened, client: $0.key.client, port: $0.port, rule: $0.rule, sent: $0.sent,
                received: $0.received,
                milliseconds: (MonotonicTime.current() - $0.since).milliseconds)
        }
    }

    /// Reads the clients' datagrams.
    func receiveDatagrams(onListenerAt listener: Int) {
        let bytes = portProxy.scratch.baseAddress!
        for _ in 0..<64 {
            var ends = mesh_datagram_ends()
            let count = mesh_receive_datagram(
                portProxy.listeners[listener].descriptor, bytes, PortProxy.scratchBytes, &ends)
            guard count >= 0 else { return }
            guard let client = Endpoint(ends),
                let association = findOrCreateAssociation(listener, client, ends)
            else {
                continue
            }
            association.lastUse = MonotonicTime.current()
            association.received &+= UInt64(count)
            sendDatagramToProgram(for: association, bytes: bytes, count: count)
        }
    }

    /// Sends a datagram to the program, trying each `PortProxyAddressingMode` at most once. Starts with the client's current
    /// mode, because the program may begin listening at any time.
    private func sendDatagramToProgram(for association: Association, bytes: UnsafeRawPointer, count: Int) {
        let isComplete: Bool = association.route == firstRouteToTry(for: association.key.client)
        for _ in PortProxyAddressingMode.allCases {
            if association.delivery == nil { openSocket(for: association) }
            if let (socket, destination) = association.delivery,
                socket.send(UnsafeRawBufferPointer(start: bytes, count: count), to: destination),
                association.isAnswered || !socket.takeConnectionRefusedError()
            {
                return
            }
            switchToNextRoute(association)
            if association.route == firstRouteToTry(for: association.key.client) {
                if isComplete { reportNothingListening(for: association) }
                return
            }
        }
    }

    /// Records that nothing is listening. Without this record the failure would be invisible, because the host's socket accepts
    /// every datagram and the client gets no ICMP error.
    private func reportNothingListening(for association: Association) {
        guard !exchange(&association.isRefusalRecorded, with: true) else { return }
        portProxy.reports.append(
            OutsideClientEventReport(
                .refused(.workloadRefused), client: association.key.client, port: association.port,
                rule: "nothing listens at \(association.port.port)/udp"))
    }

    /// Forwards the program's replies on `descriptor` to the client.
    func forwardReplies(_ descriptor: Int32, hasError: Bool = false) {
        guard let association = bySocket[descriptor], let (socket, destination) = association.delivery else {
            return
        }
        for _ in 0..<64 {
            switch socket.receive(into: portProxy.scratch) {
            case .datagram(let count, destination.port):
                association.isAnswered = true
                association.lastUse = MonotonicTime.current()
                association.sent &+= UInt64(count)
                _ = mesh_answer_datagram(
                    portProxy.listeners[association.key.listener].descriptor, portProxy.scratch.baseAddress,
                    count,
                    &association.ends)
            // Drop a reply that the program sent from another port, because the host has no socket from which to forward it.
            case .datagram: continue
            case .refused: return switchToNextRoute(association)
            case .nothing:
                if hasError { socket.drainErrorQueue() }
                return
            }
        }
    }

    /// Forwards the exited program's last replies, then closes every association.
    func closeAllAssociations() {
        for descriptor in Array(bySocket.keys) { forwardReplies(descriptor) }
        for association in Array(associations.values) { closeAssociation(association, reason: .shutdown) }
    }

    private func findOrCreateAssociation(_ listener: Int, _ client: Endpoint, _ ends: mesh_datagram_ends)
        -> Association?
    {
        let key = AssociationKey(listener: listener, client: client)
        if let known = associations[key] { return known }
        guard let entry = portProxy.listeners[listener].entry else { return nil }
        var decision = portProxy.rules.clientAdmissionDecision(entryIndex: entry, client: client.address)
        if decision.isAllowed, !makeRoomForAssociation() {
            decision = .deny("too many new UDP clients in one second", .limit)
        }
        let port = ServicePort(portProxy.rules.entries[entry].publication.target, .udp)
        guard decision.isAllowed else {
            if refused.count < 1_024, refused.insert(client.address).inserted {
                portProxy.reports.append(
                    OutsideClientEventReport(
                        .refused(decision.reason), client: client, port: port, rule: decision.rule))
            }
            return nil
        }
        let association = Association(key, port, rule: decision.rule, ends: ends, at: MonotonicTime.current())
        association.route = firstRouteToTry(for: client)
        associations[key] = association
        portProxy.reports.append(
            OutsideClientEventReport(.opened, client: client, port: port, rule: decision.rule))
        return association
    }

    private func makeRoomForAssociation() -> Bool {
        guard associations.count >= Limits.associationsMaximum else { return true }
        for association in eviction.selectIdleAssociations(
            from: associations.values.map { ($0, $0.lastUse) }, at: .current())
        {
            closeAssociation(association, reason: .idle)
        }
        return associations.count < Limits.associationsMaximum
    }

    private func firstRouteToTry(for client: Endpoint) -> PortProxyAddressingMode {
        guard portProxy.servesSites else { return .standIn }
        return portProxy.clientSources.canPreserveSourceAddress(of: client) ? .client : .loopback
    }

    /// Switches to the next `PortProxyAddressingMode` after the current mode was refused. If the program had replied in the
    /// refused mode before, starts again at the first mode.
    private func switchToNextRoute(_ association: Association) {
        let next: PortProxyAddressingMode? = association.isAnswered ? nil : association.route.next
        association.route = next ?? firstRouteToTry(for: association.key.client)
        association.isAnswered = false
        closeSocket(of: association)
    }

    private func openSocket(for association: Association) {
        guard
            let way = portProxy.clientSources.deliveryRoute(
                for: association.key.client, via: association.route, toPort: association.port.port)
        else { return }
        var kind = way.kind
        kind.use = .datagrams
        guard let descriptor = try? portProxy.sockets.takePooledSocket(kind) else { return }
        if Socket.bind(descriptor, to: way.datagramSource) != 0 {
            _ = Socket.bind(descriptor, to: Endpoint(way.source.address, 0))
        }
        guard let socket = LocalUDPDeliverySocket(descriptor, isIPv6: kind.isIPv6) else { return }
        association.delivery = (socket, way.destination)
        bySocket[descriptor] = association
        _ = mesh_epoll_want(portProxy.epoll, descriptor, UInt32(MESH_READY_IN), 0)
    }

    private func closeSocket(of association: Association) {
        guard let descriptor = association.delivery.take()?.socket.descriptor else { return }
        bySocket[descriptor] = nil
        Glibc.close(descriptor)
    }

    private func closeAssociation(_ association: Association, reason: CloseReason) {
        closeSocket(of: association)
        associations[association.key] = nil
        portProxy.reports.append(
            OutsideClientEventReport(
                .closed(reason), client: association.key.client, port: association.port,
                rule: association.rule,
                sent: association.sent, received: association.received,
                milliseconds: (MonotonicTime.current() - association.since).milliseconds))
    }

    func reauthorizeClients() {
        refused = []
        for association in Array(associations.values) {
            let entry = portProxy.listeners[association.key.listener].entry
            let decision =
                entry.map {
                    portProxy.rules.clientAdmissionDecision(
                        entryIndex: $0, client: association.key.client.address)
                }
                ?? Decision.unpublished
            if !decision.isAllowed { closeAssociation(association, reason: decision.reason) }
        }
    }

    func expireIdleAssociations(at now: MonotonicTime) {
        guard !associations.isEmpty, now >= nextSweep else { return }
        nextSweep = now + .seconds(5)
        for association in Array(associations.values)
        where now - association.lastUse >= Limits.associationIdle {
            closeAssociation(association, reason: .idle)
        }
    }
}

extension Endpoint {
    init?(_ ends: mesh_datagram_ends) {
        let endpoint = withUnsafeBytes(of: ends.peer) {
            Endpoint(raw: UnsafeRawBufferPointer(rebasing: $0[..<Int(min(28, ends.peer_size))]))
        }
        guard let endpoint else { return nil }
        self = endpoint
    }
}
