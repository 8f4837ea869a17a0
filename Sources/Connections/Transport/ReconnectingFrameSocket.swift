// The client's end of a unix socket that carries length-prefixed frames.

import Identity
import NIOCore
import NIOPosix
import Primitives
import SystemIO

/// A connection that reconnects whenever it is lost, with a delay that starts at 10 ms and doubles up to 1 s by default. All work
/// runs on one event loop. Frames aren't queued while disconnected.
package final class ReconnectingFrameSocket {
    package enum Event {
        case connected
        case frame([UInt8])
        /// The connection was lost or couldn't be established. Another attempt follows, unless the socket has been closed.
        case disconnected(String)
    }

    private enum State {
        case idle
        case connecting
        case connected(any Channel)
        case waiting(Scheduled<Void>)
        case closed
    }

    private let path: String
    private let eventLoop: any EventLoop
    private let delayMaximum: TimeAmount
    private var state = State.idle
    private var delay = ReconnectingFrameSocket.delayMinimum
    private var connectedAt = NIODeadline.distantFuture
    private var report: ((Event) -> Void)?

    private static let delayMinimum = TimeAmount.milliseconds(10)

    /// Creates a client for the Unix socket at `path`.
    ///
    /// - Parameter report: the event handler, which is called on the event loop until `close`.
    package init(
        path: String, eventLoop: any EventLoop, delayMaximum: TimeAmount = .seconds(1),
        report: @escaping (Event) -> Void
    ) {
        self.path = path
        self.eventLoop = eventLoop
        self.delayMaximum = delayMaximum
        self.report = report
    }

    package func start() {
        eventLoop.preconditionInEventLoop()
        if case .idle = state { connect() }
    }

    /// Sends a frame. Returns false and drops the frame if there is no connection.
    @discardableResult
    package func send(_ body: [UInt8]) -> Bool {
        eventLoop.preconditionInEventLoop()
        guard case .connected(let channel) = state else { return false }
        channel.writeAndFlush(ByteBuffer(framing: body), promise: nil)
        return true
    }

    package func close() {
        eventLoop.preconditionInEventLoop()
        report = nil
        let last = state
        state = .closed
        switch last {
        case .connected(let channel): channel.close(promise: nil)
        case .waiting(let attempt): attempt.cancel()
        case .idle, .connecting, .closed: break
        }
    }

    // MARK: - Connecting and reconnecting

    private func connect() {
        state = .connecting
        let bound = NIOLoopBound(self, eventLoop: eventLoop)
        // Shorten the path if it is too long for a socket address. If its directory is missing, the attempt fails and is retried
        // as usual.
        let address = SocketPath(path)
        ClientBootstrap(group: eventLoop)
            .channelInitializer { channel in
                channel.eventLoop.makeCompletedFuture {
                    let decoder = LengthPrefixedDecoder(byteCountMaximum: Limits.nodeFrameBytesMaximum)
                    try channel.pipeline.syncOperations.addHandlers(
                        ByteToMessageHandler(decoder), FrameSocketHandler(socket: bound.value))
                }
            }
            .connect(unixDomainSocketPath: address?.short ?? path)
            .assumeIsolated()
            .whenComplete { result in
                address?.close()
                switch result {
                case .success(let channel): self.didConnect(channel)
                case .failure(let error): self.didLoseConnection("\(self.path): \(error)")
                }
            }
    }

    private func didConnect(_ channel: any Channel) {
        guard case .connecting = state else {
            channel.close(promise: nil)
            return
        }
        guard channel.isActive else {
            didLoseConnection("\(path): connection closed immediately")
            return
        }
        state = .connected(channel)
        connectedAt = .now()
        report?(.connected)
    }

    fileprivate func didLoseConnection(_ reason: String) {
        switch state {
        // Reset the backoff only after a connection that lasted a second, so that a server that closes connections immediately
        // isn't retried every 10 ms.
        case .connected where .now() - connectedAt >= .seconds(1):
            delay = ReconnectingFrameSocket.delayMinimum
        case .connecting, .connected: break
        case .idle, .waiting, .closed: return
        }
        state = .waiting(eventLoop.assumeIsolated().scheduleTask(in: delay) { self.connect() })
        delay = min(TimeAmount.nanoseconds(delay.nanoseconds * 2), delayMaximum)
        report?(.disconnected(reason))
    }

    fileprivate func didReceive(_ body: [UInt8]) {
        report?(.frame(body))
    }
}

private final class FrameSocketHandler: ChannelInboundHandler {
    typealias InboundIn = [UInt8]

    private let socket: ReconnectingFrameSocket
    private var reason = "the other end closed the connection"

    init(socket: ReconnectingFrameSocket) { self.socket = socket }

    func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        socket.didReceive(unwrapInboundIn(data))
    }

    func errorCaught(context: ChannelHandlerContext, error: any Error) {
        reason = "\(error)"
        context.close(promise: nil)
    }

    func channelInactive(context: ChannelHandlerContext) {
        socket.didLoseConnection(reason)
    }
}
