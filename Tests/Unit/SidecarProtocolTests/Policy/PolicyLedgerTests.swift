import Identity
import Primitives
import SeededInput
import SidecarProtocol
import Testing

@Suite("Policies that are signed apart") struct PolicyLedgerTests {
    /// A host with a policy key of its own.
    private struct Signer {
        let keys: SigningKeyPair
        let certificate: Certificate
        var store: PolicyStore

        init(_ number: Int, _ trust: TrustFixture) throws {
            keys = TrustFixture.signing(0x70 + UInt8(number))
            certificate = try PolicyFixture.contents(of: trust.bundle.trustDomain, key: keys.publicKey)
                .signed(by: trust.rootKeys)
            store = PolicyStore(domain: trust.bundle.id)
        }

        /// As each command does that signs: what is held, with one thing changed.
        mutating func sign(
            _ trust: TrustFixture, at now: WallTime, file: [PolicyRule]? = nil,
            _ change: (inout PolicyDocument) -> Void = { _ in }
        ) throws -> SignedPolicy {
            var document =
                PolicyDocument.mergeConcurrentPolicies(store.policies)
                ?? PolicyDocument(
                    trustDomain: trust.bundle.id, epoch: 0, issuedAt: now, mode: .enforce, unmatched: .configs
                )
            document.issuedAt = store.policies.reduce(now) { max($0, $1.document.issuedAt) }
            document.locks.removeAll { $0.until <= document.issuedAt }
            if let file { document.rules = file }
            change(&document)
            document.setEpochAndLedger(toSucceed: store.policies, rulesChangedAt: file == nil ? nil : now)
            let policy = try document.signedWithoutValidation(by: keys, certificate: certificate)
            let change = try store.verifyAndStore(policy, bundle: trust.bundle)
            #expect(change == .adopted, "one's own next policy is the highest")
            return policy
        }

        var heads: Set<PolicyEpochAndHash> { Set(store.heads) }
    }

    private let trust: TrustFixture

    init() throws { trust = try TrustFixture() }

    private func signers(_ count: Int) throws -> [Signer] { try (0..<count).map { try Signer($0, trust) } }

    /// Exchanges policies between two connected hosts, as `PolicyExchange` does: only those that the other host wants.
    private func meet(_ signers: inout [Signer], _ one: Int, _ other: Int) throws {
        for (from, to) in [(one, other), (other, one)] {
            for policy in signers[from].store.policies where signers[to].store.needsPolicy(policy.head) {
                _ = try signers[to].store.verifyAndStore(policy, bundle: trust.bundle)
            }
        }
    }

    private static func lock(_ name: String, _ seconds: UInt64 = 600) -> PolicyLock {
        PolicyLock(PolicyFixture.pattern(name), until: TrustFixture.now + .seconds(seconds), reason: "")
    }

    private static func revocation(_ name: String) -> PolicyRevocation {
        PolicyRevocation(.identity(PolicyFixture.subject(name).workload.nameInPool), reason: "")
    }

    @Test(
        "a pool's name outlasts later policies that were signed without it, and of two names the first in order wins"
    )
    func poolName() throws {
        var hosts = try signers(3)
        _ = try hosts[0].sign(trust, at: TrustFixture.now) { $0.poolName = PoolName(parsing: "hq") }
        for second in 1...3 {
            _ = try hosts[1].sign(trust, at: TrustFixture.now + .seconds(UInt64(second)), file: [])
        }
        try meet(&hosts, 0, 1)
        #expect(hosts.map { $0.store.policies.poolName?.description } == ["hq", "hq", nil])
        let joined = try hosts[1].sign(trust, at: TrustFixture.now + .seconds(4))
        #expect(joined.document.poolName?.description == "hq" && hosts[1].heads == [joined.head])

        _ = try hosts[2].sign(trust, at: TrustFixture.now) { $0.poolName = PoolName(parsing: "eu") }
        for (one, other) in [(1, 2), (0, 1)] { try meet(&hosts, one, other) }
        #expect(hosts.allSatisfy { $0.store.policies.poolName?.description == "eu" })
    }

    @Test("two locks that were signed apart hold both at once, and the next signature of anybody joins them")
    func locks() throws {
        var hosts = try signers(3)
        for (host, name) in [(0, "a"), (1, "b")] {
            _ = try hosts[host].sign(trust, at: TrustFixture.now) { $0.locks.append(Self.lock(name)) }
        }
        for _ in 0..<2 { for (one, other) in [(0, 1), (1, 2)] { try meet(&hosts, one, other) } }
        for host in hosts {
            #expect(host.store.policies.count == 2)
            #expect(Set(host.store.policies.flatMap(\.document.locks)).count == 2)
        }
        let next = try hosts[2].sign(trust, at: TrustFixture.now) {
            $0.locks.removeAll { $0 == Self.lock("a") }
        }
        #expect(next.document.locks == [Self.lock("b")] && next.document.settles.count == 2)
        for (one, other) in [(2, 1), (1, 0)] { try meet(&hosts, one, other) }
        #expect(hosts.allSatisfy { $0.store.policies == [next] })
    }

    @Test("a host that signed more often hides nothing that another one has signed")
    func unequalEpochs() throws {
        var hosts = try signers(2)
        let base = try hosts[0].sign(trust, at: TrustFixture.now) { $0.locks.append(Self.lock("old")) }
        try meet(&hosts, 0, 1)
        for name in ["a", "c", "d"] {
            _ = try hosts[0].sign(trust, at: TrustFixture.now) {
                $0.revocations.append(Self.revocation(name))
            }
        }
        _ = try hosts[1].sign(trust, at: TrustFixture.now) { document in
            document.revocations.append(Self.revocation("b"))
            document.locks = []
        }
        try meet(&hosts, 0, 1)
        #expect(hosts[0].heads == hosts[1].heads && hosts[0].heads.count == 2)
        #expect(!hosts[0].store.needsPolicy(base.head))
        let next = try hosts[1].sign(trust, at: TrustFixture.now)
        #expect(Set(next.document.revocations) == Set(["a", "b", "c", "d"].map(Self.revocation)))
        // The lock was ended by a host that knew it.
        #expect(next.document.locks.isEmpty)
    }

    @Test("the rules of the file that was signed last hold, and those of a lock don't count as new")
    func rules() throws {
        var hosts = try signers(2)
        let first = [PolicyFixture.rule(.deny, "first")]
        let second = [PolicyFixture.rule(.deny, "second", to: "b")]
        _ = try hosts[0].sign(trust, at: TrustFixture.now, file: first)
        try meet(&hosts, 0, 1)
        _ = try hosts[1].sign(trust, at: TrustFixture.now + .seconds(10), file: second)
        for seconds in [20, 30] as [UInt64] {
            _ = try hosts[0].sign(trust, at: TrustFixture.now + .seconds(seconds)) {
                $0.locks.append(Self.lock("a", 600 + seconds))
            }
        }
        try meet(&hosts, 0, 1)
        let next = try hosts[0].sign(trust, at: TrustFixture.now + .seconds(40))
        #expect(next.document.rules == second && next.document.locks.count == 2)
    }

    @Test("a policy that revokes a key ends what that key has signed apart, and is never replaced by it")
    func removedSigner() throws {
        var hosts = try signers(2)
        _ = try hosts[0].sign(trust, at: TrustFixture.now)
        try meet(&hosts, 0, 1)
        let stray = try hosts[1].sign(trust, at: TrustFixture.now) { $0.locks.append(Self.lock("web")) }
        let keyID = hosts[1].keys.publicKey.keyID
        _ = try hosts[0].sign(trust, at: TrustFixture.now)
        let removal = try hosts[0].sign(trust, at: TrustFixture.now) {
            $0.revocations.append(PolicyRevocation(.issuer(keyID: keyID), reason: "host b"))
        }
        #expect(throws: PolicyError.revokedKey(keyID: keyID)) {
            try hosts[0].store.verifyAndStore(stray, bundle: trust.bundle)
        }
        var third = PolicyStore(domain: trust.bundle.id)
        _ = try third.verifyAndStore(stray, bundle: trust.bundle)
        #expect(try third.verifyAndStore(removal, bundle: trust.bundle) == .adopted)
        #expect(third.policies == [removal])
    }

    @Test("a policy key ends with the host on which it lies")
    func hostOfKey() throws {
        var hosts = try signers(1)
        let issuer = TrustFixture.signing(0x21).publicKey.keyID
        _ = try hosts[0].sign(trust, at: TrustFixture.now) {
            $0.revocations.append(PolicyRevocation(.issuer(keyID: issuer), reason: "host b"))
        }
        var contents = PolicyFixture.contents(
            of: trust.bundle.trustDomain, key: TrustFixture.signing(0x22).publicKey)
        contents.hostKeyID = issuer
        let certificate = try contents.signed(by: trust.rootKeys)
        #expect(certificate.contents.hostKeyID == issuer)
        var document = try #require(PolicyDocument.mergeConcurrentPolicies(hosts[0].store.policies))
        document.revocations = []
        document.setEpochAndLedger(toSucceed: hosts[0].store.policies, rulesChangedAt: nil)
        let forged = try document.signedWithoutValidation(
            by: TrustFixture.signing(0x22), certificate: certificate)
        #expect(throws: PolicyError.revokedKey(keyID: issuer)) {
            try hosts[0].store.verifyAndStore(forged, bundle: trust.bundle)
        }
    }

    @Test("hosts of earlier releases take what joins two policies that they hold against each other")
    func earlierReleases() throws {
        var hosts = try signers(2)
        let apart = try [0, 1].map { index in
            try hosts[index].sign(trust, at: TrustFixture.now) { $0.locks.append(Self.lock("w\(index)")) }
        }
        try meet(&hosts, 0, 1)
        let next = try hosts[0].sign(trust, at: TrustFixture.now)
        // Their rule: a higher epoch, and the heads of both among those that it settles.
        #expect(next.document.epoch > apart[0].document.epoch)
        #expect(apart.allSatisfy { next.document.settles.contains($0.head) })
        #expect(next.document.settles.allSatisfy { $0.epoch < next.document.epoch })
    }

    @Test("a policy signed by an earlier release replaces only the entries that it knew")
    func signedByEarlierRelease() throws {
        var hosts = try signers(2)
        _ = try hosts[0].sign(trust, at: TrustFixture.now) { $0.locks = [Self.lock("a"), Self.lock("b")] }
        // The earlier release keeps the ledger as it was, and knows nothing of it.
        var document = try #require(hosts[0].store.current?.document)
        document.epoch += 1
        document.settles = []
        document.locks = [Self.lock("b")]
        let later = try document.signedWithoutValidation(by: hosts[1].keys, certificate: hosts[1].certificate)
        #expect(!later.document.hasLedger)
        #expect(try hosts[0].store.verifyAndStore(later, bundle: trust.bundle) == .adopted)
        #expect(hosts[0].store.policies == [later])
        let next = try hosts[0].sign(trust, at: TrustFixture.now)
        #expect(next.document.locks == [Self.lock("b")])
    }

    // MARK: Any history

    /// Partitions, locks, revocations and their ends, on any host. Each entry stands unless a host that knew of it took it back.
    @Test("no lock and no revocation is lost in any history of cuts", arguments: 0..<200)
    func histories(seed: Int) throws {
        var numbers = SeededNumbers(state: UInt64(seed) &* 0x9E37_79B9 &+ 1)
        var hosts = try signers(4)
        var side = [0, 0, 0, 0]
        var (locks, revocations): ([PolicyLock], [PolicyRevocation]) = ([], [])
        for step in 0..<40 {
            let host = numbers.below(4)
            let now = TrustFixture.now + .seconds(UInt64(step))
            switch numbers.below(10) {
            case 0: side = side.map { _ in numbers.below(3) }
            case 1: side = [0, 0, 0, 0]
            case 2, 3:
                let lock = Self.lock("w\(step)", 10_000)
                locks.append(lock)
                _ = try hosts[host].sign(trust, at: now) { $0.locks.append(lock) }
            case 4, 5:
                let revocation = Self.revocation("w\(step)")
                revocations.append(revocation)
                _ = try hosts[host].sign(trust, at: now) { $0.revocations.append(revocation) }
            case 6:
                _ = try hosts[host].sign(trust, at: now) { document in
                    guard let lock = document.locks.first else { return }
                    document.locks.removeFirst()
                    locks.removeAll { $0 == lock }
                }
            default: break
            }
            for _ in 0..<4 {
                let one = numbers.below(4)
                let other = numbers.below(4)
                if one != other, side[one] == side[other] { try meet(&hosts, one, other) }
            }
        }
        for _ in 0..<3 { for one in 0..<3 { for other in (one + 1)..<4 { try meet(&hosts, one, other) } } }
        for host in hosts {
            #expect(host.store.head.epoch == hosts[0].store.head.epoch)
            let stated = Set(host.store.policies.flatMap(\.document.revocations))
            #expect(stated == Set(revocations), "seed \(seed)")
            #expect(Set(locks).isSubset(of: host.store.policies.flatMap(\.document.locks)), "seed \(seed)")
        }
        let next = try hosts[numbers.below(4)].sign(trust, at: TrustFixture.now + .seconds(100))
        #expect(Set(next.document.revocations) == Set(revocations), "seed \(seed)")
        #expect(Set(next.document.locks) == Set(locks), "seed \(seed)")
        for index in hosts.indices where hosts[index].store.needsPolicy(next.head) {
            _ = try hosts[index].store.verifyAndStore(next, bundle: trust.bundle)
        }
        #expect(hosts.allSatisfy { $0.store.policies == [next] }, "seed \(seed)")
    }
}
