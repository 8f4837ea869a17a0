// Serves hosts that join with an invitation. The node talks to each joining host, and the node's issuer (certificate authority)
// decides whether to admit the host.
//
// Theory of operation
//
//   `mesh invite` gives this process the invitation's secret. The issuer gets the invitation's terms, and a proof that is derived
//   from the secret. A joining host that knows the secret establishes a session, sends its request, and receives the issuer's
//   response. The secret is stored on disk while it can still be used, so that the join token survives a restart of this process.
//   Unless this process restarts, the secret then stays in memory for at least an hour, so that a late host can be told why it is
//   refused.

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

/// Accepts the connections of joining hosts and guests. Must be used on one event loop.
final class JoinServer {
    private struct Invitation {
        let secret: InvitationSecret
        let until: MonotonicTime
        var isUsedUp = false
    }

    private var invitations: [TrustDomainID: Invitation] = [:]
    private(set) var guestSecrets: GuestTokenSecretStore
    private let file: String
    private let issuerSocket: String
    private let logger: Logger
    private let eventLoop: any EventLoop
    /// The timer that removes the next expiring invitation's secret from the disk.
    private var timer: Scheduled<Void>?

    init(_ paths: MeshPaths, logger: Logger, on eventLoop: any EventLoop) {
        file = paths.invitationSecretsFile
        issuerSocket = paths.issuerSocket
        self.logger = logger
        self.eventLoop = eventLoop
        guestSecrets = GuestTokenSecretStore(paths)
        loadSavedInvitations(at: Now.current())
        do throws(FileError) { try guestSecrets.loadFromDisk() } catch {
            logger.error("guests cannot join: \(error)")
        }
    }

    /// Starts accepting joins with `secret`. Returns after the secret has been saved to disk.
    ///
    /// - Parameter duration: the invitation's lifetime. Nil for a token with which containers join (a guest token), because the
    ///   issuer's record of such a token holds its lifetime.
    func addInvitation(_ secret: InvitationSecret, for duration: MonotonicTime.Duration?, at now: Now)
        throws(FileError)
    {
        guard let duration else { return try guestSecrets.add(secret) }
        invitations = invitations.filter { now.monotonic < $0.value.until + Limits.invitationMemory }
        invitations[secret.opaqueDomainID] = Invitation(secret: secret, until: now.monotonic + duration)
        do throws(FileError) { try saveOpenInvitations(at: now) } catch {
            invitations[secret.opaqueDomainID] = nil
            throw error
        }
        logger.info("accepting a join token for \(duration.milliseconds / 1000) s")
    }

    /// Marks an invitation as fully used, and removes its secret from the disk.
    private func markInvitationUsedUp(_ secret: InvitationSecret) {
        invitations[secret.opaqueDomainID]?.isUsedUp = true
        removeUnusableSecretsFromDisk()
    }

    // MARK: Persistence

    private func loadSavedInvitations(at now: Now) {
        do {
            let bytes = try FileBytes.readPrivate(file, limit: Limits.hostsFileBytesMaximum, isSecret: true)
            guard let bytes else { return }
            for saved in try SavedInvitation.decodeList(bytes) {
                invitations[saved.secret.opaqueDomainID] = Invitation(
                    secret: saved.secret, until: saved.end.monotonicTime(bootID: Now.boot, at: now))
            }
        } catch { logger.error("earlier join tokens are no longer valid: \(error)") }
        removeUnusableSecretsFromDisk()
    }

    private func removeUnusableSecretsFromDisk() {
        do throws(FileError) { try saveOpenInvitations(at: Now.current()) } catch { logger.error("\(error)") }
    }

    private func saveOpenInvitations(at now: Now) throws(FileError) {
        timer?.cancel()
        timer = nil
        let open = invitations.values.filter { !$0.isUsedUp && now.monotonic < $0.until }
        guard let next = open.map(\.until).min() else { return try FileBytes.remove(file) }
        timer = eventLoop.assumeIsolated().scheduleTask(
            in: .nanoseconds(Int64(clamping: (next - now.monotonic).nanoseconds))
        ) { self.removeUnusableSecretsFromDisk() }
        try Directory.makePrivate(Directory.parent(of: file))
        let saved = open.map {
            SavedInvitation($0.secret, until: InvitationExpiry($0.until, in: Now.boot, at: now))
        }
        try FileBytes.replace(file, with: SavedInvitation.encoded(saved))
    }

    // MARK: Connections

    func addTagKeys(to keys: inout HandshakeTagKeySet) {
        for (place, secret) in guestSecrets.all {
            keys.addTagKeys([secret.tagKey], for: .invitation, of: place)
        }
        for (place, entry) in invitations {
            keys.addTagKeys([entry.secret.tagKey], for: .invitation, of: place)
        }
    }

    /// Serves the connection of a host or container that wants to join the domain. The connection's first handshake message has
    /// identified a join token or guest token, and has a valid authentication tag.
    func serveConnection(_ socket: Int32, _ flight: InitialHandshakePacket, guests: GuestTokenService) {
        let place: TrustDomainID = flight.preamble.domain
        let connection: JoinConnection
        if let secret = invitations[place]?.secret {
            connection = JoinConnection(secret, logger: logger) {
                self.forwardJoinRequest($0, secret: secret, then: $1)
            }
        } else if let secret = guestSecrets.all[place] {
            connection = JoinConnection(secret, logger: logger) { request, reply in
                guests.runAfterPolicySync { self.forwardJoinRequest(request, secret: secret, then: reply) }
            }
        } else if let secret = guests.sessionSecrets[place] {
            connection = JoinConnection(secret, logger: logger) { request, reply in
                guests.handleJoinRequest(request, in: secret) { reply($0.map { ($0.answer, $0.encoded()) }) }
            }
        } else {
            return Socket.abort(socket)
        }
        let bound = NIOLoopBound(connection, eventLoop: eventLoop)
        _ = ClientBootstrap(group: eventLoop)
            .channelInitializer { channel in
                channel.eventLoop.makeCompletedFuture {
                    try channel.pipeline.syncOperations.addHandler(bound.value)
                }
            }
            .withConnectedSocket(socket)
    }

    private func forwardJoinRequest(
        _ message: [UInt8], secret: InvitationSecret, then reply: @escaping JoinConnection.Reply
    ) {
        guard let request = try? JoinRequest(canonical: message) else { return reply(nil) }
        PendingIssuerRequest(.admit(proof: secret.proof, request), to: issuerSocket, on: eventLoop) {
            let answer: JoinAnswer
            switch $0 {
            case .admitted(let given, let isLast)?:
                answer = given
                if isLast { self.markInvitationUsedUp(secret) }
            case .refused(let reason)?: answer = .refused(reason)
            default:
                answer = .refused("the inviting host's issuer is not responding; run mesh check on that host")
            }
            reply((answer, answer.encoded()))
        }.send()
    }
}
