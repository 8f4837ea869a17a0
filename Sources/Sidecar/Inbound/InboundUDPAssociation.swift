// A peer's UDP association, delivered to the workload.

import Glibc
import Identity
import NIOCore
import Primitives
import SidecarProtocol
import SystemIO
import Transport

/// Delivers the datagrams from one port of a peer to a port of the workload, using a socket bound to the peer's address.
///
/// The workload may reply from a different port and continue the exchange there, as TFTP does (RFC 1350 §4). `LocalUDPDeliverySocket`
/// supports that.
///
/// Only the response to a datagram shows whether anything is listening. If a datagram to the workload's own address is refused
/// before any reply has arrived, it is resent to 127.0.0.1 in the workload's namespace, and then over IPv6. If all routes refuse
/// it, or a refusal comes later, the association is closed and the peer's workload is notified.
final class InboundUDPAssociation: SocketHandler, UDPAssociation {
    let handle: FlowHandle
    private var routes: ArraySlice<WorkloadDialRoute>
    /// A closure that returns the fallback routes to try when `routes` is empty. Nil once its result has been moved into `routes`.
    private var restOfRoutes: (() -> [WorkloadDialRoute])?
    private let events: SocketEventDispatcher
    private let sockets: NamespaceSocketThreads
    private unowned let callerPorts: UDPSourcePortTable
    private unowned let owner: any UDPAssociationOwner

    private var socket: LocalUDPDeliverySocket?
    /// The workload's endpoint that the current route leads to. Replies from other ports don't change this value.
    private(set) var destination: Endpoint?
    /// The source address and port under which this object is registered in `callerPorts`.
    private var source: Endpoint?
    /// A closure that sends a datagram to the given port of the workload through the TAP device. Nil if a socket is used instead.
    private var frames: (([UInt8], UInt16) -> Void)?
    /// The ports from which the workload has replied, other than the port that the peer originally addressed.
    private var others: Set<UInt16> = []
    /// The workload's port that receives the peer's datagrams. Nil if the peer now addresses a port that is neither the original
    /// one nor one from which the workload has replied.
    private var target: UInt16?
    private var link: (any StreamTransport)?
    private var stream = StreamID(number: 0)
    /// The datagrams to resend if the current route refuses them. Nil once the workload has replied.
    private var unanswered: [ByteBuffer]? = []
    private(set) var lastUse = MonotonicTime.current()
    private var isOver = false

    init(
        _ handle: FlowHandle, routes: WorkloadDialRoutes, events: SocketEventDispatcher,
        sockets: NamespaceSocketThreads, callerPorts: UDPSourcePortTable, owner: any UDPAssociationOwner
    ) {
        self.handle = handle
        self.routes = routes.first[...]
        restOfRoutes = routes.rest
        self.events = events
        self.sockets = sockets
        self.callerPorts = callerPorts
        self.owner = owner
    }

    /// Opens a socket for the next untried route, which is a pair of addresses for delivering datagrams to the workload. Returns
    /// false if all routes were tried.
    func openSocketForNextRoute() throws(SystemError) -> Bool {
        if routes.isEmpty, let rest = restOfRoutes {
            routes = rest()[...]
            restOfRoutes = nil
        }
        closeSocket()
        guard let route = routes.popFirst() else { return false }
        var kind = route.kind
        kind.use = .datagrams
        let socket = try sockets.takePooledSocket(kind)
        let shares =
            kind.location == .mesh && !callerPorts.hasAssociation(from: route.source, to: route.destination)
        if shares { Socket.set(.reuseAddress, on: socket) }
        let hasOwnPort = Socket.bind(socket, to: route.datagramSource) == 0
        var code: Int32 = 0
        if !hasOwnPort {
            Socket.set(.reuseAddress, to: 0, on: socket)
            code = Socket.bind(socket, to: Endpoint(route.source.address, 0))
        }
        guard code == 0 else {
            close(socket)
            throw SystemError("udp to \(route.destination)", code: code)
        }
        self.socket = LocalUDPDeliverySocket(socket, isIPv6: kind.isIPv6)
        guard self.socket != nil,
            events.watchLevelTriggered(SocketEventDispatcher.input, of: socket, for: self)
        else {
            let failure = SystemError("udp to \(route.destination)")
            closeSocket()
            throw failure
        }
        destination = route.destination
        target = route.destination.port
        if shares, hasOwnPort {
            source = route.source
            if callerPorts.add(self, from: route.source) { connectToDestination() }
        }
        return true
    }

    /// Sets up delivery without a socket: each datagram is passed to `frames`, which writes it to the TAP device.
    func openViaTAP(
        from source: Endpoint, to destination: Endpoint, send frames: @escaping ([UInt8], UInt16) -> Void
    ) {
        self.source = source
        self.destination = destination
        self.frames = frames
        target = destination.port
        callerPorts.add(self, from: source)
    }

    /// Connects the socket to `destination`, so that the socket receives replies only from there. Replies from elsewhere then go
    /// to another socket that is bound to the same source port.
    func connectToDestination() {
        if let socket, let destination { _ = Socket.connect(socket.descriptor, to: destination) }
    }

    private func closeSocket() {
        if let source { callerPorts.remove(self, from: source) }
        source = nil
        guard let socket = socket.take() else { return }
        events.removeHandler(socket.descriptor)
        close(socket.descriptor)
    }

    func attachToStream(_ link: any StreamTransport, _ stream: StreamID) {
        self.link = link
        self.stream = stream
    }

    // MARK: Receiving from the workload

    func handleEvents(_ happened: UInt32) {
        let room: UnsafeMutableRawBufferPointer = events.scratch
        // Limit the batch, so that other sockets get a turn.
        for _ in 0..<64 {
            switch socket?.receive(into: room) {
            case .datagram(let count, let port)?:
                forwardReply(ByteBuffer(bytes: room[..<count]), fromPort: port)
            case .refused?: return handlePortUnreachable()
            case .nothing?, nil:
                if happened & SocketEventDispatcher.failed != 0 { socket?.drainErrorQueue() }
                return
            }
        }
    }

    func forwardReply(_ bytes: ByteBuffer, fromPort port: UInt16) {
        guard !isOver, let destination else { return }
        if port != destination.port, !others.contains(port) {
            guard others.count < Limits.answeringPortsMaximum else { return }
            others.insert(port)
        }
        lastUse = MonotonicTime.current()
        unanswered = nil
        link?.writeDatagram(bytes, on: stream, port: others.isEmpty ? nil : port)
    }

    /// Handles a port-unreachable error: retries on the next route if the workload hasn't replied yet, or else closes the association.
    private func handlePortUnreachable() {
        guard let again = unanswered, (try? openSocketForNextRoute()) == true else {
            link?.resetStream(stream, .workloadRefused)
            return end(.workloadRefused)
        }
        unanswered = []
        for bytes in again { write(bytes) }
    }

    // MARK: Receiving from the peer

    func receive(_ bytes: ByteBuffer) {}

    func receiveDatagram(_ bytes: ByteBuffer) {
        guard !isOver else { return }
        lastUse = MonotonicTime.current()
        guard let frames else { return write(bytes) }
        if let target { frames(Array(bytes.readableBytesView), target) }
    }

    func setDatagramPort(_ port: UInt16) {
        target = port == destination?.port || others.contains(port) ? port : nil
    }

    private func write(_ bytes: ByteBuffer) {
        guard let socket, let destination, let target else { return }
        if let count = unanswered?.count, count < 4 {
            // Copy the bytes, because a slice would retain the session's whole read buffer.
            unanswered?.append(ByteBuffer(bytes: bytes.readableBytesView))
        }
        let isSent: Bool = bytes.withUnsafeReadableBytes {
            socket.send($0, to: Endpoint(destination.address, target))
        }
        if !isSent { handlePortUnreachable() }
    }

    func receiveEndOfStream() { receiveReset(.finished) }

    func receiveReset(_ reason: CloseReason) {
        guard !isOver else { return }
        end(reason)
    }

    func streamDidBecomeWritable() {}

    // MARK: Closing

    func cut(reason: CloseReason) {
        isOver = true
        closeSocket()
        link = nil
    }

    func expire() {
        guard !isOver else { return }
        link?.resetStream(stream, .idle)
        end(.idle)
    }

    private func end(_ reason: CloseReason) {
        guard !isOver else { return }
        cut(reason: reason)
        owner.flowEnded(self, reason)
    }
}
