import Identity
import Logging
import NIOCore
import Primitives
import SidecarProtocol
import Transport

/// The connection from a machine or container that is joining the domain. The connection carries one request and one answer.
final class JoinConnection: ChannelInboundHandler {
    typealias InboundIn = ByteBuffer
    typealias OutboundOut = ByteBuffer
    /// A callback that receives the response and its encoded message, or nil to close the connection without a response.
    typealias Reply = ((answer: JoinAnswer, message: [UInt8])?) -> Void

    private let logger: Logger
    /// The handler for the connection's single request. Nil once the request has arrived.
    private var respond: (([UInt8], @escaping Reply) -> Void)?
    private var session: JoinSession
    private var timer: Scheduled<Void>?

    init(_ secret: InvitationSecret, logger: Logger, respond: @escaping ([UInt8], @escaping Reply) -> Void) {
        self.logger = logger
        self.respond = respond
        session = JoinSession(answering: secret, ephemeral: HostCredentialRenewer.makeEphemeralKey())
    }

    func channelActive(context: ChannelHandlerContext) {
        let channel = context.channel
        timer = context.eventLoop.assumeIsolated().scheduleTask(
            in: .nanoseconds(Int64(Limits.joinDuration.nanoseconds))
        ) { channel.close(promise: nil) }
    }

    func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        let name: String = context.channel.remoteAddress.flatMap { Endpoint($0) }.map { "\($0)" } ?? "nowhere"
        let messages: [[UInt8]]
        do throws(SessionError) {
            messages = try session.receive(Array(unwrapInboundIn(data).readableBytesView))
        } catch {
            logger.notice("refused a join request from \(name): \(error)")
            return context.close(promise: nil)
        }
        flush(context)
        guard let message = messages.first, let respond = respond.take() else { return }
        respond(message) { [self] reply in
            guard context.channel.isActive else { return }
            guard let reply else {
                logger.notice("malformed join request from \(name)")
                return context.close(promise: nil)
            }
            send(reply.message, context)
            switch reply.answer {
            case .admitted(let grant, _, _):
                logger.notice("\(grant.issuer.identity?.description ?? "a host") joined from \(name)")
            case .refused(let reason): logger.notice("refused a join request from \(name): \(reason)")
            }
        }
    }

    private func send(_ message: [UInt8], _ context: ChannelHandlerContext) {
        do throws(SessionError) { try session.send(message) } catch {
            logger.error("cannot encrypt the response to a join request: \(error)")
        }
        flush(context)
    }

    private func flush(_ context: ChannelHandlerContext) {
        let output = session.takeOutput()
        guard !output.isEmpty else { return }
        context.writeAndFlush(wrapOutboundOut(ByteBuffer(bytes: output)), promise: nil)
    }

    func errorCaught(context: ChannelHandlerContext, error: any Error) { context.close(promise: nil) }

    func channelInactive(context: ChannelHandlerContext) { timer?.cancel() }
}

extension Limits {
    /// The maximum lifetime of a joining host's connection.
    static let joinDuration = MonotonicTime.Duration.seconds(20)
}
