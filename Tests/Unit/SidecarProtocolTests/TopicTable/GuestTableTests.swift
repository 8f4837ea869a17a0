import Identity
import NodeLogic
import Primitives
import SeededInput
import Testing

@testable import SidecarProtocol

@Suite("Guest tokens, and what a host accepts from a guest")
struct GuestTableTests {
    private let now = TrustFixture.now
    private let key = TrustFixture.signing(90)
    private let link = TopicTable.NeighbourConnectionID(number: 7)

    private func patterns(_ text: String) throws -> [IdentityPattern] {
        [try IdentityPattern(parsing: text, namespace: "default", trustDomain: nil)]
    }

    private func register(_ count: Int = 1) throws -> GuestTokenRegistry {
        var register = GuestTokenRegistry()
        for number in 0..<count {
            try register.addToken(
                SHA256.hash([UInt8(number)]), toRun: patterns("web"), for: .seconds(1_000), bundle: [],
                at: now)
        }
        return register
    }

    private func issuer(_ trust: TrustFixture, host: String = "pod") throws -> Certificate {
        try register().tokens[0].guestCertificateContents(
            for: IssuerCertificateRequest(host: host, issuerKey: key.publicKey),
            domain: trust.bundle.trustDomain,
            serial: 1,
            at: now
        ).signed(by: trust.rootKeys)
    }

    @Test(
        "no guest token covers mesh's own workloads", arguments: ["*/*", "*/gateway", "mesh/*", "mesh/hosts"])
    func ownNames(pattern: String) throws {
        let names = try patterns(pattern)
        #expect(throws: JoinRefusal.notForGuests(names[0])) {
            try GuestTokenRegistry.validateWorkloadPatterns(names)
        }
    }

    @Test("a guest's certificate has only the token's names, lasts a day, and keeps its name at a renewal")
    func certificate() throws {
        let trust = try TrustFixture()
        let first = try issuer(trust, host: String(repeating: "a", count: 63))
        #expect(try first.names == patterns("web") && first.notAfter == now + Limits.guestLifetime)
        #expect(try first.guestTokenID == register().tokens[0].id)
        #expect(try issuer(trust, host: first.hostName!).hostName == first.hostName)
        #expect(throws: JoinRefusal.notRenewable) {
            try HostRegistry.RegisteredHost(
                renewing: first.encoded, IssuerCertificateRequest(host: "a", issuerKey: key.publicKey),
                trust.bundle,
                isRevoked: false)
        }
    }

    @Test("a cancelled or expired token admits no guest, and makes room for a new token")
    func ends() throws {
        var full = try register(Limits.guestTokensMaximum)
        let request = IssuerCertificateRequest(host: "pod", issuerKey: key.publicKey)
        let (end, id, names) = (now + .seconds(1_000), full.tokens[5].id, try patterns("web"))
        #expect(throws: JoinRefusal.guestTokenExpired(end)) {
            try full.tokens[0].guestCertificateContents(for: request, domain: "a", serial: 1, at: end)
        }
        #expect(throws: JoinRefusal.tooManyGuestTokens) {
            try full.addToken(SHA256.hash([]), toRun: names, for: .seconds(9), bundle: [], at: now)
        }
        full.cancelTokens { $0 == id }
        #expect(throws: JoinRefusal.guestTokenCancelled) {
            try full.token(matchingProof: [5])?.guestCertificateContents(
                for: request, domain: "a", serial: 1, at: now)
        }
        try full.addToken(SHA256.hash([]), toRun: names, for: .seconds(9), bundle: [], at: now)
        #expect(full.token(matchingProof: [5]) == nil && full.token(matchingProof: []) != nil)
        #expect(
            !full.tokens[0].expiresSoon(at: now + .seconds(899))
                && full.tokens[0].expiresSoon(at: now + .seconds(901)))
    }

    @Test("peers refuse a cancelled guest by its issuer's certificate, whatever its leaf says")
    func revocation() throws {
        let trust = try TrustFixture()
        var document = PolicyDocument(
            trustDomain: trust.bundle.id, epoch: 1, issuedAt: now, mode: .enforce, unmatched: .configs)
        document.revocations = [PolicyRevocation(.issuer(keyID: try register().tokens[0].id), reason: "")]
        let policy = CompiledPolicy(document, head: .initial(of: trust.bundle.id))
        #expect(
            try policy.isRevoked(PolicySubject(trust.leaf().contents.signed(by: key), issuer: issuer(trust))!)
        )
        #expect(try !policy.isRevoked(PolicySubject(trust.leaf(), issuer: trust.issuer)!))
    }

    /// A host's announcement under this issuer.
    private func hostAnnouncement(
        _ node: TopicTableFixture, _ issuer: Certificate, _ issuerKey: SigningKeyPair
    ) throws -> ([UInt8], Certificate) {
        var contents = try node.trust.leaf(seed: issuer.isGuest ? 201 : 200).contents
        (contents.kind, contents.subject, contents.topics) = (.host, issuer.subject, [TopicName.hosts])
        (contents.workloadVersion, contents.executable, contents.signingKey) = ("", nil, key.publicKey)
        let leaf = try contents.signed(by: issuerKey)
        return (
            try node.announcement(
                on: TopicID(name: TopicName.hosts, key: node.trust.discoveryKey), leaf, 1, 1
            ).signed(by: key), leaf
        )
    }

    private func hostWithGuest() throws -> TopicTableFixture {
        var node = try TopicTableFixture()
        let (bytes, leaf) = try hostAnnouncement(node, node.trust.issuer, node.trust.issuerKeys)
        node.handle(.announceHost(bytes, CertificateChain(leaf: leaf, issuer: node.trust.issuer)))
        #expect(
            node.handle(.guestCame(link, issuer: try issuer(node.trust))).contains(
                .tell(link, .guest(.accepted(true)))))
        return node
    }

    /// - Returns: the tombstone of the announced instance.
    @discardableResult
    private func announce(seed: UInt8, at node: inout TopicTableFixture) throws -> [UInt8] {
        let leaf = try node.trust.leaf(seed: seed).contents.signed(by: key)
        let tombstone = Tombstone(certificate: leaf, incarnation: 1, sequence: 9).signed(
            by: TrustFixture.signing(seed))
        for message: NodeMessage in try [
            .certificate(leaf: leaf.encoded, issuer: issuer(node.trust).encoded),
            .guest(.deposit(tombstone: tombstone)),
            .announcement(
                node.announcement(on: node.topic("web"), leaf, 1, 9).signed(by: TrustFixture.signing(seed))),
        ] { node.handle(.neighbourSaid(link, message)) }
        return tombstone
    }

    @Test("a guest can't pose as a host, end another instance, or announce more instances than its limit")
    func limits() throws {
        var node = try hostWithGuest()
        let (bytes, leaf) = try hostAnnouncement(node, issuer(node.trust), key)
        let earlierHost = TopicTable.NeighbourConnectionID(number: 8)
        node.handle(.neighbourCame(earlierHost))
        node.handle(
            .neighbourSaid(
                earlierHost, .certificate(leaf: leaf.encoded, issuer: try issuer(node.trust).encoded)))
        node.handle(.neighbourSaid(earlierHost, .announcement(bytes)))
        #expect(node.table.knownHostsWithPresence(at: node.now).count == 1)

        node.send(.register(try node.registration(seed: 1)), from: node.connect(1))
        let forged = try announce(seed: 1, at: &node)
        node.handle(.neighbourSaid(link, .tombstone(forged)))
        #expect(node.table.status.announcements == 1 && node.table.status.tombstones == 0)

        for number in 0...Limits.guestInstancesMaximum { try announce(seed: UInt8(2 + number), at: &node) }
        #expect(node.table.status.announcements == 1 + Limits.guestInstancesMaximum)
        node.handle(.neighbourLeft(link))
        _ = node.advance(.seconds(2))
        #expect(node.table.status.announcements == 1)
    }

    @Test("a full host's guests are listed in pages that fit a frame")
    func pages() throws {
        var node = try hostWithGuest()
        node.handle(.neighbourLeft(link))
        var contents = try issuer(node.trust).contents
        for number in 0...Limits.hostGuestsMaximum {
            contents.signingKey = SigningPublicKey(SHA256.hash(Array("\(number)".utf8)))!
            let link = TopicTable.NeighbourConnectionID(number: UInt64(100 + number))
            node.handle(.guestCame(link, issuer: try contents.signed(by: key)))
            node.handle(
                .neighbourSaid(link, .guest(.listens(topics: TopicBloomFilter().bytes, version: "1"))))
        }
        let client = node.connect(1)
        var all: [KnownGuest] = []
        while case .guest(.page(let page, _)) = try NodeMessage(
            canonical: node.send(.guests(after: all.last?.issuerKeyID ?? []), from: client).messages(
                to: client)[0].encoded()), !page.isEmpty
        { all += page }
        #expect(Set(all).count == Limits.hostGuestsMaximum && all.count == Limits.hostGuestsMaximum)
    }

    @Test("damaged registers and messages are refused, or survive encoding")
    func mutations() throws {
        let guest = try #require(KnownGuest(issuer(TrustFixture()), host: "a", since: now))
        let messages: [GuestMessage] = [
            .arrived(guest), .page([guest], unlistedHosts: ["b"]), .listens(topics: [1], version: "1"),
            .deposit(tombstone: [2]),
        ]
        let property: Mutations.Property = (
            "guests",
            { bytes in
                if let read = try? GuestTokenRegistry(canonical: bytes) {
                    precondition((try? GuestTokenRegistry(canonical: read.encoded())) == read)
                }
                if case .guest(let read)? = try? NodeMessage(canonical: bytes) {
                    precondition(
                        (try? NodeMessage(canonical: NodeMessage.guest(read).encoded())) == .guest(read))
                }
                _ = try? GuestTokenRegistry.decodeSecrets(bytes)
            }
        )
        try Mutations.check(
            "guests", of: [property],
            from: [register(2).encoded()] + messages.map { NodeMessage.guest($0).encoded() })
    }
}
