// Hosts that come by an invitation: the node talks to them, and its issuer decides.
//
// Theory of operation
//
//   `mesh invite` tells this process the invitation's secret, and the issuer its proof and what it is for. A joining host that knows the
//   secret gets a session, hands in its request, and gets the issuer's answer. A secret is on the disk while somebody may still
//   come by it, so that the join token is good for its time whatever becomes of this process. After that it stays in memory for
//   an hour: a late joining host is told so.

import Glibc
import Identity
import Logging
import NIOCore
import NIOPosix
import Primitives
import SidecarProtocol
import SystemIO
import Transport
import Workloads

/// On one event loop.
final class JoinServer {
    private struct Invitation {
        let secret: InvitationSecret
        let until: MonotonicTime
        var isUsedUp = false
    }

    private var invitations: [TrustDomainID: Invitation] = [:]
    private var guestSecrets: GuestSecrets
    private let file: String
    private let issuerSocket: String
    private let logger: Logger
    private let eventLoop: any EventLoop
    /// Fires when the next secret is to be removed from the disk.
    private var timer: Scheduled<Void>?

    init(_ paths: MeshPaths, logger: Logger, on eventLoop: any EventLoop) {
        file = paths.invitationSecretsFile
        issuerSocket = paths.issuerSocket
        self.logger = logger
        self.eventLoop = eventLoop
        guestSecrets = GuestSecrets(paths)
        restore(at: Now.current())
        do throws(FileError) { try guestSecrets.restore() } catch {
            logger.error("guests cannot join: \(error)")
        }
    }

    /// Returns once it is on the disk.
    ///
    /// - Parameter duration: nil for a guest token, whose lifetime only the issuer checks.
    func expect(_ secret: InvitationSecret, for duration: MonotonicTime.Duration?, at now: Now)
        throws(FileError)
    {
        guard let duration else { return try guestSecrets.add(secret) }
        invitations = invitations.filter { now.monotonic < $0.value.until + Limits.invitationMemory }
        invitations[secret.place] = Invitation(secret: secret, until: now.monotonic + duration)
        do throws(FileError) { try save(at: now) } catch {
            invitations[secret.place] = nil
            throw error
        }
        logger.info("accepting a join token for \(duration.milliseconds / 1000) s")
    }

    /// No other host may join with this secret.
    fileprivate func useUp(_ secret: InvitationSecret) {
        invitations[secret.place]?.isUsedUp = true
        tidy()
    }

    // MARK: The disk

    private func restore(at now: Now) {
        do {
            let bytes = try FileBytes.readPrivate(file, limit: Limits.hostsFileBytesMaximum, isSecret: true)
            guard let bytes else { return }
            for saved in try SavedInvitation.list(bytes) {
                invitations[saved.secret.place] = Invitation(
                    secret: saved.secret, until: saved.end.time(in: Now.boot, at: now))
            }
        } catch { logger.error("earlier join tokens are no longer valid: \(error)") }
        tidy()
    }

    private func tidy() {
        do throws(FileError) { try save(at: Now.current()) } catch { logger.error("\(error)") }
    }

    private func save(at now: Now) throws(FileError) {
        timer?.cancel()
        timer = nil
        let open = invitations.values.filter { !$0.isUsedUp && now.monotonic < $0.until }
        guard let next = open.map(\.until).min() else { return try FileBytes.remove(file) }
        timer = eventLoop.assumeIsolated().scheduleTask(
            in: .nanoseconds(Int64(clamping: (next - now.monotonic).nanoseconds))
        ) { self.tidy() }
        try Directory.makePrivate(Directory.parent(of: file))
        let saved = open.map {
            SavedInvitation($0.secret, until: InvitationEnd($0.until, in: Now.boot, at: now))
        }
        try FileBytes.replace(file, with: SavedInvitation.encoded(saved))
    }

    // MARK: Connections

    func add(to keys: inout FirstFlightKeys) {
        for (place, secret) in guestSecrets.all { keys.add([secret.tagKey], for: .invitation, of: place) }
        for (place, entry) in invitations { keys.add([entry.secret.tagKey], for: .invitation, of: place) }
    }

    /// A connection whose first flight names an invitation, and has its tag.
    func take(_ socket: Int32, _ flight: FirstFlight) {
        let place: TrustDomainID = flight.preamble.domain
        guard let secret = invitations[place]?.secret ?? guestSecrets.all[place] else {
            return Socket.abort(socket)
        }
        let issuer = issuerSocket
        let logger = logger
        let bound = NIOLoopBound(self, eventLoop: eventLoop)
        _ = ClientBootstrap(group: eventLoop)
            .channelInitializer { channel in
                channel.eventLoop.makeCompletedFuture {
                    try channel.pipeline.syncOperations.addHandler(
                        JoinConnection(secret, of: bound.value, issuerSocket: issuer, logger: logger))
                }
            }
            .withConnectedSocket(socket)
    }
}

/// The connection of a joining host.
private final class JoinConnection: ChannelInboundHandler {
    typealias InboundIn = ByteBuffer
    typealias OutboundOut = ByteBuffer

    private let secret: InvitationSecret
    private let server: JoinServer
    private let issuerSocket: String
    private let logger: Logger
    private var session: JoinSession
    private var question: IssuerQuery?
    private var timer: Scheduled<Void>?

    init(_ secret: InvitationSecret, of server: JoinServer, issuerSocket: String, logger: Logger) {
        self.secret = secret
        self.server = server
        self.issuerSocket = issuerSocket
        self.logger = logger
        session = JoinSession(answering: secret, ephemeral: HostCredential.ephemeral())
    }

    func channelActive(context: ChannelHandlerContext) {
        let channel = context.channel
        timer = context.eventLoop.assumeIsolated().scheduleTask(
            in: .nanoseconds(Int64(Limits.joinDuration.nanoseconds))
        ) { channel.close(promise: nil) }
    }

    func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        let messages: [[UInt8]]
        do throws(SessionError) {
            messages = try session.receive(Array(unwrapInboundIn(data).readableBytesView))
        } catch {
            logger.notice("refused a join request from \(name(context)): \(error)")
            return context.close(promise: nil)
        }
        flush(context)
        guard let message = messages.first, question == nil else { return }
        let request: JoinRequest
        do { request = try JoinRequest(canonical: message) } catch {
            logger.notice("malformed join request from \(name(context)): \(error)")
            return context.close(promise: nil)
        }
        ask(request, context)
    }

    private func ask(_ request: JoinRequest, _ context: ChannelHandlerContext) {
        let bound = NIOLoopBound((self, context), eventLoop: context.eventLoop)
        let question = IssuerQuery(
            .admit(proof: secret.proof, request), to: issuerSocket, on: context.eventLoop
        ) { reply in
            let (link, context) = bound.value
            link.answer(reply, context)
        }
        self.question = question
        question.ask()
    }

    private func answer(_ reply: HostReply?, _ context: ChannelHandlerContext) {
        let answer: JoinAnswer
        switch reply {
        case .admitted(let given, let isLast)?:
            answer = given
            if isLast { server.useUp(secret) }
        case .refused(let reason)?: answer = .refused(reason)
        case .done?, .request?, .certificate?, nil:
            answer = .refused("the inviting host's issuer is not responding; run mesh check on that host")
        }
        switch answer {
        case .admitted(let grant, _, _):
            logger.notice("\(grant.issuer.identity?.description ?? "a host") joined from \(name(context))")
        case .refused(let reason): logger.notice("refused a join request from \(name(context)): \(reason)")
        }
        do throws(SessionError) { try session.send(answer.encoded()) } catch {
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

    func channelInactive(context: ChannelHandlerContext) {
        timer?.cancel()
        question?.cancel()
    }

    private func name(_ context: ChannelHandlerContext) -> String {
        context.channel.remoteAddress.flatMap { Endpoint($0) }.map { "\($0)" } ?? "nowhere"
    }
}

extension Limits {
    /// From a joining host's connection to its end.
    static let joinDuration = MonotonicTime.Duration.seconds(20)
}
