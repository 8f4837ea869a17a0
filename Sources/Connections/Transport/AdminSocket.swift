// An HTTP/1.1 server on a Unix socket that only its owner can open. Operators use it to query and control a mesh process.

import Glibc
import NIOCore
import NIOHTTP1
import NIOPosix
import Primitives
import SystemIO

package struct AdminRequest: Sendable {
    package enum Method: Hashable, Sendable { case get, post }
    package var method: Method
    /// The request's path, without the query string.
    package var path: String
    package var body: [UInt8]

    package init(method: Method, path: String, body: [UInt8]) {
        self.method = method
        self.path = path
        self.body = body
    }
}

package struct AdminResponse: Sendable {
    package var status: Int
    package var contentType: String
    package var body: [UInt8]

    package init(status: Int, contentType: String, body: [UInt8]) {
        self.status = status
        self.contentType = contentType
        self.body = body
    }

    package static func json(_ status: Int = 200, _ body: (inout JSONWriter) -> Void) -> AdminResponse {
        var writer = JSONWriter()
        writer.writeObject(body)
        return AdminResponse(
            status: status, contentType: "application/json",
            body: Array(writer.bytes) + [UInt8(ascii: "\n")])
    }

    package static func text(_ status: Int, _ text: String) -> AdminResponse {
        AdminResponse(
            status: status, contentType: "text/plain; charset=utf-8", body: Array(text.utf8))
    }
}

/// An HTTP server on a Unix socket, which answers requests with a closure that runs on the event loop.
package final class AdminSocket {
    package typealias Responder = (AdminRequest) -> AdminResponse
    /// A request handler that may respond asynchronously. It must call its callback exactly once, on the event loop.
    package typealias AsyncResponder = (AdminRequest, @escaping (AdminResponse) -> Void) -> Void

    private let path: String
    private let channel: any Channel

    private init(path: String, channel: any Channel) {
        self.path = path
        self.channel = channel
    }

    /// Opens the socket with mode 0600, replacing any socket that an earlier process left at `path`. Must be called on `loop`,
    /// where `respond` also runs.
    package static func open(
        path: String, on loop: any EventLoop, respond: @escaping Responder
    ) throws(SystemError) -> EventLoopFuture<AdminSocket> {
        try open(path: path, on: loop, answer: { request, answer in answer(respond(request)) })
    }

    /// Opens the socket with a handler that responds asynchronously.
    package static func open(
        path: String, on loop: any EventLoop, answer respond: @escaping AsyncResponder
    ) throws(SystemError) -> EventLoopFuture<AdminSocket> {
        let descriptor = try Socket.listenUnix(at: path, backlog: 64)
        let state = NIOLoopBound(AdminSocketSharedState(respond: respond), eventLoop: loop)
        return ServerBootstrap(group: loop)
            .childChannelInitializer { child in
                child.eventLoop.makeCompletedFuture {
                    guard state.value.admitConnection() else { throw ChannelError.operationUnsupported }
                    let pipeline = child.pipeline.syncOperations
                    try pipeline.configureHTTPServerPipeline(withErrorHandling: true)
                    try pipeline.addHandler(AdminHTTPHandler(state.value))
                }
            }
            .withBoundSocket(descriptor)
            .assumeIsolated()
            .map { AdminSocket(path: path, channel: $0) }
            .nonisolated()
    }

    /// Stops answering and removes the socket.
    package func close() {
        unlink(path)
        channel.close(promise: nil)
    }
}

/// The state that the connections of one socket share.
private final class AdminSocketSharedState {
    let respond: AdminSocket.AsyncResponder
    private var connectionCount = 0

    init(respond: @escaping AdminSocket.AsyncResponder) { self.respond = respond }

    func admitConnection() -> Bool {
        guard connectionCount < Limits.adminConnectionsMaximum else { return false }
        connectionCount += 1
        return true
    }

    func releaseConnection() { connectionCount -= 1 }
}

private final class AdminHTTPHandler: ChannelInboundHandler, RemovableChannelHandler {
    typealias InboundIn = HTTPServerRequestPart
    typealias OutboundOut = HTTPServerResponsePart

    private let state: AdminSocketSharedState
    private var head: HTTPRequestHead?
    private var body: [UInt8] = []
    private var isTooLong = false
    private var idle: Scheduled<Void>?

    init(_ state: AdminSocketSharedState) { self.state = state }

    func handlerRemoved(context: ChannelHandlerContext) {
        idle?.cancel()
        state.releaseConnection()
    }

    func handlerAdded(context: ChannelHandlerContext) { restartIdleTimer(context) }

    func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        switch unwrapInboundIn(data) {
        case .head(let head):
            self.head = head
            body = []
            isTooLong = false
        case .body(let part):
            isTooLong = isTooLong || body.count + part.readableBytes > Limits.adminBodyBytesMaximum
            if !isTooLong { body += part.readableBytesView }
        case .end:
            restartIdleTimer(context)
            guard let head else { return }
            self.head = nil
            // The client may have disconnected by the time the response is ready, which is harmless.
            let (channel, context) = (context.channel, context)
            handleRequest(head) { [self] response in
                guard channel.isActive else { return }
                send(response, keepsAlive: head.isKeepAlive, context: context)
            }
        }
    }

    func errorCaught(context: ChannelHandlerContext, error: any Error) {
        context.close(promise: nil)
    }

    private func handleRequest(_ head: HTTPRequestHead, _ answer: @escaping (AdminResponse) -> Void) {
        if isTooLong {
            return answer(.text(413, "the body is longer than \(Limits.adminBodyBytesMaximum) bytes"))
        }
        let path = String(head.uri.prefix { $0 != "?" })
        switch head.method {
        case .GET: state.respond(AdminRequest(method: .get, path: path, body: body), answer)
        case .POST: state.respond(AdminRequest(method: .post, path: path, body: body), answer)
        default:
            answer(.text(405, "method \(head.method.rawValue) is not allowed; use GET or POST"))
        }
    }

    private func send(_ response: AdminResponse, keepsAlive: Bool, context: ChannelHandlerContext) {
        restartIdleTimer(context)
        var headers = HTTPHeaders([
            ("content-type", response.contentType), ("content-length", "\(response.body.count)"),
        ])
        if !keepsAlive { headers.add(name: "connection", value: "close") }
        let head = HTTPResponseHead(
            version: .http1_1, status: HTTPResponseStatus(statusCode: response.status), headers: headers)
        context.write(wrapOutboundOut(.head(head)), promise: nil)
        let bytes = context.channel.allocator.buffer(bytes: response.body)
        context.write(wrapOutboundOut(.body(.byteBuffer(bytes))), promise: nil)
        let sent = context.writeAndFlush(wrapOutboundOut(.end(nil)))
        if !keepsAlive {
            let bound = NIOLoopBound(context, eventLoop: context.eventLoop)
            sent.whenComplete { _ in bound.value.close(promise: nil) }
        }
    }

    /// Restarts the timer that closes the connection after 30 idle seconds, so that abandoned connections don't exhaust the limit.
    private func restartIdleTimer(_ context: ChannelHandlerContext) {
        idle?.cancel()
        let bound = NIOLoopBound(context, eventLoop: context.eventLoop)
        idle = context.eventLoop.scheduleTask(in: .seconds(30)) { bound.value.close(promise: nil) }
    }
}
