import Foundation
import Orders
import Primitives
import SeededInput
import Testing

@testable import Identity
@testable import SidecarProtocol
@testable import Workloads

/// A host with a root of its own, and the bundle as it knows it.
struct ManagerFixture {
    static let domain = "local-00c0ffee"
    let name: String
    let key: SigningKeyPair
    let root: Certificate
    var bundle: TrustBundle

    var id: [UInt8] { key.publicKey.keyID }
    var managers: Set<String> { Set(bundle.roster.managers.map(\.host)) }

    /// The first host, where no bundle is given.
    init(_ number: UInt8, _ bundle: TrustBundle? = nil) throws {
        name = "h\(number)"
        key = TrustFixture.signing(number)
        root = try TrustFixture.rootContents(ManagerFixture.domain, key).signed(by: key)
        self.bundle = try bundle ?? TrustBundle(firstOf: ManagerFixture.domain, roots: [root])
        if bundle == nil { try sign(.admission, self) }
    }

    func statement(
        _ kind: ManagerChangeStatement.Kind, _ other: ManagerFixture, keeping keys: [[UInt8]] = []
    ) throws -> ManagerChangeStatement {
        let signed = bundle.roster.statements.filter { kind == .removal && $0.signer == other.id }.map(\.id)
        return try ManagerChangeStatement(
            kind, root: other.root, host: other.name, hostKeyID: other.id, kept: Set(keys + signed),
            signedBy: key)
    }

    mutating func sign(
        _ kind: ManagerChangeStatement.Kind, _ other: ManagerFixture, keeping keys: [[UInt8]] = []
    )
        throws
    {
        bundle = try bundle.applyingManagerStatements([try statement(kind, other, keeping: keys)])
    }

    mutating func admit(_ number: UInt8) throws -> ManagerFixture {
        var other = try ManagerFixture(number, bundle)
        try sign(.admission, other)
        other.bundle = bundle
        return other
    }

    /// - Returns: whether it has taken anything.
    @discardableResult
    mutating func hear(_ other: ManagerFixture) throws -> Bool {
        let before = bundle
        bundle = try bundle.applyingManagerStatements(other.bundle.roster.statements.reversed())
        return bundle != before
    }

    func issuer(_ number: UInt8) throws -> Certificate {
        try TrustFixture.issuerContents(ManagerFixture.domain, TrustFixture.signing(number), names: ["*/*"])
            .signed(by: key)
    }
}

struct ManagerRosterTests {
    @Test("a host that was off takes a chain of admissions and a removal, in any order")
    func gap() throws {
        var first = try ManagerFixture(1)
        var off = try ManagerFixture(9, first.bundle)
        var second = try first.admit(2)
        var third = try second.admit(3)
        try third.sign(.removal, first)
        try off.hear(third)
        #expect(off.managers == ["h2", "h3"])
        #expect(off.bundle.sequence == third.bundle.sequence && off.bundle.id == first.bundle.id)
        #expect(off.bundle.signingRoot(of: try third.issuer(50)) == third.root)
        #expect(try TrustBundle(canonical: off.bundle.encoded) == off.bundle)
    }

    @Test("a removed root certifies the keys that its removal keeps, and no other")
    func kept() throws {
        var first = try ManagerFixture(1)
        var second = try first.admit(2)
        let staying = try first.issuer(50)
        let forged = try first.issuer(51)
        try second.sign(.removal, first, keeping: [staying.signingKey.keyID])
        #expect(
            second.bundle.signingRoot(of: staying) == first.root
                && !second.bundle.isSignedByActiveRoot(staying))
        #expect(second.bundle.signingRoot(of: forged) == nil)

        let leaf = try TrustFixture().leafContents().signed(by: TrustFixture.signing(51))
        #expect(throws: TrustError.removedRoot(keyID: first.id)) {
            try second.bundle.verify(CertificateChain(leaf: leaf, issuer: forged), at: TrustFixture.now)
        }
        let key = TrustFixture.signing(52)
        func certificate(_ kind: CertificateContents.Kind) throws -> Certificate {
            try CertificateContents(
                operating: kind, in: ManagerFixture.domain, key: key.publicKey, names: [.everything],
                on: staying.signingKey.keyID, at: TrustFixture.now, for: .seconds(60), serial: 1
            ).signed(by: first.key)
        }
        let order = PlacementOrder(
            domain: first.bundle.id, issuedAt: TrustFixture.now,
            subject: .host("h2", duty: "drained", labels: [:])
        ).signed(by: key, certificate: try certificate(.placement))
        _ = try PlacementOrder(canonical: order, verifiedBy: first.bundle)
        #expect(throws: PlacementOrderError.notSigned) {
            try PlacementOrder(canonical: order, verifiedBy: second.bundle)
        }
        let policy = try PolicyDocument(
            trustDomain: first.bundle.id, epoch: 1, issuedAt: TrustFixture.now, mode: .enforce,
            unmatched: .configs
        ).signed(by: key, certificate: try certificate(.policy))
        try first.bundle.verify(policy)
        #expect(throws: PolicyError.self) { try second.bundle.verify(policy) }
    }

    @Test("roots that a stolen manager has added unheard end with it, also where they vouch for each other")
    func thief() throws {
        var owner = try ManagerFixture(1)
        var stolen = try owner.admit(2)
        var witness = try ManagerFixture(9, owner.bundle)
        var extra = try stolen.admit(3)
        try extra.sign(.admission, extra)
        var further = try extra.admit(4)
        try further.sign(.removal, extra)
        try further.sign(.removal, stolen)
        try witness.hear(further)
        #expect(witness.managers == ["h1", "h4"])
        try owner.sign(.removal, stolen)
        try witness.hear(owner)
        #expect(witness.managers == ["h1"])
        #expect(try !witness.hear(further) && !owner.hear(further))
        #expect(witness.bundle.signingRoot(of: try further.issuer(50)) == nil)
    }

    @Test("where two managers remove each other, the first removal that a host hears stands")
    func mutual() throws {
        var first = try ManagerFixture(1)
        var second = try first.admit(2)
        var (left, right) = (try ManagerFixture(8, first.bundle), try ManagerFixture(9, first.bundle))
        try first.sign(.removal, second)
        try second.sign(.removal, first)
        for manager in [first, second] { try left.hear(manager) }
        for manager in [second, first] { try right.hear(manager) }
        #expect(try !first.hear(second) && !second.hear(first) && !left.hear(right))
        #expect([first, left, second, right].map(\.managers) == [["h1"], ["h1"], ["h2"], ["h2"]])
    }

    @Test("an outsider's statement, a changed one and a standby's own change nothing")
    func forgeries() throws {
        var first = try ManagerFixture(1)
        let standby = try ManagerFixture(2, first.bundle)
        let outsider = try ManagerFixture(3, first.bundle)
        try first.sign(.standby, standby)
        var changed = try first.statement(.admission, outsider).encoded
        changed[changed.count - 1] ^= 1
        let offered = [
            try outsider.statement(.admission, outsider), try outsider.statement(.removal, first),
            try standby.statement(.admission, standby), try standby.statement(.removal, first),
            try standby.statement(.takeover, standby), try first.statement(.removal, first),
            try ManagerChangeStatement(canonical: changed),
        ]
        #expect(try first.bundle.applyingManagerStatements(offered) == first.bundle)
        #expect(first.bundle.signingRoot(of: try standby.issuer(50)) == nil)
    }

    @Test("a takeover is accepted from a standby alone, once every manager is silent or revoked")
    func takeover() throws {
        var first = try ManagerFixture(1)
        let standby = try ManagerFixture(2, first.bundle)
        let outsider = try ManagerFixture(3, first.bundle)
        try first.sign(.standby, standby)
        func accepts(
            _ host: ManagerFixture, after seconds: UInt64, isHere: Bool = false, revoked: Set<[UInt8]> = []
        ) throws -> Bool {
            var manager = KnownHost(name: first.name, issuerKeyID: first.id, at: TrustFixture.now)
            manager.isHere = isHere
            let rule = ManagerTakeoverCheck(
                hosts: [manager], revoked: revoked, silence: .seconds(600),
                at: TrustFixture.now + .seconds(seconds))
            return try first.bundle.applyingManagerStatements(
                [try host.statement(.takeover, host)], acceptsTakeover: rule.acceptsTakeover)
                != first.bundle
        }
        #expect(try accepts(standby, after: 600) && !accepts(standby, after: 599))
        #expect(try !accepts(standby, after: 600, isHere: true) && !accepts(outsider, after: 600))
        #expect(try accepts(standby, after: 0, isHere: true, revoked: [first.id]))
        #expect(try !accepts(standby, after: 600, revoked: [standby.id]))
    }

    @Test("managers can be replaced without end, and earlier releases can read each bundle")
    func room() throws {
        var manager = try ManagerFixture(1)
        let first = manager
        let keys = (0..<60).map { [UInt8](repeating: $0, count: 16) }
        for number in UInt8(2)...40 {
            var next = try manager.admit(number)
            try next.sign(.removal, manager, keeping: keys)
            #expect(next.managers == [next.name] && next.bundle.roster.isRootRemoved(manager.id))
            let fields = try VersionedCBORFields(canonical: next.bundle.encoded, of: "bundle", keys: 2...5)
            let listed = try fields.known.byteStrings(4, "roots")
            #expect(listed.count <= Limits.trustBundleRootsMaximum && listed.first == next.root.encoded)
            manager = next
        }
        #expect(try !manager.hear(first) && manager.bundle.signingRoot(of: first.issuer(50)) == nil)
    }

    @Test("a roster takes managers up to its limit, and a removal after that")
    func limit() throws {
        var first = try ManagerFixture(1)
        let others = try (2...UInt8(Limits.managerRootsMaximum + 1)).map { try first.admit($0) }
        #expect(first.managers.count == Limits.managerRootsMaximum)
        #expect(first.bundle.signingRoot(of: try others[10].issuer(50)) != nil)
        try first.sign(.removal, others[0])
        #expect(first.managers.count == Limits.managerRootsMaximum - 1)
    }

    @Test("the managers that a rotated root has admitted stay")
    func rotation() throws {
        var first = try ManagerFixture(1)
        let second = try first.admit(2)
        let next = try ManagerFixture(3, first.bundle)
        let rotated = try first.bundle.nextBundle(replacingFoundingRootsWith: [first.root, next.root])
            .nextBundle(
                replacingFoundingRootsWith: [next.root])
        #expect(rotated.roots == [next.root, second.root])
        #expect(try rotated.applyingManagerStatements(first.bundle.roster.statements) == rotated)
    }

    // MARK: Any history

    @Test(
        "managers that are cut off admit and remove hosts, and all come to one outcome that loses no removal")
    func histories() throws {
        let count = ProcessInfo.processInfo.environment["MESH_TEST_LONG"] == nil ? 200 : 10_000
        for seed in 0..<count { try history(seed) }
    }

    /// Hosts 1 and 2 are never removed, and may remove any other. The others remove only those that came after them.
    private func history(_ seed: Int) throws {
        var numbers = SeededNumbers(state: UInt64(seed) &* 0x9E37_79B9 &+ 1)
        var first = try ManagerFixture(1)
        var hosts = [try first.admit(2), try first.admit(3)]
        try hosts[0].hear(first)
        hosts.insert(first, at: 0)
        var side = [Int](repeating: 0, count: 8)
        var removed: Set<String> = []
        for _ in 0..<20 {
            let actor = numbers.below(hosts.count)
            let other = numbers.below(hosts.count)
            let isLasting = actor == 1 || actor == 2
            switch numbers.below(6) {
            case 0: side = side.map { _ in numbers.below(3) }
            case 1, 2:
                guard hosts.count < side.count, hosts[actor].managers.contains(hosts[actor].name) else {
                    break
                }
                let admitted = try hosts[actor].admit(UInt8(hosts.count + 1))
                hosts.append(admitted)
            case 3:
                guard other != 1, other != 2, other > actor || isLasting,
                    hosts[actor].managers.contains(hosts[other].name)
                else { break }
                let target = hosts[other]
                try hosts[actor].sign(.removal, target)
                if isLasting { removed.insert(target.name) }
            default:
                let peer = hosts[other]
                if side[actor] == side[other] { try hosts[actor].hear(peer) }
            }
        }
        var rounds = 0
        while try meetAll(&hosts) {
            rounds += 1
            try #require(rounds < 10, "seed \(seed)")
        }
        for host in hosts {
            #expect(
                Set(host.bundle.roster.statements) == Set(hosts[1].bundle.roster.statements), "seed \(seed)")
            #expect(
                host.managers.isSuperset(of: ["h2", "h3"]) && host.managers.isDisjoint(with: removed),
                "seed \(seed)")
        }
    }

    private func meetAll(_ hosts: inout [ManagerFixture]) throws -> Bool {
        var hasChanged = false
        for index in hosts.indices {
            for peer in hosts where try hosts[index].hear(peer) { hasChanged = true }
        }
        return hasChanged
    }
}
