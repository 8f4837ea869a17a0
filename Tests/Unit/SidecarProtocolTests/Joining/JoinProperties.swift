// Properties of the parsers of a joining host and its inviter, on every input; see `ParserProperties`.

import Primitives
import SeededInput

@testable import Identity
@testable import NodeLogic
@testable import SidecarProtocol

enum JoinProperties {
    static let all: [Mutations.Property] = [
        ("invitation-code", code), ("invitation-text", text), ("join-request", request),
        ("join-answer", answer), ("host-order", order), ("host-reply", reply), ("host-register", register),
        ("invitations", invitations), ("invitation-secrets", secrets),
        ("join-session", session), ("known-hosts", knownHosts), ("host-greeting", hello),
        ("manager-statement", statement), ("managers-bundle", bundle), ("backup-label", label),
    ]

    static func seeds() throws -> [[UInt8]] {
        let fixture = try TrustFixture()
        let key = TrustFixture.signing(5)
        let spec = IssuerCertificateRequest(host: "b", issuerKey: key.publicKey)
        let request = JoinRequest(request: spec.signed(by: key), time: TrustFixture.now)
        let grant = IssuerCertificateGrant(
            bundle: fixture.bundle, discoveryKey: fixture.discoveryKey, issuer: fixture.issuer)
        let answer = JoinAnswer.admitted(grant, by: "a")
        let pattern = IdentityPattern(namespace: .any, name: .any)
        let host = HostRegistry.RegisteredHost(
            name: "b", key: key.publicKey, names: [pattern], joined: TrustFixture.now)
        let code = try JoinTokenTests.code([
            .name("a.example", port: 1), .endpoint(Endpoint(IPAddress(v4: 1), 2)),
        ])
        var knownHosts = KnownHosts(domain: fixture.bundle.id)
        var known = KnownHost(
            name: "b", issuerKeyID: [UInt8](repeating: 1, count: 16), version: "1", at: TrustFixture.now)
        known.endpoints = [Endpoint(IPAddress(v4: 1), 2)]
        _ = knownHosts.recordHostSeen(known)
        var guest = try JoinSession(
            joiningBy: JoinTokenTests.secret, ephemeral: TrustFixture.exchange(1))
        var first = try ManagerFixture(1)
        var second = try first.admit(2)
        try second.sign(.removal, first, keeping: [second.id])
        let statements = second.bundle.roster.statements.map(\.encoded)
        return statements + [
            second.bundle.encoded,
            HostAdminRequest.learn(statements: statements, takeovers: [first.id]).encoded(),
            HostAdminRequest.end(roots: [first.id], host: "a", keeping: [second.id]).encoded(),
            HostBackupHeader(
                made: TrustFixture.now, identity: grant, endpoints: known.endpoints, nodeFile: [1],
                isShared: true
            ).encoded(),
            JoinRequest(request: request.request, time: request.time, former: fixture.issuer.encoded)
                .encoded(),
            code.encoded, Array(code.text.utf8), request.encoded(), answer.encoded(),
            HostAdminRequest.admit(proof: SHA256.hash([]), request).encoded(),
            HostAdminRequest.invite(proof: SHA256.hash([]), names: [pattern], for: .seconds(1)).encoded(),
            knownHosts.encoded(),
            CBOR.array([.unsigned(1), .bytes([1]), .bytes([2]), .bytes([3])]).encoded(),
            HostAdminReply.admitted(answer).encoded(),
            HostAdminReply.admitted(answer, isLast: true).encoded(),
            HostAdminRequest.endInvitations.encoded(), HostRegistry(hosts: [host]).encoded(),
            try invited(host).encodedInvitations(bootID: "boot", at: now) ?? [],
            SavedInvitation.encoded([
                SavedInvitation(
                    JoinTokenTests.secret, until: InvitationExpiry(now.monotonic, in: "boot", at: now))
            ]),
            guest.takeOutput(),
        ]
    }

    /// No changed statement is taken.
    @Sendable private static func statement(_ bytes: [UInt8]) {
        guard let statement = try? ManagerChangeStatement(canonical: bytes),
            let first = try? ManagerFixture(1),
            let next = try? first.bundle.applyingManagerStatements([statement])
        else { return }
        precondition(next == first.bundle || statement.host == "h2" && statement.kind == .admission)
    }

    @Sendable private static func bundle(_ bytes: [UInt8]) {
        guard let bundle = try? TrustBundle(canonical: bytes) else { return }
        precondition(bundle.encoded == bytes && !bundle.roots.isEmpty)
    }

    @Sendable private static func label(_ bytes: [UInt8]) {
        guard let label = try? HostBackupHeader(canonical: bytes) else { return }
        precondition((try? HostBackupHeader(canonical: label.encoded())) == label)
    }

    @Sendable private static func code(_ bytes: [UInt8]) {
        guard let code = try? JoinToken(parsing: bytes) else { return }
        precondition(
            code.encoded == bytes && (1...Limits.invitationEndpointsMaximum).contains(code.addresses.count))
    }

    /// A parsed join token survives printing and parsing again.
    @Sendable private static func text(_ bytes: [UInt8]) {
        guard let code = try? JoinToken(typed: String(decoding: bytes, as: UTF8.self)) else { return }
        precondition((try? JoinToken(typed: code.text)) == code)
    }

    @Sendable private static func request(_ bytes: [UInt8]) {
        guard let request = try? JoinRequest(canonical: bytes) else { return }
        precondition((try? JoinRequest(canonical: request.encoded())) == request)
    }

    @Sendable private static func answer(_ bytes: [UInt8]) {
        guard let answer = try? JoinAnswer(canonical: bytes) else { return }
        precondition((try? JoinAnswer(canonical: answer.encoded())) == answer)
    }

    @Sendable private static func order(_ bytes: [UInt8]) {
        guard let order = HostAdminRequest(canonical: bytes) else { return }
        precondition(HostAdminRequest(canonical: order.encoded()) == order)
    }

    @Sendable private static func reply(_ bytes: [UInt8]) {
        guard let reply = try? HostAdminReply(canonical: bytes) else { return }
        precondition((try? HostAdminReply(canonical: reply.encoded())) == reply)
    }

    @Sendable private static func register(_ bytes: [UInt8]) {
        guard let register = try? HostRegistry(canonical: bytes) else { return }
        precondition((try? HostRegistry(canonical: register.encoded()))?.hosts == register.hosts)
    }

    private static let now = Now(monotonic: MonotonicTime(nanoseconds: 9), wall: TrustFixture.now)

    private static func invited(_ host: HostRegistry.RegisteredHost) throws -> HostRegistry {
        var register = HostRegistry()
        let secret = JoinTokenTests.secret
        try register.addInvitation(
            SHA256.hash(secret.proof), allowedWorkloads: host.names, hostLimit: 2, for: .seconds(9),
            at: now.monotonic)
        let spec = IssuerCertificateRequest(host: host.name, issuerKey: host.key)
        _ = try register.admitHost(spec, proof: secret.proof, ownName: "a", at: now)
        return register
    }

    @Sendable private static func invitations(_ bytes: [UInt8]) {
        var register = HostRegistry()
        guard (try? register.loadInvitations(bytes, bootID: "boot", at: now)) != nil else { return }
        guard let again = register.encodedInvitations(bootID: "boot", at: now) else { return }
        var next = HostRegistry()
        precondition((try? next.loadInvitations(again, bootID: "boot", at: now)) != nil)
        precondition(next.encodedInvitations(bootID: "boot", at: now) == again)
    }

    @Sendable private static func secrets(_ bytes: [UInt8]) {
        guard let saved = try? SavedInvitation.decodeList(bytes) else { return }
        precondition((try? SavedInvitation.decodeList(SavedInvitation.encoded(saved))) == saved)
    }

    @Sendable private static func knownHosts(_ bytes: [UInt8]) {
        guard let known = try? KnownHosts(canonical: bytes) else { return }
        precondition((try? KnownHosts(canonical: known.encoded()))?.hosts == known.hosts)
    }

    /// The plain text is reached by sealing it here: nothing else would open.
    @Sendable private static func hello(_ bytes: [UInt8]) {
        let key = DiscoveryKey([UInt8](repeating: 1, count: 32))!
        precondition(LANAnnouncement(opening: bytes, under: key) == nil)
        let salt = [UInt8](repeating: 2, count: LANAnnouncement.saltBytes)
        let datagram = LANAnnouncement.encryptDatagram(plaintext: bytes, key: key, salt: salt)
        guard let hello = LANAnnouncement(opening: datagram, under: key) else { return }
        let again = hello.encryptedDatagram(key: key, salt: salt)
        precondition(LANAnnouncement(opening: again, under: key) == hello)
    }

    /// Nobody without the join token gets an answer.
    @Sendable private static func session(_ bytes: [UInt8]) {
        var host = JoinSession(
            answering: JoinTokenTests.secret, ephemeral: TrustFixture.exchange(2))
        _ = try? host.receive(bytes)
        precondition(!host.isEstablished || !host.takeOutput().isEmpty)
    }
}
