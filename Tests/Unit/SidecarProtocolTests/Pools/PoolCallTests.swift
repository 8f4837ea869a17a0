import Primitives
import Testing

@testable import Identity
@testable import SidecarLogic
@testable import SidecarProtocol
@testable import Workloads

@Suite("Calls between pools")
struct PoolCallTests {
    let hq: TestPool
    let eu: TestPool
    let network = PoolNetwork()

    init() throws {
        (hq, eu) = try (TestPool("hq", seed: 1), TestPool("eu", seed: 2))
        try hq.link(to: eu)
    }

    /// Opens a flow from shop/web in eu to billing/api in hq.
    private func openFlow() throws -> (web: PoolNetwork.Sidecar, api: PoolNetwork.Sidecar) {
        let api = try network.start("billing/api", in: hq, accepts: ["eu/shop/web"])
        let web = try network.start("shop/web", in: eu, calls: ["hq/billing/api"])
        network.call("hq/billing/api", from: web)
        try #require(web.openFlowCount == 1 && api.openFlowCount == 1)
        return (web, api)
    }

    private func lock(_ pattern: String, seconds: UInt64 = 600) -> PolicyLock {
        PolicyLock(peers: peers(pattern), until: network.now.wall + .seconds(seconds), reason: "")
    }

    @Test("a flow stays open although the pools' policy heads differ")
    func call() throws {
        let (web, api) = try openFlow()
        #expect(web.core.policyHead != api.core.policyHead)
        #expect(web.dials.map(\.relays) == [[PoolNetwork.endpoint(200)]] && web.dials[0].instance == nil)
        for _ in 0..<8 { network.advance(Limits.lease / 4) }
        #expect(web.openFlowCount == 1 && api.openFlowCount == 1)
    }

    enum Withdrawal: CaseIterable {
        case foreignLock, foreignRevocation, removedHost, removedManager, oversizedPolicy, localLock,
            localDenial, unlink, reload, removalUnderAudit, foreignUnlink
    }

    @Test("hq cuts an open flow from eu without the help of eu's sidecar", arguments: Withdrawal.allCases)
    func cut(by withdrawal: Withdrawal) throws {
        let (web, api) = try openFlow()
        let permit: FlowPermit = try #require(api.core.flows.values.first?.permit)
        let issuer: [UInt8] = web.credential.chain[0].signingKey.keyID
        switch withdrawal {
        case .foreignLock: try eu.changePolicy { $0.locks = [lock("shop/web")] }
        case .foreignRevocation:
            try eu.changePolicy {
                $0.revocations = [PolicyRevocation(.identity(peer("shop/web").nameInPool), reason: "")]
            }
        case .removedHost:
            try eu.changePolicy { $0.revocations = [PolicyRevocation(.issuer(keyID: issuer), reason: "")] }
        case .removalUnderAudit:
            try eu.changePolicy {
                ($0.mode, $0.revocations) = (.audit, [PolicyRevocation(.issuer(keyID: issuer), reason: "")])
            }
        case .foreignUnlink: try eu.changePolicy { $0.links = [] }
        case .removedManager:
            try eu.admitManager()
            try eu.removeManager()
        case .oversizedPolicy:
            let notice: PoolDocument = hq.records[eu.name]!.trust.oversizedPolicyNotice
            _ = try hq.records[eu.name]?.accept(notice, at: TestPool.now)
        case .localLock: try network.changePolicy(of: hq) { $0.locks = [lock("eu/*/*")] }
        case .localDenial:
            try network.changePolicy(of: hq) { $0.rules = [poolRule(.deny, from: "*/*", to: "billing/api")] }
        case .unlink: try network.changePolicy(of: hq) { $0.links = [] }
        case .reload:
            var configuration: WorkloadConfiguration = api.core.configuration
            configuration.accepts = []
            network.submit([.configuration(configuration)], to: api)
        }
        try network.spread(from: eu, to: hq)
        #expect(api.openFlowCount == 0 && web.openFlowCount == 0 && !permit.authorizeAndCountReceived(1))
        network.open(on: try network.connect(web.credential, to: api))
        #expect(api.deliveries.count == 1)
    }

    @Test(
        "a caller cuts its flow to a callee that the callee's pool has locked, and may call again when the lock ends"
    )
    func lockedCallee() throws {
        let (web, api) = try openFlow()
        try hq.changePolicy { $0.locks = [lock("billing/*", seconds: 5)] }
        try network.spread(from: hq, to: eu)
        network.call("hq/billing/api", from: web)
        #expect(web.openFlowCount == 0 && api.deliveries.count == 1)
        #expect(web.records.last?.rule == "pool hq policy 3 locks[0] billing/*")
        network.advance(.seconds(5))
        network.call("hq/billing/api", from: web)
        #expect(web.openFlowCount == 1)
    }

    @Test("a caller honours the other pool's unlink, even if the callee's host doesn't know of it")
    func endedByOtherPool() throws {
        let (web, api) = try openFlow()
        try hq.changePolicy { $0.links = [] }
        try network.spread(from: hq, to: eu)
        network.call("hq/billing/api", from: web)
        #expect(web.core.flows.isEmpty && api.deliveries.count == 1)
        #expect(web.records.last?.rule == RefusalAdvice.poolEndedLink)
    }

    @Test("a pool's rules, locks and revocations never apply to another pool's workloads")
    func policiesStayAtHome() throws {
        let (web, api) = try openFlow()
        func revocations(of credential: Credential) -> [PolicyRevocation] {
            let leaf: Certificate = credential.certificate
            return [
                .identity(leaf.identity!.workload!), .instance(leaf.instance!), .serial(leaf.contents.serial),
                .issuer(keyID: leaf.issuerKeyID),
            ].map { PolicyRevocation($0, reason: "") }
        }
        try eu.changePolicy {
            ($0.revocations, $0.locks) = (
                revocations(of: api.credential), [lock("billing/*"), lock("hq/*/*")]
            )
            ($0.rules, $0.unmatched) = ([poolRule(.deny, from: "*/*", to: "*/*")], .deny)
        }
        try network.spread(from: eu, to: hq)
        try network.changePolicy(of: hq) {
            ($0.revocations, $0.locks) = (revocations(of: web.credential), [lock("shop/*")])
        }
        #expect(api.openFlowCount == 1 && web.openFlowCount == 1)
    }

    @Test("the largest times and epochs that a hostile pool can sign do no harm")
    func extremes() throws {
        let (_, api) = try openFlow()
        let end = WallTime(milliseconds: Int64(WallTime.millisecondsMaximum))
        var document: PolicyDocument = eu.policies[0].document
        (document.epoch, document.locks) = (
            .max - 1, [PolicyLock(peers: peers("a/b"), until: end, reason: "")]
        )
        let policy = PoolDocument(.policy, try eu.sign(document, by: eu.managers[0]).encoded)
        #expect(try hq.records[eu.name]?.accept(policy, at: TestPool.now) == .accepted(.policy))
        eu.certificateEnd = end
        try eu.admitManager()
        try network.spread(from: eu, to: hq)
        network.open(
            on: try network.connect(eu.credential("shop/web", number: 9, by: eu.managers[1]), to: api))
        network.advance(.seconds(1))
        #expect(api.openFlowCount == 2 && api.core.links.values.contains { $0.session?.validUntil == end })
    }

    @Test("a sidecar trusts a pool only after it has all documents of its node's offer")
    func loading() throws {
        try eu.admitManager()
        let revocation = PolicyRevocation(.identity(peer("shop/web").nameInPool), reason: "")
        let rivals: [SignedPolicy] = try [
            eu.signPolicy { $0.locks = [lock("a/b")] },
            eu.signPolicy(by: eu.managers[1]) { $0.revocations = [revocation] },
        ]
        for policy in rivals { try eu.adopt(policy) }
        try hq.hear(eu)
        let api = try network.start("billing/api", in: hq, accepts: ["eu/shop/web"])
        let steps: [Bool] = api.effects.compactMap {
            switch $0 {
            case .tellNodeOfPool(let message): if case .request = message.body { false } else { nil }
            case .trustPool(_, .some): true
            default: nil
            }
        }
        #expect(steps == [false, false, false, false, true])
    }

    @Test("a link allows nothing by itself, and a pool that isn't linked gets no session")
    func notLinked() throws {
        let us = try TestPool("us", seed: 3)
        try eu.link(to: us, id: 2)
        try hq.hear(eu)
        let api = try network.start("billing/api", in: hq, accepts: ["*/*", "us/shop/web"])
        for pool in [eu, us] { network.open(on: try network.connect(pool.credential("shop/web"), to: api)) }
        #expect(api.core.links.isEmpty && api.deliveries.isEmpty)
    }

    @Test("a pool that is linked in place of another gets that pool's calls, and the former pool loses them")
    func replacedLink() throws {
        let (web, api) = try openFlow()
        let rebuilt = try TestPool("eu", seed: 3)
        try hq.link(to: rebuilt, id: 2)
        try network.changePolicy(of: hq) { _ in }
        network.open(on: try network.connect(web.credential, to: api))
        #expect(api.openFlowCount == 0)
        network.open(on: try network.connect(rebuilt.credential("shop/web"), to: api))
        #expect(api.openFlowCount == 1)
    }

    @Test("the local pool's name means the local service")
    func ownName() throws {
        let api = try network.start("billing/api", in: hq, accepts: ["hq/shop/*"])
        let web = try network.start("shop/web", in: hq, calls: ["hq/billing/api"])
        network.call("billing/api", from: web)
        #expect(api.openFlowCount == 1 && !api.core.isOfferedToPools && web.dials.map(\.link) == [nil])
        let local: NameServiceAnswer? = network.ask("api.billing.mesh", at: web)
        #expect(local != nil && network.ask("api.billing.hq.pool.mesh", at: web) == local)
        network.submit([.cutCalls(peer("hq/billing/api"), nil)], to: web)
        #expect(api.openFlowCount == 0)
    }

    @Test("a caller keeps two sessions with a callee of another pool")
    func twoSessions() throws {
        for _ in 0..<4 { try network.start("billing/api", in: hq, accepts: ["eu/shop/web"]) }
        let web = try network.start("shop/web", in: eu, calls: ["hq/billing/api"])
        network.call("hq/billing/api", from: web)
        #expect(web.core.callees[peer("hq/billing/api")]?.providers.count == 4)
        #expect(web.sessions.count == Limits.foreignCalleeSessionsMaximum && web.openFlowCount == 1)
    }

    @Test("other pools get 768 of a sidecar's sessions, and the local pool still gets more")
    func sessionLimit() throws {
        let api = try network.start("billing/api", in: hq, accepts: ["eu/shop/web", "shop/web"])
        try network.connect(eu.credential("shop/web", number: 2), to: api)
        let session: SidecarCore.PeerConnectionState = try #require(api.core.links.values.first)
        for number in 2..<Limits.foreignSessionsMaximum {
            api.core.links[LinkID(number: UInt64(number))] = session
        }
        for (number, pool, count) in [(3, eu, 0), (4, eu, 0), (5, hq, 1)] {
            try network.connect(pool.credential("shop/web", number: UInt16(number)), to: api)
            #expect(api.core.links.count == Limits.foreignSessionsMaximum + count)
        }
    }

    @Test(
        "a sidecar never dials an internal address of another pool, unless the link was made over one",
        arguments: [false, true])
    func addresses(allowsPrivate: Bool) throws {
        try hq.link(to: eu, id: 2, allowsPrivateAddresses: allowsPrivate)
        let web = try network.start("shop/web", in: eu, calls: ["hq/billing/api"])
        network.submit([.wanted(peer("hq/billing/api"))], to: web)
        func endpoints(_ texts: [String]) -> [Endpoint] {
            texts.map { Endpoint(IPAddress(literal: $0)!, 7_400) }
        }
        let never: [Endpoint] =
            endpoints([
                "127.0.0.1", "::1", "0.0.0.0", "169.254.169.254", "100.100.100.200", "fe80::1",
                "fd00:ec2::254", "224.0.0.1",
            ])
            + [PoolNetwork.endpoint(1)]
        let (open, inner) = ([PoolNetwork.endpoint(9)], endpoints(["192.168.1.7", "fd00::7"]))
        let link: PoolLinkID = eu.records[hq.name]!.link.id
        for (index, endpoint) in (never + inner + open).enumerated() {
            let sent = try hq.credential("billing/api", number: UInt16(index + 9)).announcement(at: [endpoint]
            )
            let bodies =
                [.detours([Endpoint(endpoint.address, 1)])] + PoolDocument(.instance, sent.encoded()).parts
            network.submit(bodies.map { .nodePool(PoolMessage(link, $0)) }, to: web)
            let isAllowed: Bool = open.contains(endpoint) || allowsPrivate && inner.contains(endpoint)
            try #require(web.dials.count == index + 1)
            #expect(
                web.dials[index].endpoints.count + web.dials[index].relays.count == (isAllowed ? 2 : 0),
                "\(endpoint)")
            network.submit(web.core.links.keys.map { .linkClosed($0, .unreachable, detail: "") }, to: web)
        }
    }

    @Test("a replacement sidecar keeps the addresses of foreign workloads")
    func replacement() throws {
        let api = try network.start("billing/api", in: hq, accepts: ["eu/shop/*"])
        let callers: [Credential] = try [
            eu.credential("shop/a", number: 8), eu.credential("shop/b", number: 9),
        ]
        for caller in callers { network.open(on: try network.connect(caller, to: api)) }
        let saved: [[UInt8]] = api.effects.compactMap {
            if case .persistForeignAddresses(let bytes) = $0 { bytes } else { nil }
        }
        let next = try network.start(
            "billing/api", in: hq, accepts: ["eu/shop/*"], foreignAddresses: saved.last)
        for caller in callers.reversed() { network.open(on: try network.connect(caller, to: next)) }
        #expect(Set(api.deliveries).count == 2 && next.deliveries == api.deliveries.reversed())
    }

    @Test("a sidecar whose config names no pool has nothing to do with links")
    func withoutPools() throws {
        let api = try network.start("billing/api", in: hq, accepts: ["*/*"])
        let web = try network.start("shop/web", in: hq, calls: ["billing/api"])
        network.call("billing/api", from: web)
        try network.changePolicy(of: hq) { $0.links = [] }
        #expect(api.openFlowCount == 1 && api.core.pools.linked.isEmpty)
        for effect in api.effects + web.effects {
            switch effect {
            case .tellNodeOfPool, .trustPool, .persistForeignAddresses: Issue.record("\(effect)")
            case .register(let announcements, _, _):
                #expect(try !announcements.contains { try Announcement(canonical: $0).isOfferedToPools })
            case .record(let record): #expect(record.ownPool == nil && record.source.pool == nil)
            default: break
            }
        }
    }

    // MARK: Records

    @Test("both ends record the peer's own SPIFFE ID and its pool")
    func records() throws {
        let (web, api) = try openFlow()
        let (sent, received) = try (#require(web.records.last), #require(api.records.last))
        for record in [sent, received] {
            #expect(record.source.identity == "spiffe://\(eu.trustDomain)/ns/shop/w/web")
            #expect(record.destination.identity == "spiffe://\(hq.trustDomain)/ns/billing/w/api")
        }
        #expect(
            sent.destination.name == peer("hq/billing/api") && sent.source.pool == nil
                && sent.ownPool == eu.name)
        #expect(received.source.name == peer("eu/shop/web") && received.destination.pool == nil)
    }

    @Test("advice names the pool, and so never leads to a local namesake")
    func advice() throws {
        let api = try network.start("billing/api", in: hq, accepts: ["eu/shop/other"])
        let web = try network.start("shop/web", in: eu, calls: ["hq/billing/api", "us/billing/api"])
        network.call("hq/billing/api", from: web)
        #expect(api.records.last?.remedy?.description == "add eu/shop/web to the accepts of billing/api")
        func advice(forDialling name: String) -> String? {
            let address = IPAddress(v4: web.core.addresses!.address(of: peer(name))!)
            let dial = RefusedConnection(
                source: Endpoint(web.core.ownAddress!, 1), destination: Endpoint(address, 80), .tcp)
            network.submit([.dialRefused(dial)], to: web)
            return web.records.last?.remedy?.description
        }
        #expect(
            advice(forDialling: "hq/billing/api")
                == "add eu/shop/web to the accepts of billing/api in the pool hq")
        #expect(network.ask("db.billing.hq.pool.mesh", at: web) == .nameError)
        #expect(
            web.records.last?.remedy?.description
                == "add --call hq/billing/db, or calls: [hq/billing/db] to its file")
        #expect(web.records.last?.destination.identity == "spiffe://\(hq.trustDomain)/ns/billing/w/db")
        #expect(web.core.reasonForMissingSession(with: peer("us/billing/api")) == RefusalAdvice.poolNotLinked)
    }

    @Test(
        "a foreign callee's verdict can't advise a change of the local policy",
        arguments: ["", " ", "callee: "])
    func forgedVerdict(prefix: String) throws {
        let (web, api) = try openFlow()
        web.core.seesRefusedDials = false
        let port = PortAccessDecisions.Port(
            port: PoolNetwork.port, verdict: .deny, rule: prefix + "policy 3 locks[0] shop/db")
        let verdicts = PortAccessDecisions(head: hq.store.head, decisionEpoch: 99, ports: [port])
        api.sessions.values.first?.pair.ends[1].session.send(.verdicts(verdicts))
        network.run()
        #expect(web.records.compactMap(\.remedy?.description) == ["see mesh policy show in the pool hq"])
    }
}
