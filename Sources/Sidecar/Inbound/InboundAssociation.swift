// A peer's UDP association, delivered to the workload.

import Glibc
import Identity
import NIOCore
import NIOPosix
import Primitives
import SidecarProtocol
import SystemIO
import Transport

/// Datagrams of one peer's port to a port of the workload, on a socket bound to the peer's address.
///
/// The workload may answer from another port than was asked, and hear the peer there from then on, as TFTP
/// does (RFC 1350 §4). So the socket isn't connected; the kernel is told to report refusals all the same.
///
/// Whether anything listens is known only from the answer to a datagram. One that is refused through M
/// before anything came back goes to 127.0.0.1 inside W, where the workload may listen instead; one that
/// is refused there too, and by IPv6, or later, ends the association, and the peer's workload hears of it.
final class InboundAssociation: ChannelInboundHandler, Association {
    typealias InboundIn = AddressedEnvelope<ByteBuffer>

    let handle: FlowHandle
    private var routes: ArraySlice<WorkloadRoute>
    /// Makes the fallback routes; nil once they are in `routes`.
    private var restOfRoutes: (() -> [WorkloadRoute])?
    private let loop: any EventLoop
    private let sockets: NamespaceThread
    private unowned let callerPorts: CallerPorts
    private unowned let owner: any DatagramOwner

    private var context: ChannelHandlerContext?
    /// The port that was asked.
    private(set) var destination: Endpoint?
    /// This association's key in `callerPorts`.
    private var source: Endpoint?
    /// Writes a datagram for a port of the workload into its TAP; nil where there is a socket.
    private var frames: (([UInt8], UInt16) -> Void)?
    private var descriptor: Int32 = -1
    /// Other ports of the workload that have answered.
    private var others: [UInt16: SocketAddress] = [:]
    /// Where the peer's datagrams go; nil where it names a port that hasn't answered.
    private var target: SocketAddress?
    private var link: (any StreamLink)?
    private var stream = StreamID(number: 0)
    /// Datagrams to send again on the next route; nil once the workload has answered.
    private var unanswered: [ByteBuffer]? = []
    /// Datagrams that came before NIO had the socket.
    private var held: [ByteBuffer] = []
    private(set) var lastUse = MonotonicTime.current()
    private var isOver = false

    init(
        _ handle: FlowHandle, routes: WorkloadRoutes, loop: any EventLoop,
        sockets: NamespaceThread, callerPorts: CallerPorts, owner: any DatagramOwner
    ) {
        self.handle = handle
        self.routes = routes.first[...]
        restOfRoutes = routes.rest
        self.loop = loop
        self.sockets = sockets
        self.callerPorts = callerPorts
        self.owner = owner
    }

    /// Opens the socket of the next route. False where none is left.
    func open() throws(SystemError) -> Bool {
        if routes.isEmpty, let rest = restOfRoutes {
            routes = rest()[...]
            restOfRoutes = nil
        }
        releasePort()
        guard let route = routes.popFirst() else { return false }
        var kind = route.kind
        kind.use = .datagrams
        let socket = try sockets.take(kind)
        let shares = kind.location == .mesh && !callerPorts.isTaken(from: route.source, to: route.destination)
        if shares { Socket.set(.reuseAddress, on: socket) }
        let hasOwnPort = Socket.bind(socket, to: route.source) == 0
        var code: Int32 = 0
        if !hasOwnPort {
            Socket.set(.reuseAddress, to: 0, on: socket)
            code = Socket.bind(socket, to: Endpoint(route.source.address, 0))
        }
        if code == 0 { code = InboundAssociation.reportRefusals(socket, isIPv6: kind.isIPv6) }
        guard code == 0 else {
            close(socket)
            throw SystemError("udp to \(route.destination)", code: code)
        }
        destination = route.destination
        target = route.destination.socketAddress
        descriptor = socket
        if shares, hasOwnPort {
            source = route.source
            if callerPorts.add(self, from: route.source) { narrow() }
        }
        DatagramListener.serve(socket, self, on: loop)
        return true
    }

    /// Delivers by frames instead of a socket.
    func open(from source: Endpoint, to destination: Endpoint, frames: @escaping ([UInt8], UInt16) -> Void) {
        self.source = source
        self.destination = destination
        self.frames = frames
        target = destination.socketAddress
        callerPorts.add(self, from: source)
    }

    /// Another socket has the same port from now on, and gets all but the answers of the port that was asked.
    func narrow() {
        if let destination { _ = Socket.connect(descriptor, to: destination) }
    }

    private func releasePort() {
        if let source { callerPorts.remove(self, from: source) }
        source = nil
    }

    /// The kernel tells of refused datagrams on a socket that isn't connected only where it is asked to.
    private static func reportRefusals(_ socket: Int32, isIPv6: Bool) -> Int32 {
        Socket.set(isIPv6 ? .ipv6ReceiveErrors : .receiveErrors, on: socket) ? 0 : errno
    }

    func join(_ link: any StreamLink, _ stream: StreamID) {
        self.link = link
        self.stream = stream
    }

    // MARK: From the workload

    func handlerAdded(context: ChannelHandlerContext) {
        self.context = context
        if isOver { return context.close(promise: nil) }
        for bytes in held { write(bytes) }
        held = []
        context.flush()
    }

    func handlerRemoved(context: ChannelHandlerContext) {
        if self.context === context { self.context = nil }
    }

    func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        let datagram = unwrapInboundIn(data)
        if let port = Endpoint(datagram.remoteAddress)?.port { answer(datagram.data, fromPort: port) }
    }

    func answer(_ bytes: ByteBuffer, fromPort port: UInt16) {
        guard !isOver, let destination else { return }
        if port != destination.port, others[port] == nil {
            guard others.count < Limits.answeringPortsMaximum else { return }
            others[port] = Endpoint(destination.address, port).socketAddress
        }
        lastUse = MonotonicTime.current()
        unanswered = nil
        link?.writeDatagram(bytes, on: stream, port: others.isEmpty ? nil : port)
    }

    func errorCaught(context: ChannelHandlerContext, error: any Error) {
        guard context === self.context else { return }
        // A reported error stays with the socket, and wakes the loop, until it is read.
        var byte: UInt8 = 0
        while recv(descriptor, &byte, 1, Int32(MSG_ERRQUEUE) | Int32(MSG_DONTWAIT)) >= 0 {}
        guard !isOver, let error = error as? IOError, error.errnoCode == ECONNREFUSED else {
            return
        }
        if let again = unanswered, (try? openNext(again)) == true { return }
        link?.reset(stream, .workloadRefused)
        end(.workloadRefused)
    }

    private func openNext(_ again: [ByteBuffer]) throws(SystemError) -> Bool {
        let old = context
        context = nil
        held = again
        unanswered = []
        defer { old?.close(promise: nil) }
        return try open()
    }

    // MARK: From the peer

    func receive(_ bytes: ByteBuffer) {}

    func receiveDatagram(_ bytes: ByteBuffer) {
        guard !isOver else { return }
        lastUse = MonotonicTime.current()
        if let frames {
            if let port = target?.port { frames(Array(bytes.readableBytesView), UInt16(port)) }
        } else if context == nil {
            if held.count < Limits.waitingDatagramsMaximum { held.append(bytes) }
        } else {
            write(bytes)
        }
    }

    func datagramsFollow(ofPort port: UInt16) {
        target = port == destination?.port ? destination?.socketAddress : others[port]
    }

    func receiveComplete() { context?.flush() }

    private func write(_ bytes: ByteBuffer) {
        guard let context, context.channel.isWritable, let target else { return }
        if let count = unanswered?.count, count < 4 {
            unanswered?.append(ByteBuffer(bytes: bytes.readableBytesView))
        }
        context.write(
            NIOAny(AddressedEnvelope(remoteAddress: target, data: bytes)), promise: nil)
    }

    func receiveEnd() { receiveReset(.finished) }

    func receiveReset(_ reason: CloseReason) {
        guard !isOver else { return }
        end(reason)
    }

    func becameSendable() {}

    // MARK: The end

    func cut(_ reason: CloseReason) {
        isOver = true
        releasePort()
        link = nil
        context?.close(promise: nil)
    }

    func expire() {
        guard !isOver else { return }
        link?.reset(stream, .idle)
        end(.idle)
    }

    private func end(_ reason: CloseReason) {
        cut(reason)
        owner.flowEnded(self, reason)
    }
}
