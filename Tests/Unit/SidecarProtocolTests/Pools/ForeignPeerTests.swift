import Primitives
import Testing

@testable import Identity
@testable import SidecarLogic
@testable import SidecarProtocol
@testable import Workloads

/// Each test lets a peer of a linked pool try to pass for a local workload, or to use what ends at the pool.
@Suite("Peers of another pool")
struct ForeignPeerTests {
    let hq: TestPool
    let eu: TestPool
    let network = PoolNetwork()

    init() throws {
        (hq, eu) = try (TestPool("hq", seed: 1), TestPool("eu", seed: 2))
        try hq.link(to: eu)
    }

    /// Returns whether the callee's program gets a connection from a peer with this credential.
    private func reaches(
        _ callee: PoolNetwork.Sidecar, _ credential: Credential, _ request: FlowOpenRequest = webOpen
    ) throws -> Bool {
        let before: Int = callee.core.flows.count
        network.open(request, on: try network.connect(credential, to: callee))
        return callee.core.flows.count > before
    }

    // MARK: Patterns and policy

    @Test(
        "no two-part pattern in accepts admits a foreign peer",
        arguments: ["*/*", "shop/*", "*/web", "shop/web", "eu/*"])
    func patterns(pattern: String) throws {
        let api = try network.start("billing/api", in: hq, accepts: [pattern, "eu/shop/other"])
        #expect(try !reaches(api, eu.credential("shop/web", number: 8)))
        #expect(try reaches(api, eu.credential("shop/other", number: 9)))
    }

    @Test("a three-part pattern admits neither the local namesake nor that of a third pool")
    func namesakes() throws {
        let us = try TestPool("us", seed: 3)
        try hq.link(to: us, id: 2)
        let api = try network.start("billing/api", in: hq, accepts: ["eu/*/*", "us/shop/other"])
        #expect(
            try [hq, us, eu].map { try reaches(api, $0.credential("shop/web", number: 9)) } == [
                false, false, true,
            ])
    }

    @Test("a policy's allow rule for */* allows no foreign peer")
    func policy() throws {
        try hq.changePolicy { ($0.rules, $0.unmatched) = ([poolRule(.allow, from: "*/*", to: "*/*")], .deny) }
        let api = try network.start("billing/api", in: hq, accepts: ["eu/shop/web"])
        #expect(try !reaches(api, eu.credential("shop/web", number: 8)))
        try network.changePolicy(of: hq) { $0.rules.append(poolRule(.allow, from: "eu/shop/*", to: "*/*")) }
        #expect(try reaches(api, eu.credential("shop/web", number: 9)))
    }

    // MARK: The peer's name

    @Test("a foreign peer with the callee's own name gets nothing")
    func ownName() throws {
        let api = try network.start("billing/api", in: hq, accepts: ["eu/shop/web"])
        #expect(
            try [eu, hq].map { try reaches(api, $0.credential("billing/api", number: 9)) } == [false, true])
    }

    @Test("a foreign guest, and a foreign workload in the namespace mesh or outside, gets no session")
    func confined() throws {
        let api = try network.start("billing/api", in: hq, accepts: ["eu/*/*", "*/*"])
        for credential in try ["mesh/gateway", "mesh/sites", "outside/clients", nil].map({
            try eu.credential($0)
        })
            + [eu.credential("shop/web", isGuest: true)]
        {
            #expect(
                try !reaches(api, credential) && api.core.links.isEmpty,
                "\(credential.certificate.subjectText)")
        }
        #expect(try reaches(api, eu.credential("shop/web")))
    }

    @Test("a guest neither calls nor accepts another pool")
    func localGuest() throws {
        let guest = try network.start(
            "billing/api", in: hq, calls: ["eu/shop/web"], accepts: ["eu/shop/web"], isGuest: true)
        #expect(guest.source.pools.bundles.isEmpty)
        #expect(guest.core.reasonForMissingSession(with: peer("eu/shop/web")) == RefusalAdvice.guestCallsPool)
    }

    @Test("a dial verifies the callee against the dialled pool alone")
    func dial() throws {
        let us = try TestPool("us", seed: 3)
        try hq.link(to: us, id: 2)
        let pools = LinkedPoolBundles()
        pools.bundles = [eu.name: eu.bundle, us.name: us.bundle]
        for dialled in [hq, eu, us] {
            for answering in [hq, eu, us] {
                // The callee answers for the dialled domain, and presents the namesake's certificate.
                var callee: Credential = try answering.credential("shop/db", number: 2)
                callee.bundle = dialled.bundle
                var target = PeerDialTarget(
                    endpoints: [], staticKey: callee.staticKey.publicKey,
                    workload: peer("shop/db").nameInPool,
                    topic: TopicID([UInt8](repeating: 3, count: 16))!, versions: 1...1)
                target.link = hq.records[dialled.name]?.link
                let session = try Session(
                    dialling: target, credential: hq.credential("shop/web"), pools: pools,
                    makeEphemeral: TestEphemerals(1).next,
                    at: PoolNetwork.start)
                let pair = SessionPair(session, accepting: CredentialSource(callee), at: PoolNetwork.start)
                pair.pump()
                #expect(
                    (pair.ends[0].peer != nil) == (dialled === answering), "\(dialled.name) \(answering.name)"
                )
                #expect(pair.ends[0].peer == nil || pair.ends[0].peer?.pool == target.link?.pool)
            }
        }
    }

    @Test("a rekey keeps the pool", arguments: ["eu", "hq", "us"], [true, false])
    func rekey(renewedIn name: String, isStartedByPeer: Bool) throws {
        let us = try TestPool("us", seed: 3)
        try hq.link(to: us, id: 2)
        let api = try network.start(
            "billing/api", in: hq, accepts: ["eu/shop/web", "us/shop/web", "shop/web"])
        let pair: SessionPair = try network.connect(eu.credential("shop/web", number: 8), to: api)
        network.open(on: pair)
        let pool: TestPool = try #require([hq, eu, us].first { $0.name.description == name })
        if isStartedByPeer {
            pair.ends[0].session.renewCredential(
                try pool.credential("shop/web", number: 9, instance: 8), at: network.now)
        } else {
            // The answering side keeps its static key, but chooses the certificate for that key.
            let key: X25519KeyPair = pair.ends[0].session.credential.staticKey
            pair.ends[0].session.own = try pool.credential("shop/web", number: 8, staticKey: key)
            pair.ends[1].session.beginRekey(at: network.now.monotonic)
        }
        network.run()
        #expect(pair.ends[1].handshakes == (pool === eu ? 2 : 1) && pair.ends[1].peer?.pool == eu.name)
        #expect(api.openFlowCount == (pool === eu ? 1 : 0))
    }

    // MARK: Names and addresses

    @Test("a foreign workload has one DNS name of five labels, also in reverse lookups")
    func names() throws {
        let db = try network.start("shop/db", in: eu, accepts: ["hq/shop/web"])
        let web = try network.start("shop/web", in: hq, calls: ["eu/shop/db"]) {
            $0.names = [try ConfigurationGrammar.parseNameAlias("far=eu/shop/db", namespace: "shop")]
        }
        let address = IPAddress(v4: web.core.ranges.own.first + 64)
        for name in ["db.shop.eu.pool.mesh", "far"] {
            #expect(network.ask(name, at: web) == .address(address))
        }
        for name in [
            "db", "db.mesh", "db.shop.mesh", "db.shop.eu.mesh", "db.shop.eu.pool", "db.shop.hq.pool.mesh",
            "tasks.far",
            "tasks.db.shop.eu.pool.mesh", "db.i--1.shop.eu.pool.mesh", "db.v--1.shop.eu.pool.mesh", "db-1",
        ] {
            #expect(network.ask(name, at: web) == .nameError, "\(name)")
        }
        func reverseName(_ address: IPAddress) -> String {
            "\(address)".split(separator: ".").reversed().joined(separator: ".") + ".in-addr.arpa"
        }
        #expect(network.ask(reverseName(address), kind: .ptr, at: web) == .pointer("db.shop.eu.pool.mesh"))
        network.call("eu/shop/db", from: web)
        let caller: IPAddress = try #require(db.deliveries.first)
        #expect(network.ask(reverseName(caller), kind: .ptr, at: db) == .pointer("web.shop.hq.pool.mesh"))
        #expect(network.ask("web.mesh", at: db) == .nameError)
    }

    @Test("namesakes in two pools have their own addresses and sessions, even with one instance ID")
    func sameFile() throws {
        let local = try network.start("shop/db", in: hq, accepts: ["shop/web"], number: 9)
        let foreign = try network.start("shop/db", in: eu, accepts: ["hq/shop/web"], number: 9)
        let web = try network.start("shop/web", in: hq, calls: ["shop/db", "eu/shop/db"])
        for name in ["eu/shop/db", "shop/db", "shop/db", "shop/db", "eu/shop/db"] {
            network.call(name, from: web)
        }
        #expect(local.openFlowCount == 3 && foreign.openFlowCount == 2)
        let tombstone = Tombstone(
            certificate: foreign.credential.certificate, incarnation: 1, sequence: 1 << 50)
        let sent = CertifiedMessage(
            leaf: foreign.credential.certificate.encoded, issuer: foreign.credential.chain[0].encoded,
            message: tombstone.signed(by: foreign.credential.signingKey))
        let link: PoolLinkID = hq.records[eu.name]!.link.id
        network.submit(
            PoolDocument(.tombstone, sent.encoded()).parts.map { .nodePool(PoolMessage(link, $0)) }, to: web)
        #expect(["shop/db", "eu/shop/db"].map { web.core.callees[peer($0)]?.providers.count } == [1, 0])
    }

    @Test(
        "a foreign caller never appears at a local workload's address, and can't take those that the config spells out"
    )
    func addresses() throws {
        let api = try network.start(
            "billing/api", in: hq, accepts: ["shop/web", "eu/shop/*", "eu/tools/cron"])
        let first: UInt32 = api.core.ranges.own.first
        #expect(
            try reaches(api, hq.credential("shop/web", number: 7))
                && reaches(api, eu.credential("shop/web", number: 7)))
        #expect(api.deliveries[0].v4! >= first + 256 && api.deliveries[1].v4 == first + 65)
        for index in 2..<Limits.foreignNamesMaximum {
            _ = api.core.assignAndPersistAddress(toPeer: peer("eu/shop/w\(index)"))
        }
        #expect(try !reaches(api, eu.credential("shop/late", number: 8)))
        #expect(
            try reaches(api, eu.credential("tools/cron", number: 9)) && api.deliveries.last?.v4 == first + 64)
    }

    @Test("a foreign caller gets its own request rules, and its DNS name as Mesh-Caller")
    func requests() throws {
        let api = try network.start("billing/api", in: hq, accepts: ["shop/web", "eu/shop/web=GET /items"]) {
            $0.httpPorts = [PoolNetwork.port: .http]
        }
        try #require(try reaches(api, eu.credential("shop/web", number: 9)))
        let caller = try #require(api.core.flows.keys.first.flatMap(api.core.callerInfo(ofInboundFlow:)))
        let permissions: HTTPRequestPermissions = api.core.requestPermissions(
            for: caller.subject, at: network.now)
        #expect(permissions.callerHeader == "web.shop.eu.pool.mesh" && permissions.caller == "eu/shop/web")
        #expect(permissions.rules == [try RequestRule(parsing: "GET /items")])
    }

    // MARK: Frames

    @Test("policies, bundles, instance addresses and state don't cross in either direction")
    func frames() throws {
        let statement = InstanceAddressAndDNSInfo(InstanceAddressHashInput(label: "1", salt: 1))
        let api = try network.start("billing/api", in: hq, accepts: ["eu/billing/api"])
        api.core.statement = statement
        let pair: SessionPair = try network.connect(eu.credential("billing/api", number: 9), to: api)
        let next: SignedPolicy = try hq.signPolicy { $0.unmatched = .deny }
        let head: PolicyEpochAndHash = hq.store.head
        network.send(
            [
                .head(next.head), .policy(.head(next.head)), .policy(.request(head, offset: 0)),
                .policy(
                    .part(
                        PolicyChunk(
                            head: next.head, offset: 0, total: UInt32(next.encoded.count), bytes: next.encoded
                        ))),
                .bundle(77), .instance(statement), .state([1]),
            ], on: pair)
        let link: SidecarCore.PeerConnectionState = try #require(api.core.links.values.first)
        #expect(api.core.policyHeads == [head] && link.peerBundle == nil && link.route.statement == nil)
        #expect(api.core.timers[.policyAnswer] == nil)
        try hq.admitManager()
        network.submit([.credential(try hq.credential("billing/api"))], to: api)
        #expect(Set(pair.controlFrames(0)) == [.head(head)] && api.core.links.count == 1)
    }

    @Test("a foreign peer can't open a channel, or pass on an outside client")
    func channelsAndClients() throws {
        let api = try network.start("billing/api", in: hq, accepts: ["eu/shop/web"])
        let pair: SessionPair = try network.connect(eu.credential("shop/web", number: 9), to: api)
        for request in [FlowOpenRequest(port: .channels, sourcePort: 1), clientOpen] {
            network.open(request, on: pair)
        }
        let resets: [CloseReason] = pair.controlFrames(0).compactMap {
            if case .reset(_, let reason) = $0 { reason } else { nil }
        }
        #expect(api.core.flows.isEmpty && resets == [.policy, .policy])
    }

    @Test("a session ends with its lease if the foreign peer stops sending heads")
    func lease() throws {
        let api = try network.start("billing/api", in: hq, accepts: ["eu/shop/web"])
        #expect(try reaches(api, eu.credential("shop/web", number: 9)))
        network.advance(Limits.lease)
        #expect(api.core.links.isEmpty && api.openFlowCount == 0)
    }

    // MARK: Nodes

    private func handshake(
        _ dialler: Credential, _ one: PoolRecord?, _ acceptor: Credential, _ other: PoolRecord?
    ) throws -> [NodeSession] {
        let now: Now = PoolNetwork.start
        var ends: [NodeSession] = [
            try NodeSession(
                dialling: dialler, pool: one.map { .init($0) }, makeEphemeral: TestEphemerals(1).next, at: now
            ),
            NodeSession(
                accepting: acceptor, pool: other.map { .init($0) }, makeEphemeral: TestEphemerals(9).next,
                at: now),
        ]
        for sender in [0, 1, 0] {
            let bytes: [UInt8] = ends[sender].takeOutput()
            _ = try ends[1 - sender].receive(bytes, at: now)
        }
        return ends
    }

    @Test("a foreign node gets a session only with the link's key, and never as a neighbour")
    func nodes() throws {
        let (ours, theirs) = try (hq.credential(nil), eu.credential(nil))
        let (toEU, toHQ) = (hq.records[eu.name], eu.records[hq.name])
        let ends: [NodeSession] = try handshake(theirs, toHQ, ours, toEU)
        #expect(ends.map(\.peer) == [ours.certificate, theirs.certificate])
        #expect(ends.allSatisfy { $0.isEstablished && $0.offeredStatements.isEmpty })
        #expect(throws: SessionError.wrongPreambleTag) {
            try handshake(theirs, eu.record(of: hq, id: 2), ours, toEU)
        }
        #expect(throws: SessionError.wrongPreambleTag) { try handshake(theirs, toHQ, ours, nil) }
        // A stolen discovery key doesn't make a foreign host a neighbour.
        var intruder: Credential = theirs
        (intruder.bundle, intruder.discoveryKey) = (hq.bundle, ours.discoveryKey)
        #expect(throws: SessionError.self) { try handshake(intruder, nil, ours, nil) }
        var thief: Credential = theirs
        thief.staticKey = TrustFixture.exchange(9)
        for credential in [thief, try eu.credential("shop/web")] {
            #expect(throws: SessionError.self) { try handshake(credential, toHQ, ours, toEU) }
        }
    }
}
