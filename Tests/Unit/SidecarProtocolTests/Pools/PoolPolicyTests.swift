import Primitives
import SeededInput
import Testing

@testable import Identity
@testable import SidecarProtocol
@testable import Workloads

@Suite("Configs and policies with linked pools")
struct PoolPolicyTests {
    private static let port = ServicePort(80, .tcp)
    private static let time = WallAndSteadyTime(LocalRuleGenerator.time)

    private func verdict(_ document: PolicyDocument, from: String, to: String) -> PolicyVerdict {
        CompiledPolicy(document, head: PolicyFixture.head).verdict(
            PolicyQuery(from: PolicySubject(peer(from)), to: PolicySubject(peer(to)), port: Self.port),
            at: Self.time)
    }

    @Test(
        "configs and policies without three-part names have the bytes and decisions of the release before links"
    )
    func unchanged() throws {
        var generator = LocalRuleGenerator(numbers: SeededNumbers(state: 1))
        // The code without `PeerName` has computed this hash. A different hash means a changed format or decision.
        #expect(try generator.digest() == "591b3fd27f554542028b93b6efe3dc046cfac7d6a150bf80f42ffef0fe74d924")
    }

    @Test("a rule about requests closes a flow into another pool, and never opens one")
    func requestsToOtherPool() throws {
        var document = PolicyDocument(
            trustDomain: try #require(TrustDomainID([UInt8](repeating: 1, count: 32))), epoch: 1,
            issuedAt: LocalRuleGenerator.time, mode: .enforce, unmatched: .configs)
        for action in [PolicyRule.Action.deny, .allow] {
            var rule = PolicyRule(action, name: "requests", from: .anyone, to: .anyone)
            if action == .allow { rule.to = .init(peers: [PeerPattern(peer("hq/shop/api"))]) }
            rule.requests = [try RequestRule(parsing: "GET /a")]
            (document.allRules, document.unmatched) = ([rule], action == .deny ? .configs : .deny)
            #expect(!verdict(document, from: "shop/web", to: "hq/shop/api").isAllowed)
            #expect(verdict(document, from: "hq/shop/web", to: "shop/api").isAllowed == (action == .deny))
        }
    }

    @Test("no config and no policy without a three-part name admits a peer of another pool")
    func admitsNoForeignPeer() throws {
        var generator = LocalRuleGenerator(numbers: SeededNumbers(state: 2))
        var admittedNamesakes: Int = 0
        for _ in 0..<100 {
            var authorizer = Authorizer(
                configuration: try generator.configuration(), gate: DecisionEpochCounter())
            authorizer.setOwnPool(PoolName(parsing: "hq"))
            let policy = CompiledPolicy(try generator.policy(), head: PolicyFixture.head)
            let own = PolicySubject(authorizer.configuration.workload)
            func allowances(_ name: PeerName) -> Int {
                var other = PolicySubject(name)
                other.labels = ["team": "blue"]
                return [
                    authorizer.authorizeInboundByConfig(from: name, port: Self.port).isAllowed,
                    authorizer.authorizeOutboundByConfig(to: name, port: 80).isAllowed,
                    policy.verdict(PolicyQuery(from: other, to: own, port: Self.port), at: Self.time)
                        .isAllowed,
                    policy.verdict(PolicyQuery(from: own, to: other, port: Self.port), at: Self.time)
                        .isAllowed,
                ].count { $0 }
            }
            for name in try (0..<4).map({ _ in try generator.name() }) + [own.workload.nameInPool, .gateway] {
                #expect(allowances(PeerName(name, in: PoolName(parsing: generator.label()))) == 0)
                admittedNamesakes += allowances(PeerName(name))
            }
        }
        #expect(admittedNamesakes > 300)
    }

    @Test("the index of rules agrees with a scan for peers of any pool")
    func index() throws {
        var generator = LocalRuleGenerator(numbers: SeededNumbers(state: 3))
        func pool() -> PoolName? {
            [nil, PoolName(parsing: "eu"), PoolName(parsing: "shop")][generator.numbers.below(3)]
        }
        var foreignMatches: Int = 0
        for _ in 0..<30 {
            let rules: [PolicyRule] = try (0..<30).map { _ in
                let ends: [PeerPattern] = try (0..<2).map { _ in
                    PeerPattern(try generator.pattern(), in: pool())
                }
                return poolRule(
                    generator.numbers.below(2) == 0 ? .deny : .allow, from: "\(ends[0])", to: "\(ends[1])")
            }
            for action in [PolicyRule.Action.allow, .deny] {
                let index = PolicyRuleIndex(rules, action: action)
                for _ in 0..<20 {
                    let ends: [PolicySubject] = try (0..<2).map { _ in
                        PolicySubject(PeerName(try generator.name(), in: pool()))
                    }
                    let question = PolicyQuery(from: ends[0], to: ends[1], port: Self.port)
                    let scanned: Int? = rules.firstIndex {
                        $0.action == action && $0.matchesIgnoringTimeWindow(question)
                    }
                    #expect(index.firstMatchingRuleIndex(question, in: rules) { _ in true } == scanned)
                    if scanned != nil, ends[0].workload.isForeign { foreignMatches += 1 }
                }
            }
        }
        #expect(foreignMatches > 100)
    }

    @Test(
        "in a deny rule or a lock, */* covers all pools, and every other pattern only its own",
        arguments: [
            ("*/*", true), ("eu/*/*", true), ("eu/shop/*", true), ("eu/*/web", true), ("eu/shop/web", true),
            ("shop/*", false), ("*/web", false), ("shop/web", false), ("us/*/*", false), ("eu/*", false),
        ])
    func denials(pattern: String, covers: Bool) throws {
        var ruled: PolicyDocument = try PolicyFixture().document([
            poolRule(.deny, from: pattern, to: "billing/api")
        ])
        #expect(verdict(ruled, from: "eu/shop/web", to: "billing/api").isAllowed == !covers)
        ruled.rules = []
        ruled.locks = [PolicyLock(peers: peers(pattern), until: TestPool.now + .seconds(1), reason: "")]
        let lock = CompiledPolicy(ruled, head: PolicyFixture.head).revocationOrLockDenial(
            of: PolicySubject(peer("eu/shop/web")), at: Self.time)
        #expect((lock != nil) == covers)
    }

    @Test("a rule or a lock that spells out the local pool applies to the local workloads")
    func ownPool() throws {
        var document: PolicyDocument = try PolicyFixture().document([
            poolRule(.deny, from: "hq/shop/web", to: "hq/shop/*")
        ])
        document.poolName = PoolName(parsing: "hq")
        document.locks = [
            PolicyLock(peers: peers("hq/shop/old"), until: TestPool.now + .seconds(1), reason: "")
        ]
        #expect(verdict(document, from: "shop/web", to: "shop/db").reason == .policy)
        #expect(verdict(document, from: "shop/old", to: "shop/db").reason == .lock)
        #expect(verdict(document, from: "eu/shop/web", to: "shop/db").isAllowed)
    }

    @Test("everything that names a pool is in fields that earlier releases skip")
    func fields() throws {
        let hq = try TestPool("hq", seed: 1)
        let plain: PolicyDocument = try PolicyFixture().full()
        var document: PolicyDocument = plain
        var requests: PolicyRule = poolRule(.deny, from: "eu/*/*", to: "shop/db")
        requests.requests = [try RequestRule(parsing: "GET /a")]
        document.allRules = [poolRule(.allow, from: "eu/shop/web", to: "shop/db"), requests] + plain.allRules
        document.locks.append(PolicyLock(peers: peers("eu/*/*"), until: TestPool.now, reason: ""))
        document.links = [try hq.record(of: TestPool("eu", seed: 2), id: 1).link]
        #expect(try PolicyDocument(body: document.encodedBody()) == document)
        let earlier = try VersionedCBORFields(canonical: document.encodedBody(), of: "policy", keys: 2...63)
        #expect(
            earlier.known.pairs.map(\.value)
                == (try VersionedCBORFields(canonical: plain.encodedBody(), of: "policy", keys: 2...63)).known
                .pairs.map(\.value))
        #expect(earlier.unknown.count == 4)
        // An earlier release would skip the local pattern together with the foreign one.
        document.rules[2].from.patterns.append(peers("shop/web"))
        #expect(throws: PolicyError.self) { try PolicyDocument(body: document.encodedBody()) }
    }

    @Test("Mesh-Caller of a foreign caller has no slash, and so equals no local value")
    func callerHeader() throws {
        let configuration = WorkloadConfiguration(workload: peer("shop/db").nameInPool)
        var values: Set<String> = []
        let labels: [String] = LocalRuleGenerator.labels
        for text in labels.flatMap({ space in labels.map { "\(space)/\($0)" } }) {
            for name in [peer(text)] + labels.map({ peer("\($0)/\(text)") }) {
                let value = HTTPRequestPermissions(for: name, at: Self.port, of: configuration).callerHeader
                #expect(
                    name.isForeign ? !value.contains("/") && value.hasSuffix(".pool.mesh") : value == text)
                #expect(values.insert(value).inserted)
            }
        }
    }

    // MARK: Links

    @Test("concurrent links and unlinks merge in either order, and an unlink stays in force")
    func ledger() throws {
        let hq = try TestPool("hq", seed: 1)
        try hq.admitManager()
        try hq.link(to: TestPool("eu", seed: 2))
        let us: PoolLink = try hq.record(of: TestPool("us", seed: 3), id: 2).link
        let linking: SignedPolicy = try hq.signPolicy { $0.links.append(us) }
        let unlinking: SignedPolicy = try hq.signPolicy(by: hq.managers[1]) { $0.links = [] }
        try hq.adopt(linking)
        // The side that hasn't seen the unlink has the higher epoch.
        let later: SignedPolicy = try hq.signPolicy { _ in }
        for order in [
            [linking, later, unlinking], [unlinking, linking, later], [later, unlinking, linking],
        ] {
            var store = PolicyStore(domain: hq.bundle.id)
            for policy in order { _ = try store.verifyAndStore(policy, bundle: hq.bundle) }
            #expect(PoolLinks(of: store.policies).all == [us])
        }
        try hq.adopt(unlinking)
        try hq.changePolicy { _ in }
        try hq.adopt(later)
        #expect(PoolLinks(of: hq.policies).all == [us])
    }

    @Test("of two concurrent claims to a name or a domain ID, neither applies until one is withdrawn")
    func contested() throws {
        let eu = try TestPool("eu", seed: 2)
        for rival in [
            try TestPool("eu", seed: 3), try TestPool("us", seed: 3, claimingIDOf: eu),
            try TestPool("us", seed: 2),
        ] {
            let hq = try TestPool("hq", seed: 1)
            let claims: [PoolLink] = try [hq.record(of: eu, id: 1).link, hq.record(of: rival, id: 2).link]
            for policy in try claims.map({ link in try hq.signPolicy { $0.links = [link] } }) {
                try hq.adopt(policy)
            }
            #expect(
                PoolLinks(of: hq.policies).usable == [] && PoolLinks(of: hq.policies).contested.count == 2)
            try hq.changePolicy { $0.links.removeAll { $0 == claims[1] } }
            #expect(PoolLinks(of: hq.policies).usable == [claims[0]])
        }
    }

    @Test("a link that claims the local pool's name, domain ID or trust domain never applies")
    func ownClaims() throws {
        let hq = try TestPool("hq", seed: 1)
        for other in [
            try TestPool("hq", seed: 2), try TestPool("eu", seed: 2, claimingIDOf: hq),
            try TestPool("eu", seed: 1),
        ] {
            let link: PoolLink = try hq.record(of: other, id: 1).link
            #expect(PoolLinks(of: [try hq.signPolicy { $0.links = [link] }]).contested == [link])
            #expect(throws: PoolLinkObjection.isOwnPool) {
                try PoolLinkObjection.check(
                    linking: hq.introduction, to: other.introduction, links: [], mayReplace: true)
            }
        }
    }

    @Test("a pool has up to 128 links, and a merged policy up to 256")
    func linkLimits() throws {
        let (hq, eu) = try (TestPool("hq", seed: 1), TestPool("eu", seed: 2))
        let anchor: PoolAnchor = try hq.record(of: TestPool("us", seed: 3), id: 1).anchor
        let links: [PoolLink] = (0...Limits.policyLinksMaximum).map {
            PoolLink(
                id: PoolLinkID(Array(SHA256.hash(Array("\($0)".utf8)).prefix(16)))!,
                pool: PoolName(parsing: "p\($0)")!,
                anchor: anchor, policyEpoch: 1, allowsPrivateAddresses: false)
        }
        func addLink(to count: Int) throws -> [PoolLink] {
            try PoolLinkObjection.check(
                linking: hq.introduction, to: eu.introduction, links: Array(links.prefix(count)),
                mayReplace: false)
        }
        #expect(try addLink(to: Limits.poolLinksMaximum - 1) == [])
        #expect(throws: PoolLinkObjection.tooManyLinks) { try addLink(to: Limits.poolLinksMaximum) }
        #expect(throws: Never.self) { try hq.signPolicy { $0.links = links.dropLast() } }
        #expect(throws: PolicyError.invalid(field: "links")) { try hq.signPolicy { $0.links = links } }
    }

    @Test("a rebuilt pool takes its old name only with the user's consent")
    func rebuilt() throws {
        let (hq, eu, rebuilt) = try (
            TestPool("hq", seed: 1), TestPool("eu", seed: 2), TestPool("eu", seed: 3)
        )
        let links: [PoolLink] = [try hq.record(of: eu, id: 1).link]
        func replaced(by other: TestPool, mayReplace: Bool) throws -> [PoolLink] {
            try PoolLinkObjection.check(
                linking: hq.introduction, to: other.introduction, links: links, mayReplace: mayReplace)
        }
        #expect(
            try replaced(by: eu, mayReplace: false) == links
                && replaced(by: rebuilt, mayReplace: true) == links)
        #expect(throws: PoolLinkObjection.nameTaken) { try replaced(by: rebuilt, mayReplace: false) }
    }
}
