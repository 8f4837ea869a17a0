// A connection to the node of another host: a NIO channel handler that drives a `NodeSession`.

import Glibc
import Identity
import NIOCore
import NodeLogic
import Primitives
import SidecarProtocol
import SystemIO
import Transport

/// Receives the events of a link to another node. All methods are called on the event loop.
protocol NeighbourLinkDelegate: AnyObject {
    func linkDidCompleteHandshake(_ link: NeighbourLink)
    func received(_ message: NodeMessage, from link: NeighbourLink)
    func receivedPeerClockTime(_ time: WallTime, from host: Certificate)
    /// Called once when the link has closed, with a reason for the log.
    func linkClosed(_ link: NeighbourLink, reason: String)
}

final class NeighbourLink: ChannelInboundHandler {
    typealias InboundIn = ByteBuffer
    typealias OutboundOut = ByteBuffer

    let neighbour: TopicTable.NeighbourConnectionID
    /// The `host:port` of the node that this node dialled; nil for an inbound connection.
    let seed: String?
    private(set) var session: NodeSession
    private weak var delegate: (any NeighbourLinkDelegate)?
    private var context: ChannelHandlerContext?
    private var timer: Scheduled<Void>?
    /// The reason why this side is closing the link, or nil if this side hasn't closed it.
    private var reason: String?
    /// Whether `close` was called. A connection that is still being opened is closed as soon as it becomes active.
    private var isClosing = false
    private(set) var wasEstablished = false
    private var hasHeardClock = false
    private var tellsClockAt = MonotonicTime.current() + Limits.pingDuration
    /// The encoded `ManagerChangeStatement`s (signed changes to the domain's set of managers) that this neighbour has sent.
    var statements: [[UInt8]] = []
    /// Whether the other host was removed from the domain. If so, the connection stays open only to tell that host of its removal.
    var isShownRemoval = false

    init(
        _ neighbour: TopicTable.NeighbourConnectionID, seed: String?, session: NodeSession,
        delegate: any NeighbourLinkDelegate
    ) {
        self.neighbour = neighbour
        self.seed = seed
        self.session = session
        self.delegate = delegate
    }

    /// The neighbour's description, for the log.
    var name: String {
        let address = context?.channel.remoteAddress.flatMap { Endpoint($0) }.map { "\($0)" } ?? "nowhere"
        let identity = session.peer?.identity.map { "\($0)" }
        return [identity, seed.map { "seed \($0)" } ?? address].compactMap { $0 }.joined(separator: ", ")
    }

    var isConnected: Bool { context != nil }

    /// The name of the host at the other end, or nil until it has authenticated.
    var hostName: String? {
        if case .host(let name)? = session.peer?.subject { name } else { nil }
    }

    /// The remote endpoint of the connection.
    var endpoint: Endpoint? { context?.channel.remoteAddress.flatMap { Endpoint($0) } }
    var address: IPAddress? { endpoint?.address }

    var localEndpoint: Endpoint? { context?.channel.localAddress.flatMap { Endpoint($0) } }
    var localAddress: IPAddress? { localEndpoint?.address }

    func isCertifiedByAny(_ issuers: Set<[UInt8]>) -> Bool {
        session.peerIssuer?.revocableKeyIDs.contains(where: issuers.contains) ?? false
    }

    func send(_ message: NodeMessage) {
        guard context != nil else { return }
        driveSessionAndFlushOutput { now throws(SessionError) in try session.send(message, at: now) }
    }

    func close(_ reason: String) {
        self.reason = reason
        isClosing = true
        context?.close(promise: nil)
    }

    // MARK: The channel

    func channelActive(context: ChannelHandlerContext) {
        self.context = context
        guard !isClosing else { return context.close(promise: nil) }
        driveSessionAndFlushOutput { _ throws(SessionError) in }
    }

    func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        let bytes = Array(unwrapInboundIn(data).readableBytesView)
        var messages: [NodeMessage] = []
        driveSessionAndFlushOutput { now throws(SessionError) in
            messages = try session.receive(bytes, at: now)
        }
        if session.isEstablished, !wasEstablished {
            wasEstablished = true
            delegate?.linkDidCompleteHandshake(self)
        }
        reportPeerClock()
        for message in messages {
            if case .clock(let time) = message, let host = session.peer {
                delegate?.receivedPeerClockTime(time, from: host)
            } else {
                delegate?.received(message, from: self)
            }
        }
    }

    /// Closes the link if its write buffer is full. A neighbour that reads too slowly gets the data again when it reconnects.
    func channelWritabilityChanged(context: ChannelHandlerContext) {
        guard !context.channel.isWritable else { return }
        close("the other node stopped reading")
    }

    func errorCaught(context: ChannelHandlerContext, error: any Error) {
        // Treat a reset during the handshake as a refusal, because a node closes a connection with an invalid first message
        // without reading it.
        let isRefused = !wasEstablished && (error as? IOError)?.errnoCode == ECONNRESET
        close(isRefused ? remoteCloseReason : "\(error)")
    }

    /// Reports the peer's clock from the handshake, even if clock skew made the handshake fail.
    private func reportPeerClock() {
        guard !hasHeardClock, let (host, time) = session.peerClock else { return }
        hasHeardClock = true
        delegate?.receivedPeerClockTime(time, from: host)
    }

    func channelInactive(context: ChannelHandlerContext) {
        reportPeerClock()
        timer?.cancel()
        timer = nil
        let delegate = delegate
        self.delegate = nil
        delegate?.linkClosed(self, reason: reason ?? remoteCloseReason)
        self.context = nil
    }

    /// The reason that is logged when the other node closes the link. The real cause is unknown: for example, a node tells an
    /// unauthenticated peer nothing.
    private var remoteCloseReason: String {
        wasEstablished
            ? "closed by the other node"
            : "closed by the other node during the handshake: see its node.log; it may belong"
                + " to another trust domain"
    }

    // MARK: The session

    /// Runs `body` on the session, closes the link if it throws, and then sends the session's output and sets its timer.
    private func driveSessionAndFlushOutput(_ body: (Now) throws(SessionError) -> Void) {
        do throws(SessionError) { try body(Now.current()) } catch { close("\(error)") }
        let output = session.takeOutput()
        if !output.isEmpty, let context {
            context.writeAndFlush(wrapOutboundOut(ByteBuffer(bytes: output)), promise: nil)
        }
        scheduleSessionTimer()
    }

    /// Sets a single timer for the session's next deadline. If the deadline has moved later, the timer is rescheduled when it fires.
    private func scheduleSessionTimer() {
        guard timer == nil, let context, let deadline = session.nextDeadline else { return }
        let duration = deadline - MonotonicTime.current()
        timer = context.eventLoop.assumeIsolated().scheduleTask(
            in: .nanoseconds(Int64(clamping: duration.nanoseconds) + 1_000_000)
        ) {
            self.timer = nil
            self.driveSessionAndFlushOutput { now throws(SessionError) in
                // Send the local time periodically. On an idle link, this message also serves as the keepalive.
                if self.session.isEstablished, !self.session.hasGuest, self.tellsClockAt <= now.monotonic {
                    self.tellsClockAt = now.monotonic + Limits.pingDuration
                    try self.session.send(.clock(now.wall), at: now)
                }
                try self.session.handleTimers(at: now)
            }
        }
    }
}
