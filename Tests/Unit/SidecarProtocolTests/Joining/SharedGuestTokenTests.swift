import Identity
import NodeLogic
import Primitives
import SeededInput
import Testing
import Workloads

@testable import SidecarProtocol

@Suite("Guest tokens that all managers honour")
struct SharedGuestTokenTests {
    private let now = TrustFixture.now
    private let secret = InvitationSecret(Array(repeating: 7, count: 16))!
    private let endpoint = Endpoint(IPAddress(v4: 0x0A00_0001), 7400)

    private func token(by manager: ManagerFixture, toRun name: String = "web", padding: Int = 0) throws
        -> SharedGuestToken
    {
        var register = GuestTokenRegistry()
        try register.addToken(
            SHA256.hash(secret.proof),
            toRun: [IdentityPattern(parsing: name, namespace: "shop", trustDomain: nil)],
            for: .seconds(1_000), bundle: manager.bundle.encoded + Array(repeating: 0, count: padding),
            at: now)
        return try SharedGuestToken(
            register.tokens[0], verifier: secret.guestKey.publicKey, manager: manager.name,
            addresses: [.init(.endpoint(endpoint), isOfHost: true)], signedBy: manager.key)
    }

    private func request(signedBy key: SigningKeyPair, at time: WallTime? = nil) throws -> GuestJoinRequest {
        let own = TrustFixture.signing(90)
        let trustRequest = IssuerCertificateRequest(host: "pod", issuerKey: own.publicKey).signed(by: own)
        return try GuestJoinRequest(
            canonical: GuestJoinRequest.encoded(trustRequest, at: time ?? now, signedBy: key))
    }

    @Test("only the token's secret makes a request, and not the verifier that hosts hold")
    func requests() throws {
        let a = try ManagerFixture(1)
        let token = try token(by: a)
        func refusal(_ request: GuestJoinRequest, revoked: [[UInt8]] = [], at time: WallTime? = nil)
            -> JoinRefusal?
        {
            do throws(JoinRefusal) {
                _ = try token.validateGuestRequest(
                    request, in: a.bundle.roster, isRevoked: revoked.contains, at: time ?? now)
                return nil
            } catch { return error }
        }
        let valid = try request(signedBy: secret.guestKey)
        #expect(refusal(valid) == nil && token.terms.id == secret.tokenID)
        #expect(
            try refusal(request(signedBy: InvitationSecret(sessionOf: token.verifier).guestKey)) == .unknown)
        #expect(refusal(valid, revoked: [secret.tokenID]) == .guestTokenCancelled)
        #expect(refusal(valid, revoked: [valid.trustRequest.issuerKey.keyID]) == .guestRevoked)
        #expect(refusal(valid, at: now + .seconds(1_000)) == .guestTokenExpired(now + .seconds(1_000)))
        #expect(refusal(valid, at: now + .seconds(600)) != nil, "a recorded request was accepted again")
    }

    @Test(
        "a removed root's token is valid only if the removal lists it, and can't be widened",
        arguments: [false, true])
    func removal(isKept: Bool) throws {
        var a = try ManagerFixture(1)
        var b = try a.admit(2)
        let token = try token(by: a)
        #expect(token.hasTrustedSignature(in: b.bundle))
        try b.sign(.removal, a, keeping: isKept ? [token.termsID] : [])
        #expect(token.hasTrustedSignature(in: b.bundle) == isKept)
        #expect(
            token.state(in: b.bundle.roster, isRevoked: { _ in false }, at: now)
                == (isKept ? .active : .ended))
        #expect(try !self.token(by: a, toRun: "db").hasTrustedSignature(in: b.bundle))
        #expect(try !self.token(by: ManagerFixture(9)).hasTrustedSignature(in: b.bundle))
    }

    @Test(
        "a token is reported before it expires, when its addresses are gone, and when the bundle forgets its managers"
    )
    func review() throws {
        var manager = try ManagerFixture(1)
        var next = try manager.admit(2)
        let token = try token(by: next)
        var host = KnownHost(name: "a", issuerKeyID: [1], endpoints: [endpoint], at: now)
        host.sharesGuestTokens = true
        func problem(_ hosts: [KnownHost], revoked: Set<[UInt8]> = [], after seconds: UInt64 = 0)
            -> GuestTokenDiagnoser.TokenProblem?
        {
            var review = GuestTokenDiagnoser(
                next.bundle, hosts: hosts, revoked: revoked, at: now + .seconds(seconds))
            return review.mostUrgentProblem(of: token)
        }
        #expect(problem([host]) == nil && problem([], revoked: [token.terms.id]) == nil)
        #expect(problem([]) == .addressesGone && problem([host], revoked: [[1]]) == .addressesGone)
        #expect([901, 1_000, 90_000].map { problem([host], after: $0) } == [.expiresSoon, .expired, nil])
        var found: [GuestTokenDiagnoser.TokenProblem?] = []
        for number in UInt8(3)...14 {
            try next.sign(.removal, manager)
            manager = try next.admit(number)
            found.append(problem([host]))
        }
        #expect(found.prefix(4) == [nil, nil, nil, nil] && found.last == .managersChanged)
    }

    @Test("a host fetches only the tokens that it lacks, in messages that fit a record")
    func exchange() throws {
        let a = try ManagerFixture(1)
        let token = try token(by: a, padding: Limits.trustBundleBytesMaximum)
        var stores = [GuestTokenStore](repeating: GuestTokenStore(domain: a.bundle.id), count: 2)
        var exchanges = [GuestTokenExchange(), GuestTokenExchange()]
        func insert(_ token: SharedGuestToken, at side: Int) -> Bool {
            stores[side].insert(token, a.bundle, isRevoked: { _ in false }, at: now)
        }
        func deliver(_ message: GuestTokenMessage, to side: Int) -> Int {
            #expect(NodeMessage.guest(.token(message)).encoded().count + 16 <= Limits.nodeRecordBytesMaximum)
            switch exchanges[side].receive(
                message, from: TopicTable.NeighbourConnectionID(number: 1), stores[side])
            {
            case .reply(let replies): return replies.reduce(1) { $0 + deliver($1, to: 1 - side) }
            case .token(let token): return insert(token, at: side) ? 1 : 0
            }
        }
        #expect(insert(token, at: 0) && !insert(token, at: 0))
        #expect(try !insert(self.token(by: ManagerFixture(9)), at: 0))
        let offer = GuestTokenExchange.offerMessages(for: [token])[0]
        #expect(deliver(offer, to: 1) == 5 && deliver(offer, to: 1) == 1)
        #expect(try GuestTokenStore(canonical: stores[1].encoded()) == stores[0])
    }

    @Test(
        "a guest that every host refuses after the handshake dials less and less often, until it has a new certificate"
    )
    func backoff() {
        var neighbourhood = NodeConnectionPlanner(guest: "pod")
        var time = MonotonicTime(nanoseconds: 1)
        var dials: [MonotonicTime] = []
        _ = neighbourhood.applyConfiguration(
            NodeConfiguration(seeds: ["10.0.0.1:7400", "10.0.0.2:7400"]), at: time)
        while let next = neighbourhood.nextDeadline, next.nanoseconds < 360_000_000_000 {
            time = max(time, next)
            for case .dial(let address) in neighbourhood.handleTimers(at: time) {
                dials.append(time)
                let link = TopicTable.NeighbourConnectionID(number: UInt64(dials.count))
                _ = neighbourhood.handleConnectionEstablished(
                    link, address, dialledAddress: address, localAddress: nil, at: time)
                _ = neighbourhood.handleConnectionEnded(
                    link, dialledAddress: address, because: "closed", at: time)
            }
        }
        #expect((12...25).contains(dials.count), "\(dials.count)")
        _ = neighbourhood.reconnectWithNewGuestCertificate(at: time)
        #expect(neighbourhood.handleTimers(at: time).contains(.dial("10.0.0.1:7400")))
    }

    @Test("damaged tokens, requests and answers are refused, or survive encoding")
    func mutations() throws {
        let a = try ManagerFixture(1)
        let token = try token(by: a)
        var store = GuestTokenStore(domain: a.bundle.id)
        _ = store.insert(token, a.bundle, isRevoked: { _ in false }, at: now)
        let property: Mutations.Property = (
            "shared-guest-tokens",
            { bytes in
                if let read = try? SharedGuestToken(canonical: bytes) {
                    precondition(read == token || !read.hasTrustedSignature(in: a.bundle))
                }
                if let read = try? GuestTokenStore(canonical: bytes) {
                    precondition((try? GuestTokenStore(canonical: read.encoded())) == read)
                }
                if let read = try? GuestJoinResponse(canonical: bytes) {
                    precondition((try? GuestJoinResponse(canonical: read.encoded())) == read)
                }
                if let read = try? GuestJoinRequest(canonical: bytes) { precondition(read.encoded == bytes) }
                if case .guest(let read)? = try? NodeMessage(canonical: bytes) {
                    precondition(
                        (try? NodeMessage(canonical: NodeMessage.guest(read).encoded())) == .guest(read))
                }
            }
        )
        try Mutations.check(
            "shared-guest-tokens", of: [property],
            from: [
                token.encoded, store.encoded(), request(signedBy: secret.guestKey).encoded,
                GuestJoinResponse(.refused("a"), statements: a.bundle.roster.statements).encoded(),
                NodeMessage.guest(.token(.certify(number: 1, recordID: token.recordID, request: [1])))
                    .encoded(),
            ], rounds: Mutations.rounds / 10)
    }
}
