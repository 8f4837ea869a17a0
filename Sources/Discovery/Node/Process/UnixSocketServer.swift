// A listening Unix socket whose connections carry length-prefixed frames. Both the node and the issuer use it.

import CLinuxShims
import Glibc
import Identity
import NIOCore
import NIOPosix
import Primitives
import SystemIO
import Transport

/// The process that connected, as the kernel reports it.
struct PeerProcessCredentials: Hashable, Sendable {
    let userID: UInt32
    let processID: Int32
}

/// The reason why a process can't be watched for its exit.
enum ProcessWatchError: Error, Equatable, CustomStringConvertible {
    case hasEnded
    /// The node has run out of a resource, such as descriptors or memory. The value is the errno.
    case lacks(Int32)

    init(_ code: Int32) {
        self = [EMFILE, ENFILE, ENOMEM, ENOSPC].contains(code) ? .lacks(code) : .hasEnded
    }

    var description: String {
        switch self {
        case .hasEnded: "has exited"
        case .lacks(let code):
            "cannot be monitored by this host's node: \(String(cString: strerror(code))); stop the node"
                + " (`mesh node stop`), and restart it with a higher open file limit (ulimit -n)"
        }
    }
}

/// An accepted client connection. Must be used on the server's event loop.
final class AcceptedConnection {
    let number: UInt64
    let peer: PeerProcessCredentials
    private let channel: any Channel

    fileprivate init(number: UInt64, peer: PeerProcessCredentials, channel: any Channel) {
        self.number = number
        self.peer = peer
        self.channel = channel
    }

    func send(_ body: [UInt8]) {
        channel.writeAndFlush(ByteBuffer(framing: body), promise: nil)
    }

    /// Closes the connection after the data already sent has been written.
    func close() {
        let channel = channel
        channel.writeAndFlush(ByteBuffer()).whenComplete { _ in channel.close(promise: nil) }
    }

    /// Calls `body` with the connection's socket descriptor. Returns nil if the connection is closed.
    func withSocket<Result>(_ body: (Int32) -> Result) -> Result? {
        try? channel.pipeline.syncOperations.withUnsafeTransportIfAvailable(
            of: NIOBSDSocket.Handle.self, body)
    }

    /// Returns a pidfd for the peer's process, which becomes readable when that process exits.
    func openPidfd() throws(ProcessWatchError) -> Int32 {
        let result = try? channel.pipeline.syncOperations.withUnsafeTransportIfAvailable(
            of: NIOBSDSocket.Handle.self
        ) { socket in
            let pidfd = mesh_peer_pidfd(socket)
            return (pidfd, pidfd < 0 ? errno : 0)
        }
        guard let (pidfd, code) = result else { throw .hasEnded }
        guard pidfd >= 0 else { throw ProcessWatchError(code) }
        return pidfd
    }
}

/// Handles a server's connections; called on its event loop.
protocol ServerConnectionDelegate: AnyObject {
    func clientDidConnect(_ connection: AcceptedConnection)
    func didReceiveFrame(_ frame: [UInt8], from connection: AcceptedConnection)
    /// Called once for each connection that was reported to `clientDidConnect`, with a reason for the log.
    func clientDidDisconnect(_ connection: AcceptedConnection, reason: String)
}

/// Accepts connections on a socket that is already listening. Connections beyond the concurrency limit are closed.
final class UnixSocketServer {
    private let eventLoop: any EventLoop
    private let connectionCountMaximum: Int
    private unowned let delegate: any ServerConnectionDelegate
    private let idleMemory: IdleMemoryReleaser
    private(set) var connectionCount = 0
    /// The number of the most recently accepted connection.
    private(set) var lastNumber: UInt64 = 0

    init(
        eventLoop: any EventLoop, connectionCountMaximum: Int, delegate: any ServerConnectionDelegate
    ) {
        self.eventLoop = eventLoop
        self.connectionCountMaximum = connectionCountMaximum
        self.delegate = delegate
        idleMemory = IdleMemoryReleaser(eventLoop: eventLoop)
    }

    /// Starts accepting connections.
    ///
    /// - Parameter listener: the listening socket. The channel takes ownership of this descriptor and closes it.
    func startAccepting(on listener: Int32) -> EventLoopFuture<any Channel> {
        let bound = NIOLoopBound(self, eventLoop: eventLoop)
        return ServerBootstrap(group: eventLoop)
            .childChannelOption(.maxMessagesPerRead, value: 1)
            .childChannelOption(
                .writeBufferWaterMark,
                value: .init(low: 1, high: Limits.nodeClientQueueBytesMaximum)
            )
            .childChannelInitializer { channel in
                channel.eventLoop.makeCompletedFuture { try bound.value.accept(channel) }
            }
            .withBoundSocket(listener)
    }

    private func accept(_ channel: any Channel) throws {
        guard connectionCount < connectionCountMaximum else { throw ConnectionRefusalError.tooMany }
        let pipeline = channel.pipeline.syncOperations
        let peer = try pipeline.withUnsafeTransportIfAvailable(of: NIOBSDSocket.Handle.self) { socket in
            guard let (processID, userID) = Socket.peerCredentials(of: socket) else {
                throw ConnectionRefusalError.unknownPeer
            }
            return PeerProcessCredentials(userID: userID, processID: processID)
        }
        guard let peer else { throw ConnectionRefusalError.unknownPeer }
        lastNumber += 1
        let connection = AcceptedConnection(number: lastNumber, peer: peer, channel: channel)
        let decoder = LengthPrefixedDecoder(byteCountMaximum: Limits.nodeFrameBytesMaximum)
        try pipeline.addHandlers(
            ByteToMessageHandler(decoder),
            ServerConnectionHandler(connection: connection, server: self, delegate: delegate))
    }

    fileprivate func recordConnectionOpened() { connectionCount += 1 }
    fileprivate func scheduleIdleMemoryRelease() { idleMemory.recordActivity() }
    fileprivate func recordConnectionClosed() { connectionCount -= 1 }
}

private enum ConnectionRefusalError: Error {
    case tooMany
    case unknownPeer
}

private final class ServerConnectionHandler: ChannelInboundHandler {
    typealias InboundIn = [UInt8]

    private let connection: AcceptedConnection
    private let server: UnixSocketServer
    private let delegate: any ServerConnectionDelegate
    private var isOpen = false
    private var reason = "closed by the client"

    init(connection: AcceptedConnection, server: UnixSocketServer, delegate: any ServerConnectionDelegate) {
        self.connection = connection
        self.server = server
        self.delegate = delegate
    }

    func channelActive(context: ChannelHandlerContext) {
        isOpen = true
        server.recordConnectionOpened()
        delegate.clientDidConnect(connection)
    }

    func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        server.scheduleIdleMemoryRelease()
        delegate.didReceiveFrame(unwrapInboundIn(data), from: connection)
    }

    /// Closes the connection of a client that doesn't read its responses, before its queue grows past the limit.
    func channelWritabilityChanged(context: ChannelHandlerContext) {
        guard !context.channel.isWritable else { return }
        reason = "the client stopped reading"
        context.close(promise: nil)
    }

    func errorCaught(context: ChannelHandlerContext, error: any Error) {
        reason = "\(error)"
        context.close(promise: nil)
    }

    func channelInactive(context: ChannelHandlerContext) {
        guard isOpen else { return }
        isOpen = false
        server.recordConnectionClosed()
        delegate.clientDidDisconnect(connection, reason: reason)
    }
}
