// A minimal HTTP/1.1 client that sends a single POST request to a service on the host's network.

import NIOCore
import NIOHTTP1
import NIOPosix
import Primitives

package struct HTTPPostResponse: Sendable {
    package var status: Int
    /// The value of the `Retry-After` header, if it is a number of seconds.
    package var retryAfter: UInt64?
    package var body: [UInt8] = []
}

package struct HTTPPost {
    package var address: SocketAddress
    /// The value of the `Host` header, such as `127.0.0.1:4318`.
    package var authority: String
    package var path: String
    package var contentType: String
    package var body: [UInt8]

    package init(
        address: SocketAddress, authority: String, path: String, contentType: String, body: [UInt8]
    ) {
        self.address = address
        self.authority = authority
        self.path = path
        self.contentType = contentType
        self.body = body
    }

    /// Sends the request over a new connection, which is closed afterwards. Must be called on `loop`.
    ///
    /// `completion` is called once on that loop, with the response, or with nil if the connection failed or no response arrived.
    /// `timeout` applies separately to connecting and to the response.
    package func send(
        on loop: any EventLoop, timeout: MonotonicTime.Duration,
        completion: @escaping (HTTPPostResponse?) -> Void
    ) {
        let time = TimeAmount.nanoseconds(Int64(clamping: timeout.nanoseconds))
        let bound = NIOLoopBound((self, HTTPPostCompletion(completion)), eventLoop: loop)
        ClientBootstrap(group: loop)
            .connectTimeout(time)
            .channelInitializer { channel in
                channel.eventLoop.makeCompletedFuture {
                    let (post, state) = bound.value
                    try channel.pipeline.syncOperations.addHTTPClientHandlers()
                    try channel.pipeline.syncOperations.addHandler(HTTPPostHandler(post, state))
                }
            }
            .connect(to: address)
            .whenComplete { result in
                switch result {
                case .success(let channel):
                    loop.scheduleTask(in: time) { channel.close(promise: nil) }
                case .failure: bound.value.1.finish(nil)
                }
            }
    }
}

private final class HTTPPostCompletion {
    private var completion: ((HTTPPostResponse?) -> Void)?

    init(_ completion: @escaping (HTTPPostResponse?) -> Void) { self.completion = completion }

    func finish(_ answer: HTTPPostResponse?) {
        completion?(answer)
        completion = nil
    }
}

private final class HTTPPostHandler: ChannelInboundHandler {
    typealias InboundIn = HTTPClientResponsePart
    typealias OutboundOut = HTTPClientRequestPart

    private let post: HTTPPost
    private let state: HTTPPostCompletion
    private var answer: HTTPPostResponse?

    init(_ post: HTTPPost, _ state: HTTPPostCompletion) {
        self.post = post
        self.state = state
    }

    func channelActive(context: ChannelHandlerContext) {
        let headers = HTTPHeaders([
            ("host", post.authority), ("content-type", post.contentType),
            ("content-length", "\(post.body.count)"), ("connection", "close"),
        ])
        let head = HTTPRequestHead(version: .http1_1, method: .POST, uri: post.path, headers: headers)
        context.write(wrapOutboundOut(.head(head)), promise: nil)
        let body = context.channel.allocator.buffer(bytes: post.body)
        context.write(wrapOutboundOut(.body(.byteBuffer(body))), promise: nil)
        context.writeAndFlush(wrapOutboundOut(.end(nil)), promise: nil)
    }

    func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        switch unwrapInboundIn(data) {
        case .head(let head):
            guard head.status.code >= 200 else { return }
            answer = HTTPPostResponse(
                status: Int(head.status.code),
                retryAfter: head.headers.first(name: "retry-after").flatMap { UInt64($0) })
        case .body(let bytes):
            answer?.body += Array(bytes.readableBytesView)
            if answer?.body.count ?? 0 > Limits.postAnswerBytesMaximum { context.close(promise: nil) }
        case .end: context.close(promise: nil)
        }
    }

    func errorCaught(context: ChannelHandlerContext, error: any Error) { context.close(promise: nil) }

    /// Completes the request when the connection closes. A response whose head has arrived is reported even if its body is incomplete.
    func channelInactive(context: ChannelHandlerContext) { state.finish(answer) }
}
