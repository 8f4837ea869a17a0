// The program's connections to its own address, where it listens on 127.0.0.1 alone, or on another port than it serves.
//
// The kernel holds the first segment of such a connection. A listener is opened for it, and closed once it has accepted all that
// were let go: while it is open the program couldn't take the port for itself. The bytes never leave the workload's network.

import Glibc
import Identity
import NIOCore
import NIOPosix
import SystemIO
import Transport
import Workloads

final class OwnPorts {
    private final class Listener: SocketHandler {
        let socket: Int32
        /// Connections that were let go, and haven't been accepted.
        var expected = 0
        var timeout: Scheduled<Void>?
        var accept: () -> Void = {}

        init(_ socket: Int32) { self.socket = socket }
        func ready(_ events: UInt32) { accept() }
    }

    private let sockets: NamespaceThread
    private let events: SocketEvents
    private var listeners: [Endpoint: Listener] = [:]

    /// A connection that hasn't come by then has been given up.
    private static let timeout = TimeAmount.seconds(2)

    init(sockets: NamespaceThread, events: SocketEvents) {
        self.sockets = sockets
        self.events = events
    }

    func listens(at endpoint: Endpoint) -> Bool { listeners[endpoint] != nil }

    /// The kernel accepts one more connection to `endpoint` when this returns.
    func expect(at endpoint: Endpoint, leadingTo port: UInt16) throws(SystemError) {
        let listener: Listener
        if let open = listeners[endpoint] { listener = open } else { listener = try open(endpoint, port) }
        listener.expected += 1
        listener.timeout?.cancel()
        listener.timeout = events.eventLoop.assumeIsolated().scheduleTask(in: OwnPorts.timeout) {
            [unowned self] in
            listeners[endpoint]?.expected = 0
            accept(at: endpoint, port)
        }
    }

    private func open(_ endpoint: Endpoint, _ port: UInt16) throws(SystemError) -> Listener {
        let listener = Listener(try sockets.take(SocketKind(location: .workload, use: .marked)))
        guard Socket.bind(listener.socket, to: endpoint) == 0,
            Socket.listen(listener.socket, backlog: 1_024) == 0,
            events.watchAll(SocketEvents.input, of: listener.socket, for: listener)
        else {
            let failure = SystemError("listen(\(endpoint))")
            events.forget(listener.socket)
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
            if source?.address == endpoint.address { listener.expected -= 1 }
            lead(connection, from: source ?? endpoint, to: port, own: endpoint)
        }
        guard listener.expected <= 0 || errno != EAGAIN else { return }
        listeners[endpoint] = nil
        listener.timeout?.cancel()
        events.unwatch(listener.socket)
        close(listener.socket)
    }

    /// A peer's delivery may come by the listener, too. Each is seen as callers of 127.0.0.1 are: at its local half.
    private func lead(_ connection: Int32, from source: Endpoint, to port: UInt16, own: Endpoint) {
        var source = source
        if let number = source.address.v4,
            MeshRange(containing: own.address.v4 ?? 0).isDialled(IPv4Address(number: number))
        {
            source.address = IPAddress(v4: VirtualAddresses.localHalf(of: number))
        }
        let addresses = (port == own.port ? [] : [own.address]) + [IPAddress(v4: 0x7F00_0001)]
        let routes =
            addresses.map { WorkloadRoute.local($0, from: source, to: port) }
            + [.local(.loopbackV6, from: Endpoint(.loopbackV6, 0), to: port)]
        let loop = events.eventLoop
        WorkloadConnector(routes: WorkloadRoutes(routes), loop: loop, sockets: sockets) { outcome in
            guard case .connected(let server) = outcome else { return Socket.abort(connection) }
            ConnectionEnd.join(connection, server, on: loop)
        }.start()
    }
}

/// The handler of either of two connections that pass their bytes to each other.
private final class ConnectionEnd: ChannelInboundHandler {
    typealias InboundIn = ByteBuffer

    private weak var other: ConnectionEnd?
    private var context: ChannelHandlerContext?
    /// All that the other end has read has been written here.
    private var isFinished = false

    static func join(_ first: Int32, _ second: Int32, on loop: any EventLoop) {
        let ends = [ConnectionEnd(), ConnectionEnd()]
        (ends[0].other, ends[1].other) = (ends[1], ends[0])
        let bound = NIOLoopBound(ends, eventLoop: loop)
        let channels = [first, second].enumerated().map { index, socket in
            ClientBootstrap(group: loop)
                .channelOption(.autoRead, value: false)
                .channelOption(.allowRemoteHalfClosure, value: true)
                .channelInitializer { channel in
                    channel.eventLoop.makeCompletedFuture {
                        try channel.pipeline.syncOperations.addHandler(bound.value[index])
                    }
                }
                .withConnectedSocket(socket)
        }
        channels[0].and(channels[1]).whenComplete { result in
            for end in bound.value {
                if case .success = result { end.context?.read() } else { end.context?.close(promise: nil) }
            }
        }
    }

    func handlerAdded(context: ChannelHandlerContext) { self.context = context }

    func handlerRemoved(context: ChannelHandlerContext) {
        self.context = nil
        // The other one may still have bytes to write.
        guard let rest = other?.context else { return }
        let channel = rest.channel
        rest.writeAndFlush(NIOAny(ByteBuffer())).whenComplete { _ in channel.close(promise: nil) }
    }

    func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        other?.context?.write(data, promise: nil)
    }

    /// Reads on once the other end has taken it all.
    func channelReadComplete(context: ChannelHandlerContext) {
        let channel = context.channel
        other?.context?.writeAndFlush(NIOAny(ByteBuffer())).whenSuccess { channel.read() }
    }

    func userInboundEventTriggered(context: ChannelHandlerContext, event: Any) {
        guard event as? ChannelEvent == .inputClosed, let other else { return }
        other.context?.writeAndFlush(NIOAny(ByteBuffer())).assumeIsolated().whenComplete { [self] _ in
            other.isFinished = true
            other.context?.close(mode: isFinished ? .all : .output, promise: nil)
        }
    }

    func errorCaught(context: ChannelHandlerContext, error: any Error) { context.close(promise: nil) }
}
