// Forwards a published UDP port to another workload. Each client becomes a UDP association, like a socket of the local program.

import CLinuxShims
import Glibc
import Identity
import NIOCore
import Primitives
import SidecarLogic
import SidecarProtocol
import Transport
import Workloads

/// Handles the datagrams of one published UDP port. Must be used only on the event loop.
final class PublishedUDPPort: SocketHandler {
    private let socket: Int32
    private var line: PortPublication
    private unowned let driver: SidecarDriver
    /// Maps each active UDP client to the destination and source addresses with which replies are sent to that client.
    private var ends: [Endpoint: mesh_datagram_ends] = [:]
    /// The addresses of the datagram that is being handled.
    private var current = mesh_datagram_ends()
    /// Up to 1,024 client addresses that were refused since the rules last changed. They are remembered so that each address's
    /// refusal is recorded only once.
    private var refused: Set<IPAddress> = []

    private(set) lazy var listener = DatagramListener(Endpoint(IPAddress(v4: 0), line.port.port), owner: self)
    {
        [unowned self] bytes, client in
        guard var ends = ends[client] else { return }
        _ = mesh_answer_datagram(socket, bytes, bytes.count, &ends)
    }

    init(_ socket: Int32, _ line: PortPublication, _ driver: SidecarDriver) {
        self.socket = socket
        self.line = line
        self.driver = driver
        _ = driver.socketEvents.watchLevelTriggered(SocketEventDispatcher.input, of: socket, for: self)
    }

    func updatePortConfiguration(_ line: PortPublication) {
        self.line = line
        refused = []
    }

    func handleEvents(_ events: UInt32) {
        let room = driver.socketEvents.scratch
        for _ in 0..<64 {
            let count = mesh_receive_datagram(socket, room.baseAddress, room.count, &current)
            guard count >= 0 else { return }
            guard let client = Endpoint(current), ends[client] != nil || isClientAllowed(client) else {
                continue
            }
            listener.handleDatagram(ByteBuffer(bytes: room[..<count]), from: client)
        }
    }

    private func isClientAllowed(_ client: Endpoint) -> Bool {
        let decision = driver.core.portProxyRules.clientAdmissionDecision(line, client: client.address)
        if !decision.isAllowed, refused.count < 1_024, refused.insert(client.address).inserted {
            let report = OutsideClientEventReport(
                .refused(decision.reason), client: client, port: ServicePort(line.target, .udp),
                rule: decision.rule, callee: line.callee)
            driver.submitToCore(.cameToPortProxy([report]))
        }
        return decision.isAllowed
    }
}

extension PublishedUDPPort: UDPAssociationOwner {
    func addAssociationIfWithinLimits<Made: WorkloadFlowHandler>(_ make: (FlowHandle) -> Made) -> Made? {
        driver.datagrams.addAssociationIfWithinLimits(make)
    }

    func handleNewAssociation(_ association: OutboundUDPAssociation, source: Endpoint, destination: Endpoint)
    {
        ends[source] = current
        // The closure captures `self` strongly, which keeps this object alive as long as the client's UDP association lasts.
        driver.ports.addClient(association.handle, of: line) { self.ends[source] = nil }
        driver.submitToCore(.clientCame(association.handle, source, by: line))
    }

    func flowEnded(_ flow: any WorkloadFlowHandler, _ reason: CloseReason) {
        driver.router.flowEnded(flow, reason)
    }

    /// Returns nil. If the target workload replies from a port other than the one addressed, the host has no socket from which to
    /// send that reply.
    func findOrOpenListenerForReply(at endpoint: Endpoint) -> DatagramListener? { nil }

    func removeListener(_ listener: DatagramListener) {}

    /// Does nothing. No datagram has to wait here, because a published port is served whenever its socket is open.
    func holdDatagramForUnservedEndpoint(_ bytes: ByteBuffer, from source: Endpoint, to destination: Endpoint)
    {}

    func sendPortUnreachable(source: Endpoint, destination: Endpoint) {}
}
