import Foundation
import Orders
import Primitives
import SeededInput
import Testing

@testable import Identity
@testable import SidecarProtocol
@testable import Workloads

/// A manager with all that it decides by: trust bundle, policies, orders, and its replica of the domain's store.
private struct Manager {
    struct Value: Equatable {
        let written: Int
        let bytes: [UInt8]
    }

    var roots: ManagerFixture
    var policies: PolicyStore
    var orders: DeploymentOrderConflictResolver.CurrentOrders = [:]
    var disputes = DeploymentOrderConflictResolver()
    var store: [String: Value] = [:]
    /// Orders that were typed here, and of which this host has said that another one has replaced them.
    var told: Set<PlacementOrder.DeploymentAction> = []
    /// Orders that were typed here, and that another one has replaced.
    var replaced: [(own: PlacementOrder.DeploymentAction, by: PlacementOrder.DeploymentAction)] = []
    let key: SigningKeyPair
    let certificates: (orders: Certificate, policy: Certificate)

    init(_ roots: ManagerFixture, _ number: UInt8, certifiedBy first: ManagerFixture) throws {
        let key = TrustFixture.signing(0x40 + number)
        func certificate(_ kind: CertificateContents.Kind) throws -> Certificate {
            try CertificateContents(
                operating: kind, in: ManagerFixture.domain, key: key.publicKey, names: [.everything],
                on: roots.id, at: TrustFixture.now, for: .seconds(86_400), serial: 1
            ).signed(by: first.key)
        }
        (self.roots, self.key, certificates) = (
            roots, key, (try certificate(.placement), try certificate(.policy))
        )
        policies = PolicyStore(domain: roots.bundle.id, keepsReplaced: true)
    }

    var trust: DeploymentOrderVerifier {
        DeploymentOrderVerifier(bundle: roots.bundle, revoked: policies.policies.revokedKeyIDs)
    }
    var revocations: Set<PolicyRevocation> {
        Set(policies.policies.validPolicies.flatMap(\.document.revocations))
    }
    var locks: Set<PolicyLock> { Set(policies.policies.validPolicies.flatMap(\.document.locks)) }

    func hasRemoved(_ other: Manager) -> Bool { trust.revoked.contains(other.roots.id) }

    // MARK: Commands

    mutating func signPolicy(at step: Int, _ change: (inout PolicyDocument) -> Void) throws {
        var document =
            PolicyDocument.mergeConcurrentPolicies(policies.policies)
            ?? PolicyDocument(
                trustDomain: roots.bundle.id, epoch: 0, issuedAt: TrustFixture.now, mode: .enforce,
                unmatched: .configs)
        document.issuedAt = TrustFixture.now + .seconds(UInt64(step))
        change(&document)
        document.setEpochAndLedger(toSucceed: policies.policies, rulesChangedAt: nil)
        let policy = try document.signedWithoutValidation(by: key, certificate: certificates.policy)
        #expect(try policies.verifyAndStore(policy, bundle: roots.bundle) == .adopted)
    }

    mutating func apply(_ subject: PlacementOrder.DeploymentAction, at step: Int, clockAhead: UInt64) {
        let now = TrustFixture.now + .seconds(UInt64(step) + clockAhead)
        var order = PlacementOrder(domain: roots.bundle.id, issuedAt: now, subject: subject)
        let last = orders[order.key]?.order
        if let last { order.issuedAt = max(now, last.fallbackTime + .milliseconds(1)) }
        order.origin = PlacementOrder.IssueHistory(host: roots.name, after: last)
        put(order.signed(by: key, certificate: certificates.orders), at: step)
    }

    mutating func remove(_ other: Manager, keeping keys: [[UInt8]], at step: Int) throws {
        for (order, bytes) in orders.values
        where PlacementOrder.certificate(of: bytes)?.signingKey == other.key.publicKey {
            put(order.signedWithNewKey(key, certificate: certificates.orders, in: roots.bundle), at: step)
        }
        try signPolicy(at: step) {
            $0.revocations.append(PolicyRevocation(.issuer(keyID: other.roots.id), reason: ""))
        }
        try roots.sign(.removal, other.roots, keeping: keys)
    }

    private mutating func put(_ bytes: [UInt8], at step: Int) {
        guard let order = PlacementOrder(accepted: bytes) else { return }
        orders[order.key] = (order, bytes)
        carryOut(.write(key: order.key, bytes), at: step)
    }

    // MARK: Other hosts

    mutating func hear(_ other: Manager, at step: Int) throws {
        if roots.bundle.sequence != other.roots.bundle.sequence || roots.managers != other.roots.managers {
            try roots.hear(other.roots)
        }
        // An offer that seemed covered counts again once the covering policy has ended.
        for _ in 0..<2 {
            for policy in other.policies.policies where policies.needsPolicy(policy.head) {
                _ = try? policies.verifyAndStore(policy, bundle: roots.bundle)
            }
        }
        guard !hasRemoved(other) else { return }
        for (key, value) in other.store.sorted(by: { $0.key < $1.key }) {
            if let own = store[key],
                own.written > value.written
                    || own.written == value.written && !own.bytes.lexicographicallyPrecedes(value.bytes)
            {
                continue
            }
            store[key] = value
            if let next = try? disputes.resolveStoredOrder(
                value.bytes, forKey: key, currentOrders: orders, verifier: trust)
            {
                carryOut(next, at: step)
            }
        }
    }

    mutating func review(at step: Int) {
        for next in disputes.reverifyDeploymentOrders(
            current: orders, verifier: trust, at: Manager.time(step))
        {
            carryOut(next, at: step)
        }
    }

    static func time(_ step: Int) -> MonotonicTime { MonotonicTime(nanoseconds: 0) + .seconds(UInt64(step)) }

    private mutating func carryOut(_ next: DeploymentOrderConflictResolver.ResolutionAction, at step: Int) {
        switch next {
        case .write(let key, let bytes):
            store[key] = Value(written: max(step * 1_000, (store[key]?.written ?? 0) + 1), bytes: bytes)
        case .follow(let key, let order, let bytes):
            let known = orders.updateValue((order, bytes), forKey: key)?.order
            guard let known, known.origin?.host == roots.name, known.subject != order.subject else { return }
            replaced.append((known.subject, order.subject))
            if order.overwritesConcurrentSpecChange(known) || order.issuedAt < known.issuedAt {
                told.insert(known.subject)
            }
        }
    }
}

/// Four managers, of which the first two may remove each other.
private struct History {
    var hosts: [Manager]
    var numbers: SeededNumbers
    var step = 0
    /// Locks and revocations, by the host on which each was typed.
    var revocations = [Set<PolicyRevocation>](repeating: [], count: 4)
    var locks = [Set<PolicyLock>](repeating: [], count: 4)
    /// For each order, those that had gone before it on the host where it was typed.
    var ancestors: [PlacementOrder.DeploymentAction: Set<PlacementOrder.DeploymentAction>] = [:]
    var removed: Set<Int> = []
    private var sides = [0, 0, 0, 0]

    init(_ hosts: [Manager], seed: Int) {
        self.hosts = hosts
        numbers = SeededNumbers(state: UInt64(seed) &* 0x9E37_79B9 &+ 1)
    }

    static func domain() throws -> [Manager] {
        var first = try ManagerFixture(1)
        var roots = try (2...4).map { try first.admit($0) }
        for index in roots.indices { try roots[index].hear(first) }
        return try ([first] + roots).enumerated().map { try Manager($1, UInt8($0), certifiedBy: first) }
    }

    mutating func run() throws {
        for _ in 0..<24 {
            step += 1
            let actor = numbers.below(4)
            if !hosts[actor].hasRemoved(hosts[actor]) { try act(actor) }
            for _ in 0..<3 {
                let one = numbers.below(4)
                let other = numbers.below(4)
                if sides[one] == sides[other] { try meet(one, other) }
            }
            for index in hosts.indices { hosts[index].review(at: step) }
        }
        for _ in 0..<6 {
            step += 6
            for one in hosts.indices { for other in 0..<one { try meet(one, other) } }
            for index in hosts.indices { hosts[index].review(at: step) }
        }
    }

    private mutating func act(_ actor: Int) throws {
        switch numbers.below(12) {
        case 0, 1, 2: sides = sides.map { _ in numbers.below(2) }
        case 3, 4:
            let revocation = PolicyRevocation(
                .identity(PolicyFixture.subject("w\(step)").workload.nameInPool), reason: "")
            revocations[actor].insert(revocation)
            try hosts[actor].signPolicy(at: step) { $0.revocations.append(revocation) }
        case 5:
            let lock = PolicyLock(
                PolicyFixture.pattern("w\(step)"), until: TrustFixture.now + .seconds(900), reason: "")
            locks[actor].insert(lock)
            try hosts[actor].signPolicy(at: step) { $0.locks.append(lock) }
        case 6, 7:
            guard actor < 2, !hosts[actor].hasRemoved(hosts[1 - actor]),
                hosts[actor].roots.managers.isSuperset(of: ["h1", "h2"])
            else { break }
            removed.insert(1 - actor)
            let other = hosts[1 - actor]
            let keys = hosts.map(\.key.publicKey.keyID)
            try hosts[actor].remove(other, keeping: keys, at: step)
        default:
            let name = "x\(numbers.below(2))"
            let subject = PlacementOrder.DeploymentAction.host(
                name, duty: "open", labels: ["step": "\(step)"])
            let last = hosts[actor].orders[PlacementOrder.storeKey(ofHost: name)]?.order.subject
            ancestors[subject] = last.map { (ancestors[$0] ?? []).union([$0]) } ?? []
            hosts[actor].apply(subject, at: step, clockAhead: actor == 1 ? 7 : 0)
        }
    }

    /// No session stands with a host that the other side has removed.
    private mutating func meet(_ one: Int, _ other: Int) throws {
        for (from, to) in [(one, other), (other, one)] {
            let peer = hosts[from]
            guard from != to, !peer.hasRemoved(hosts[to]), !hosts[to].hasRemoved(peer) else { return }
            try hosts[to].hear(peer, at: step)
        }
    }
}

@Suite("Managers that change policy, orders and members at the same time") struct ManagerHistoryTests {
    @Test(
        "the hosts that stay come to one outcome, lose no revocation of each other, and tell of replaced orders"
    )
    func histories() throws {
        let count = ProcessInfo.processInfo.environment["MESH_TEST_LONG"] == nil ? 100 : 10_000
        let domain = try History.domain()
        var removals = [0, 0, 0]
        for seed in 0..<count {
            var history = History(domain, seed: seed)
            try history.run()
            removals[history.removed.count] += 1
            if history.removed.count == 2 {
                try checkSides(history, seed)
            } else {
                checkOutcome(history, seed)
            }
        }
        #expect(!removals.contains(0), "histories by their number of removals: \(removals)")
    }

    @Test("an order that comes before its manager's root is followed once the root has come")
    func early() throws {
        var first = try ManagerFixture(1)
        var late = try Manager(ManagerFixture(3, first.bundle), 3, certifiedBy: first)
        let roots = try first.admit(2)
        var second = try Manager(roots, 2, certifiedBy: roots)
        second.apply(.host("h3", duty: "drained", labels: [:]), at: 1, clockAhead: 0)
        let (key, entry) = try #require(second.orders.first)
        #expect(throws: PlacementOrderError.notSigned) {
            try late.disputes.resolveStoredOrder(
                entry.bytes, forKey: key, currentOrders: late.orders, verifier: late.trust)
        }
        late.review(at: 2)
        #expect(late.orders.isEmpty)
        try late.roots.hear(first)
        late.review(at: 3)
        #expect(late.orders[key]?.order == entry.order)
    }

    private func checkOutcome(_ history: History, _ seed: Int) {
        let staying = history.hosts.indices.filter { !history.removed.contains($0) }
        let hosts = staying.map { history.hosts[$0] }
        for host in hosts {
            let place: Comment = "seed \(seed), \(host.roots.name)"
            #expect(host.roots.managers == Set(hosts.map(\.roots.name)), place)
            #expect(host.revocations == hosts[0].revocations && host.locks == hosts[0].locks, place)
            #expect(staying.allSatisfy { history.revocations[$0].isSubset(of: host.revocations) }, place)
            #expect(staying.allSatisfy { history.locks[$0].isSubset(of: host.locks) }, place)
            for (own, other) in host.replaced where history.ancestors[other]?.contains(own) == false {
                #expect(host.told.contains(own), place)
            }
            let orphans = host.disputes.keysStuckWithRevokedSignature(at: Manager.time(history.step))
            for (key, entry) in host.orders {
                // An orphan holds only where no host has another order, and its host tells of it.
                let others = hosts.map { $0.orders[key]?.bytes }
                if orphans.contains(key) {
                    #expect(
                        others.allSatisfy { $0.map(host.trust.isSigningKeyRevoked(ofOrder:)) ?? true }, place)
                } else {
                    #expect(
                        others.allSatisfy { $0 == entry.bytes }
                            && !host.trust.isSigningKeyRevoked(ofOrder: entry.bytes),
                        place)
                }
            }
        }
    }

    /// After two managers have removed each other, each can go on, and no host trusts both.
    private func checkSides(_ history: History, _ seed: Int) throws {
        for var host in history.hosts {
            let place: Comment = "seed \(seed), \(host.roots.name)"
            #expect(!host.roots.managers.isSuperset(of: ["h1", "h2"]), place)
            #expect(host.roots.managers.contains(host.roots.name) && !host.hasRemoved(host), place)
            try host.signPolicy(at: history.step) { _ in }
        }
    }
}
