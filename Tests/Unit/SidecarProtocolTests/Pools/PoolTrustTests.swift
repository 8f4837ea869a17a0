import Foundation
import Primitives
import SeededInput
import Testing

@testable import Identity
@testable import SidecarProtocol
@testable import Workloads

/// The changes of the pool eu, and three hosts of hq that hear of them late, in part, or from each other.
private struct PoolHistory {
    static var seeds: ClosedRange<UInt64> {
        let environment: [String: String] = ProcessInfo.processInfo.environment
        if let seed = environment["MESH_TEST_SEED"].flatMap({ UInt64($0) }) { return seed...seed }
        return 1...(environment["MESH_TEST_LONG"] == nil ? 2 : 150)
    }

    let hq: TestPool
    let eu: TestPool
    var hosts: [PoolRecord] = []
    var removed: [TestPool.Manager] = []
    var revoked: [String] = []
    private var backups: [[UInt8]] = []
    private var numbers: SeededNumbers
    private var linkCount: UInt8 = 0

    init(seed: UInt64) throws {
        (hq, eu, numbers) = try (TestPool("hq", seed: 1), TestPool("eu", seed: 2), SeededNumbers(state: seed))
        try link()
    }

    private mutating func link() throws {
        linkCount += 1
        try hq.link(to: eu, id: linkCount)
        let record: PoolRecord = hq.records[eu.name]!
        for file in backups { #expect(throws: PoolRefusal.self) { try PoolRecord(record.link, saved: file) } }
        (hosts, backups) = ([record, record, record], [record.encoded()])
    }

    private mutating func revocation() -> PolicyRevocation {
        revoked.append("shop/w\(revoked.count)")
        return PolicyRevocation(.identity(peer(revoked[revoked.count - 1]).nameInPool), reason: "")
    }

    mutating func step() throws {
        let host: Int = numbers.below(hosts.count)
        switch numbers.below(16) {
        case 0, 1, 2: if eu.managers.count < 4 { try eu.admitManager() }
        case 3, 4, 5:
            if eu.managers.count > 1 {
                removed.append(try eu.removeManager(at: numbers.below(eu.managers.count)))
            }
        case 6:
            try eu.takeOver()
            while eu.managers.count > 1 { removed.append(try eu.removeManager()) }
        case 7, 8:
            let rivals: [SignedPolicy] = try eu.managers.prefix(2).map { manager in
                let entry: PolicyRevocation = revocation()
                return try eu.signPolicy(by: manager) { $0.revocations.append(entry) }
            }
            for policy in rivals { try eu.adopt(policy) }
        case 9, 10:
            let documents: [PoolDocument] = eu.documents(for: hq)
            deliver(documents.prefix(numbers.below(documents.count + 1)), to: host)
        case 11: deliver(eu.documents(for: hq).shuffled(using: &numbers), to: host)
        case 12: deliver(hosts[numbers.below(hosts.count)].documents.map(\.document), to: host)
        case 13: backups.append(hosts[host].encoded())
        case 14:
            hosts[host] = try PoolRecord(hosts[host].link, saved: backups[numbers.below(backups.count)])
            let own: PoolRecord = eu.records[hq.name]!
            eu.records[hq.name] = try PoolRecord(own.link, saved: own.encoded())
        default:
            guard numbers.below(3) == 0 else { return }
            try hq.changePolicy { $0.links = [] }
            #expect(PoolLinks(of: hq.policies)[eu.name] == nil)
            try link()
        }
    }

    /// A document may be refused, as a policy is whose manager isn't known yet.
    mutating func deliver(_ documents: some Sequence<PoolDocument>, to host: Int) {
        for document in documents { _ = try? hosts[host].accept(document, at: TestPool.now) }
    }
}

@Suite("Trust in a linked pool")
struct PoolTrustTests {
    let hq: TestPool
    let eu: TestPool

    init() throws {
        (hq, eu) = try (TestPool("hq", seed: 1), TestPool("eu", seed: 2))
        try hq.link(to: eu)
    }

    private var trust: PoolTrust { hq.records[eu.name]!.trust }

    /// Returns the trust that a sidecar builds from its node's documents.
    private func sidecarCopy(of trust: PoolTrust) throws -> PoolTrust {
        var copy = try PoolTrust(trust.link, bundle: trust.documents[0].document.bytes)
        for offered in trust.documents.dropFirst() { _ = try? copy.accept(offered.document) }
        return copy
    }

    @Test(
        "after any undisputed history, one contact gives every host the pool's managers and revocations",
        arguments: PoolHistory.seeds)
    func histories(seed: UInt64) throws {
        var history = try PoolHistory(seed: seed)
        for _ in 0..<40 { try history.step() }
        let eu: TestPool = history.eu
        history.deliver(eu.documents(for: history.hq), to: 0)
        for host in 1...2 { history.deliver(history.hosts[host - 1].documents.map(\.document), to: host) }
        let restarted = try PoolRecord(history.hosts[2].link, saved: history.hosts[2].encoded())
        let refused: [Credential] =
            try history.removed.map { try eu.credential("shop/web", by: $0) }
            + history.revoked.map { try eu.credential($0) }
        for trust in history.hosts.map(\.trust) + [restarted.trust, try sidecarCopy(of: restarted.trust)] {
            #expect(Set(trust.log.bundle.roster.managers.map(\.subject)) == Set(eu.managers.map(\.id)))
            for manager in eu.managers { #expect(trust.admits(try eu.credential("shop/web", by: manager))) }
            #expect(!refused.contains(where: trust.admits))
        }
    }

    @Test("the log bridges 20 unseen changes of manager, which the roster has forgotten")
    func monthsWithoutContact() throws {
        let first: TestPool.Manager = eu.managers[0]
        for _ in 0..<20 {
            try eu.admitManager()
            try eu.removeManager()
        }
        var fromRoster: PoolTrust = trust
        for statement in eu.bundle.roster.statements {
            _ = try fromRoster.accept(PoolDocument(.statement, statement.encoded))
        }
        #expect(!fromRoster.admits(try eu.credential("shop/web")))
        // A host of eu that has joined since gets the log from its neighbours.
        let old: PoolRecord = eu.records[hq.name]!
        var joined = try PoolRecord(old.link, anchor: old.anchor.encoded())
        _ = joined.follow(ownBundle: eu.bundle)
        #expect(!joined.canBeFollowed(to: eu.bundle))
        for offered in old.documents { _ = try joined.accept(offered.document, at: TestPool.now) }
        #expect(joined.canBeFollowed(to: eu.bundle))
        eu.records[hq.name] = joined
        try hq.hear(eu)
        #expect(trust.admits(try eu.credential("shop/web")))
        #expect(!trust.admits(try eu.credential("shop/web", by: first)))
    }

    @Test("a takeover counts only by a named standby whose host isn't revoked")
    func takeovers() throws {
        let (unnamed, stolen, honest) = try (eu.candidate(), eu.candidate(), eu.candidate())
        for standby in [stolen, honest] {
            try eu.apply(eu.statement(.standby, about: standby, by: eu.managers[0]))
        }
        try eu.changePolicy { $0.revocations = [PolicyRevocation(.issuer(keyID: stolen.id), reason: "")] }
        try hq.hear(eu)
        var trust: PoolTrust = trust
        for host in [unnamed, stolen, honest] {
            let takeover: ManagerChangeStatement = try eu.statement(.takeover, about: host, by: host)
            #expect(try trust.accept(PoolDocument(.statement, takeover.encoded)) == (host.id == honest.id))
            #expect(trust.admits(try eu.credential("shop/web", by: host)) == (host.id == honest.id))
        }
    }

    @Test("a removed manager can neither admit a root, remove a manager, nor sign a policy")
    func removedManager() throws {
        try eu.admitManager()
        let stolen: TestPool.Manager = try eu.removeManager()
        try hq.hear(eu)
        var trust: PoolTrust = trust
        for statement in [
            try eu.statement(.admission, about: eu.candidate(), by: stolen),
            try eu.statement(.removal, about: eu.managers[0], by: stolen),
        ] {
            #expect(try !trust.accept(PoolDocument(.statement, statement.encoded)))
        }
        let policy: SignedPolicy = try eu.signPolicy(by: stolen) { _ in }
        #expect(throws: PoolRefusal.self) { try trust.accept(PoolDocument(.policy, policy.encoded)) }
        #expect(trust.admits(try eu.credential("shop/web")))
    }

    @Test(
        "no key of one pool changes a verdict on another's identity, even if it claims that pool's domain ID")
    func isolation() throws {
        let evil = try TestPool("evil", seed: 3, claimingIDOf: eu)
        let victim: Credential = try eu.credential("shop/web")
        try evil.changePolicy {
            $0.revocations = [
                .identity(peer("shop/web").nameInPool), .issuer(keyID: victim.chain[0].signingKey.keyID),
                .serial(1),
            ].map { PolicyRevocation($0, reason: "") }
        }
        while evil.store.head.epoch <= eu.store.head.epoch { try evil.changePolicy { _ in } }
        // The second root has the victim's trust domain too.
        let key: SigningKeyPair = evil.managers[0].key
        let twin = TestPool.Manager(
            host: "m0", key: key, root: try TrustFixture.rootContents(eu.trustDomain, key).signed(by: key))
        let statements: [ManagerChangeStatement] = try [evil.managers[0], twin].flatMap {
            try [
                eu.statement(.admission, about: $0, by: $0), eu.statement(.takeover, about: $0, by: $0),
                eu.statement(.removal, about: eu.managers[0], by: $0),
            ]
        }
        let policies: [SignedPolicy] = [evil.policies[0], try eu.sign(evil.policies[0].document, by: twin)]
        var trust: PoolTrust = trust
        for document in statements.map({ PoolDocument(.statement, $0.encoded) })
            + policies.map({ PoolDocument(.policy, $0.encoded) }) + [
                PoolDocument(.bundle, evil.bundle.encoded)
            ]
        {
            #expect((try? trust.accept(document)) != true)
        }
        #expect(trust.admits(victim))
        for forged in [
            try evil.credential("shop/api"), try eu.credential("shop/api", by: twin),
            try hq.credential("shop/api"),
        ] {
            #expect(!trust.admits(forged))
        }
        #expect(throws: PoolRefusal.self) { try PoolTrust(trust.link, bundle: evil.bundle.encoded) }
        #expect(throws: PoolLinkObjection.linkedAs(eu.name)) {
            try PoolLinkObjection.check(
                linking: hq.introduction, to: evil.introduction, links: [trust.link], mayReplace: true)
        }
    }

    @Test("an anchor counts only with the hash that the local policy has")
    func anchor() throws {
        let record: PoolRecord = hq.records[eu.name]!
        let other = PoolAnchor(
            bundle: eu.bundle, ownBundle: hq.bundle, key: [UInt8](repeating: 9, count: 32), seeds: [])
        #expect(throws: PoolRefusal.self) { try PoolRecord(record.link, anchor: other.encoded()) }
        // This bundle has the pool's domain ID and trust domain, and a root of the thief's choice.
        let forged: TrustBundle = try eu.bundle.nextBundle(replacingFoundingRootsWith: [eu.candidate().root])
        #expect(throws: PoolRefusal.self) { try PoolTrust(record.link, bundle: forged.encoded) }
    }

    @Test("a policy that is older than the link isn't enough to trust the pool")
    func oldPolicy() throws {
        let old: SignedPolicy = eu.policies[0]
        try eu.changePolicy { _ in }
        var trust: PoolTrust = try hq.record(of: eu, id: 2).trust
        #expect(trust.obstacle == .noPolicy)
        #expect(try trust.accept(PoolDocument(.policy, old.encoded)))
        #expect(trust.obstacle == .noPolicy && trust.restrictions(at: PoolNetwork.start) == nil)
        #expect(try trust.accept(PoolDocument(.policy, eu.policies[0].encoded)))
        #expect(trust.obstacle == nil && trust.restrictions(at: PoolNetwork.start) != nil)
    }

    @Test("an older policy doesn't undo a revocation")
    func rollback() throws {
        let old: SignedPolicy = eu.policies[0]
        let stolen: Credential = try eu.credential("shop/web", host: "stolen")
        try eu.changePolicy {
            $0.revocations = [PolicyRevocation(.issuer(keyID: stolen.chain[0].signingKey.keyID), reason: "")]
        }
        try hq.hear(eu)
        var trust: PoolTrust = trust
        #expect(try !trust.accept(PoolDocument(.policy, old.encoded)))
        #expect(try !trust.admits(stolen) && trust.admits(eu.credential("shop/web")))
    }

    @Test("a pool that is restored from a backup adds revocations, and undoes none")
    func restoredPool() throws {
        func revoke(_ name: String, in pool: TestPool) throws {
            try pool.changePolicy {
                $0.revocations.append(PolicyRevocation(.identity(peer(name).nameInPool), reason: ""))
            }
            _ = try hq.records[eu.name]?.accept(
                PoolDocument(.policy, pool.policies[0].encoded), at: TestPool.now)
        }
        let restored = try TestPool("eu", seed: 2)
        try restored.adopt(eu.policies[0])
        for name in ["shop/a", "shop/b"] { try revoke(name, in: eu) }
        // The restored pool's epochs are first below those that hq holds, and later above them.
        for name in ["shop/c", "shop/d", "shop/e"] {
            try revoke(name, in: restored)
            #expect(
                try ["shop/a", name, "shop/web"].map { trust.admits(try eu.credential($0)) } == [
                    false, false, true,
                ])
        }
    }

    @Test("a document is assembled up to its limit, and a larger one is refused at its first part")
    func documentLimit() {
        for size in [Limits.poolPolicyBytesMaximum, Limits.poolPolicyBytesMaximum + 1] {
            let document = PoolDocument(.policy, [UInt8](repeating: 1, count: size))
            var assembler = PoolDocumentAssembler()
            var results: [PoolDocumentAssembler.Progress] = []
            for case .part(let kind, let total, let offset, let bytes) in document.parts {
                results.append(assembler.add(kind, total: total, offset: offset, bytes))
            }
            let isTooLarge: Bool = size > Limits.poolPolicyBytesMaximum
            #expect(isTooLarge ? results == [.tooLarge(.policy)] : results.last == .complete(document))
            #expect(assembler.add(.policy, total: 9, offset: 1, [1]) == .outOfOrder)
        }
    }

    @Test("an oversized policy stops the pool, also after a restart, until a later policy fits")
    func oversizedPolicy() throws {
        let notice: PoolDocument = trust.oversizedPolicyNotice
        #expect(try hq.records[eu.name]?.accept(notice, at: TestPool.now) == .accepted(.oversizedPolicy))
        let restarted = try PoolRecord(trust.link, saved: hq.records[eu.name]!.encoded())
        for copy in [trust, restarted.trust, try sidecarCopy(of: trust)] {
            #expect(copy.obstacle == .oversizedPolicy && copy.restrictions(at: PoolNetwork.start) == nil)
        }
        try eu.changePolicy { _ in }
        try hq.hear(eu)
        #expect(try hq.records[eu.name]?.accept(notice, at: TestPool.now) == PoolRecord.Change.none)
        #expect(trust.obstacle == nil)
    }

    @Test("the log holds 256 statements, and one more stops the pool")
    func fullLog() throws {
        var trust: PoolTrust = trust
        var last: TestPool.Manager = eu.managers[0]
        for count in 1...Limits.poolStatementsMaximum + 2 {
            if count % 2 == 1 { last = try eu.candidate() }
            let statement = try eu.statement(
                count % 2 == 1 ? .standby : .removal, about: last, by: eu.managers[0])
            let isTaken: Bool = try trust.accept(PoolDocument(.statement, statement.encoded))
            try #require(isTaken == (count <= Limits.poolStatementsMaximum + 1))
            try #require(trust.obstacle == (count > Limits.poolStatementsMaximum ? .tooManyStatements : nil))
        }
    }

    @Test("only an offered service's own announcement is accepted, and a removed host's address is dropped")
    func announcements() throws {
        let web: Credential = try eu.credential("shop/web")
        let endpoints: [Endpoint] = [PoolNetwork.endpoint(1)]
        #expect(
            try trust.verifyInstance(web.announcement(at: endpoints), at: TestPool.now).identity.pool
                == eu.name)
        var forged: Credential = web
        forged.signingKey = TrustFixture.signing(9)
        for sent in try [
            web.announcement(at: endpoints, isOffered: false), forged.announcement(at: endpoints),
            hq.credential("shop/web").announcement(at: endpoints),
            eu.credential(nil).announcement(at: endpoints),
        ] {
            #expect(throws: PoolRefusal.self) { try trust.verifyInstance(sent, at: TestPool.now) }
        }
        let node: Credential = try eu.credential(nil)
        let document = PoolDocument(.host, try node.announcement(at: endpoints).encoded())
        #expect(try hq.records[eu.name]?.accept(document, at: TestPool.now) == .accepted(.host))
        try eu.changePolicy {
            $0.revocations = [PolicyRevocation(.issuer(keyID: node.chain[0].signingKey.keyID), reason: "")]
        }
        try hq.hear(eu)
        #expect(hq.records[eu.name]?.hosts.isEmpty == true)
        #expect(throws: PoolRefusal.self) { try hq.records[eu.name]?.accept(document, at: TestPool.now) }
    }
}
