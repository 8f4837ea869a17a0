// Lets this host admit guests (containers that join the domain with a token), even if another host created the token.
//
// Theory of operation
//
//   guest ──signed request──▶ any host ──▶ its own issuer, if the host is a manager
//                                      └─▶ otherwise all neighbours that are managers; the first certificate is used
//
//   The host replies with the guest's certificate, the list of trusted roots that belongs to the token (its trust bundle), and
//   the signed statements made since that list. The guest uses the list and the statements to verify the certificate's signer.

import Identity
import Logging
import NIOCore
import NodeLogic
import Primitives
import SidecarProtocol
import SystemIO
import Workloads

final class GuestTokenService {
    private struct PendingGuestCertificateRequest {
        var managers: Set<TopicTable.NeighbourConnectionID>
        let reply: (HostAdminReply?) -> Void
    }

    /// The secrets for handshakes with containers that join as guests. Each secret is stored under the opaque ID that the
    /// container sends in its first handshake message.
    private(set) var sessionSecrets: [TrustDomainID: InvitationSecret] = [:]
    private unowned let node: NeighbourConnections
    private let file: String
    private var store: GuestTokenStore?
    private var exchange = GuestTokenExchange()
    private var saveRetry: Scheduled<Void>?
    private var questions: [UInt64: PendingGuestCertificateRequest] = [:]
    private var lastQuestion: UInt64 = 0
    /// Until this time after startup, the node waits for other hosts to send the current policy. Afterwards the node assumes that
    /// its own policy is current.
    private var caughtUpAt: MonotonicTime = .current() + .seconds(10)

    private static let questionsMaximum: Int = 1_024

    init(_ node: NeighbourConnections, _ paths: MeshPaths) {
        self.node = node
        file = paths.sharedGuestTokensFile
    }

    // MARK: Tokens

    /// Loads the saved guest tokens, with which containers join the domain. If this host created tokens with an old build (commit
    /// `fbf1f80b`), also shares those tokens with the other hosts.
    func loadAndShareTokens(secrets: some Sequence<InvitationSecret>, endpoints: [Endpoint]) {
        guard let domain = node.delegate.bundle?.id, store?.domain != domain else { return }
        do {
            let bytes: [UInt8]? = try FileBytes.readPrivate(file, limit: Limits.guestTokenStoreBytesMaximum)
            store = try bytes.map(GuestTokenStore.init(canonical:))
        } catch {
            node.logger.error("ignoring \(file): \(error); the other hosts send their guest tokens again")
        }
        if store?.domain != domain { store = GuestTokenStore(domain: domain) }
        rebuildSessionSecrets()
        let shared: Set<[UInt8]> = Set(store?.records.map(\.terms.id) ?? [])
        // Builds of commit `fbf1f80b` didn't store the addresses that a token points to. Use the default, which is this host's
        // endpoints.
        for secret in secrets where !shared.contains(secret.tokenID) {
            signAndShareToken(secret, addresses: endpoints.map { .endpoint($0) })
        }
    }

    func signAndShareToken(_ secret: InvitationSecret, addresses: [JoinToken.Address]) {
        let announced: Set<JoinToken.Address> = Set(
            (node.delegate.hosts.flatMap(\.endpoints) + node.presence.endpoints).map { .endpoint($0) })
        let order: HostAdminRequest = .shareGuestToken(
            tokenID: secret.tokenID, verifier: secret.guestKey.publicKey,
            addresses: addresses.map { .init($0, isOfHost: announced.contains($0)) })
        node.sendToLocalIssuer(order) { [self] reply in
            guard case .guestToken(let bytes)? = reply, let token = try? SharedGuestToken(canonical: bytes)
            else {
                return
            }
            node.delegate.reloadTrustBundle()
            storeTokenAndOfferToNeighbours(token, receivedFrom: nil)
        }
    }

    private func storeTokenAndOfferToNeighbours(
        _ token: SharedGuestToken, receivedFrom sender: TopicTable.NeighbourConnectionID?
    ) {
        guard let bundle = node.delegate.bundle,
            store?.insert(token, bundle, isRevoked: node.delegate.revokedKeyIDs.contains, at: .current())
                == true
        else { return }
        rebuildSessionSecrets()
        for neighbour in node.established where neighbour != sender {
            send(.offer([token.recordID]), to: neighbour)
        }
        saveTokens()
    }

    private func rebuildSessionSecrets() {
        let secrets: [InvitationSecret] =
            store?.records.map { InvitationSecret(sessionOf: $0.verifier) } ?? []
        sessionSecrets = Dictionary(secrets.map { ($0.opaqueDomainID, $0) }) { $1 }
        node.updateListenerHandshakeKeys()
    }

    private func saveTokens() {
        let isRetry: Bool = saveRetry != nil
        saveRetry.take()?.cancel()
        do throws(FileError) {
            try Directory.makePrivate(Directory.parent(of: file))
            try FileBytes.replace(file, with: store?.encoded() ?? [])
        } catch {
            if !isRetry {
                node.logger.error("cannot save the guest tokens yet: \(error); retrying every 2 s")
            }
            saveRetry = node.eventLoop.assumeIsolated().scheduleTask(in: .seconds(2)) { self.saveTokens() }
        }
    }

    // MARK: Neighbours

    func handleNeighbourConnected(_ neighbour: TopicTable.NeighbourConnectionID) {
        caughtUpAt = min(caughtUpAt, .current() + .milliseconds(500))
        offerActiveTokens(to: neighbour)
    }

    func offerActiveTokens(to neighbour: TopicTable.NeighbourConnectionID) {
        guard let store, !store.records.isEmpty, let roster = node.delegate.bundle?.roster else { return }
        // Offer cancelled tokens too. A host that signs a policy has to know those tokens in order to keep them revoked in that policy.
        let now: WallTime = .current()
        let current: [SharedGuestToken] = store.records.filter {
            $0.state(in: roster, isRevoked: { _ in false }, at: now) == .active
        }
        for message in GuestTokenExchange.offerMessages(for: current) { send(message, to: neighbour) }
    }

    func handleNeighbourLeft(_ neighbour: TopicTable.NeighbourConnectionID) {
        exchange.removeNeighbour(neighbour)
        for number in questions.keys {
            handleCertificateReply(requestNumber: number, reply: nil, from: neighbour)
        }
    }

    func handle(_ message: GuestTokenMessage, from neighbour: TopicTable.NeighbourConnectionID) {
        guard let store else { return }
        switch message {
        case .certify(let number, let id, let request):
            func reply(_ reply: HostAdminReply?) {
                send(.certified(number: number, reply: (reply ?? .done).encoded()), to: neighbour)
            }
            guard let token = store.record(id) else { return reply(nil) }
            node.sendToLocalIssuer(.certifyGuest(token: token.encoded, request: request), completion: reply)
        case .certified(let number, let reply):
            handleCertificateReply(
                requestNumber: number, reply: try? HostAdminReply(canonical: reply), from: neighbour)
        case .offer, .fetch, .part:
            switch exchange.receive(message, from: neighbour, store) {
            case .reply(let messages): for message in messages { send(message, to: neighbour) }
            case .token(let token): storeTokenAndOfferToNeighbours(token, receivedFrom: neighbour)
            }
        }
    }

    private func send(_ message: GuestTokenMessage, to neighbour: TopicTable.NeighbourConnectionID) {
        node.send(.guest(.token(message)), to: neighbour)
    }

    // MARK: Guests

    /// Runs `body` once the node has had time to fetch the current policy after startup. The wait is needed because the policy on
    /// disk may not yet revoke a token that has been cancelled.
    func runAfterPolicySync(_ body: @escaping () -> Void) {
        guard MonotonicTime.current() < caughtUpAt, node.delegate.hosts.contains(where: { !$0.isOwn }) else {
            return body()
        }
        node.eventLoop.assumeIsolated().scheduleTask(in: .milliseconds(100)) { self.runAfterPolicySync(body) }
    }

    /// Verifies a guest's join request and obtains its certificate from a manager.
    ///
    /// - Parameter reply: receives the response, or nil if the request is malformed, the token is unknown, or the node has no
    ///   trust bundle.
    func handleJoinRequest(
        _ message: [UInt8], in session: InvitationSecret, then reply: @escaping (GuestJoinResponse?) -> Void
    ) {
        runAfterPolicySync { [self] in
            guard let request = try? GuestJoinRequest(canonical: message), let bundle = node.delegate.bundle,
                let token = token(forSession: session, bundle)
            else { return reply(nil) }
            do throws(JoinRefusal) {
                _ = try token.validateGuestRequest(
                    request, in: bundle.roster, isRevoked: node.delegate.revokedKeyIDs.contains,
                    at: .current())
            } catch { return reply(GuestJoinResponse(refusing: error)) }
            requestGuestCertificate(request, token: token) { [self] in
                reply(makeJoinResponse(from: $0, token: token))
            }
        }
    }

    /// Returns the token that a joining container has used for its handshake. Prefers a token whose signature `bundle` trusts,
    /// because a host that was removed as a manager may have signed a second token with the same public key.
    private func token(forSession session: InvitationSecret, _ bundle: TrustBundle) -> SharedGuestToken? {
        let found = store?.records.filter { InvitationSecret(sessionOf: $0.verifier) == session } ?? []
        return found.first { $0.hasTrustedSignature(in: bundle) } ?? found.first
    }

    private func makeJoinResponse(from reply: HostAdminReply?, token: SharedGuestToken) -> GuestJoinResponse {
        if case .refused(let reason)? = reply { return GuestJoinResponse(.refused(reason)) }
        guard case .certificate(let bytes)? = reply, let issuer = try? Certificate(canonical: bytes),
            let first = try? TrustBundle(canonical: token.terms.bundle), let key = node.discoveryKey,
            let name = node.ownName, let roster = node.delegate.bundle?.roster
        else { return GuestJoinResponse(refusing: .noManagerForGuests) }
        return GuestJoinResponse(
            .admitted(IssuerCertificateGrant(bundle: first, discoveryKey: key, issuer: issuer), by: name),
            statements: roster.statements.filter { !first.roster.statements.contains($0) })
    }

    private func requestGuestCertificate(
        _ request: GuestJoinRequest, token: SharedGuestToken, then reply: @escaping (HostAdminReply?) -> Void
    ) {
        node.sendToLocalIssuer(.certifyGuest(token: token.encoded, request: request.encoded)) { [self] own in
            if case .certificate? = own { return reply(own) }
            let managers: [TopicTable.NeighbourConnectionID] = node.connectedManagers
            guard !managers.isEmpty, questions.count < Self.questionsMaximum else { return reply(own) }
            lastQuestion += 1
            let number: UInt64 = lastQuestion
            questions[number] = PendingGuestCertificateRequest(managers: Set(managers), reply: reply)
            node.eventLoop.assumeIsolated().scheduleTask(in: .seconds(5)) {
                self.questions.removeValue(forKey: number)?.reply(nil)
            }
            for manager in managers {
                send(
                    .certify(number: number, recordID: token.recordID, request: request.encoded), to: manager)
            }
        }
    }

    private func handleCertificateReply(
        requestNumber number: UInt64, reply: HostAdminReply?, from manager: TopicTable.NeighbourConnectionID
    ) {
        guard questions[number]?.managers.remove(manager) != nil else { return }
        let isCertificate: Bool = if case .certificate? = reply { true } else { false }
        if isCertificate || questions[number]?.managers.isEmpty == true {
            questions.removeValue(forKey: number)?.reply(reply)
        }
    }
}
