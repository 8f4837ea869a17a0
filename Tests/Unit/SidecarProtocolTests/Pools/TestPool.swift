import Primitives

@testable import Identity
@testable import SidecarProtocol
@testable import Workloads

func peer(_ text: String) -> PeerName { PeerName(written: text)! }

func peers(_ text: String) -> PeerPattern { PeerPattern(written: text)! }

func poolRule(_ action: PolicyRule.Action, from: String, to: String) -> PolicyRule {
    PolicyRule(action, name: "r", from: .init(peers: [peers(from)]), to: .init(peers: [peers(to)]))
}

/// A named domain with managers, a policy and links. All keys follow from the pool's seed.
final class TestPool {
    struct Manager {
        let host: String
        let key: SigningKeyPair
        let root: Certificate
        var id: [UInt8] { key.publicKey.keyID }
    }

    static let now: WallTime = TrustFixture.now

    let name: PoolName
    let trustDomain: String
    private let seed: UInt8
    private var keyCount: UInt16 = 0
    private(set) var bundle: TrustBundle
    private(set) var managers: [Manager]
    private(set) var store: PolicyStore
    /// The expiry of new roots, issuers and leaves; nil for their usual lifetimes.
    var certificateEnd: WallTime?
    /// This pool's record of each linked pool, as its nodes hold it.
    var records: [PoolName: PoolRecord] = [:]

    /// - Parameter victim: a pool whose domain ID this pool's trust bundle claims.
    init(_ name: String, seed: UInt8, claimingIDOf victim: TestPool? = nil) throws {
        self.name = PoolName(parsing: name)!
        self.seed = seed
        trustDomain = "local-000000" + [seed].hex
        managers = [try Self.manager(0, seed: seed, in: trustDomain)]
        bundle = try TrustBundle(firstOf: trustDomain, roots: [managers[0].root])
        if let victim {
            var fields = VersionedCBORFields()
            fields.known[2] = .text(trustDomain)
            fields.known[3] = .unsigned(2)
            fields.known[4] = .byteStrings([managers[0].root.encoded])
            fields.known[5] = .bytes(victim.bundle.id.bytes)
            bundle = try TrustBundle(canonical: fields.encoded())
        }
        store = PolicyStore(domain: bundle.id)
        try apply(statement(.admission, about: managers[0], by: managers[0]))
        try changePolicy { $0.poolName = self.name }
    }

    private static func secret(_ number: UInt16, seed: UInt8, purpose: UInt8) -> [UInt8] {
        SHA256.hash([seed, purpose, UInt8(number >> 8), UInt8(number & 255)])
    }

    private static func manager(_ number: UInt16, seed: UInt8, in domain: String, until end: WallTime? = nil)
        throws -> Manager
    {
        let key = SigningKeyPair(seed: secret(number, seed: seed, purpose: 0))
        var root: CertificateContents = TrustFixture.rootContents(domain, key)
        root.notAfter = end ?? root.notAfter
        return Manager(host: "m\(number)", key: key, root: try root.signed(by: key))
    }

    // MARK: Managers

    /// Returns a host with a new root, which the pool doesn't trust yet.
    func candidate() throws -> Manager {
        keyCount += 1
        return try Self.manager(keyCount, seed: seed, in: trustDomain, until: certificateEnd)
    }

    func statement(_ kind: ManagerChangeStatement.Kind, about subject: Manager, by signer: Manager) throws
        -> ManagerChangeStatement
    {
        let kept = bundle.roster.statements.filter { kind == .removal && $0.signer == subject.id }.map(\.id)
        return try ManagerChangeStatement(
            kind, root: subject.root, host: subject.host, hostKeyID: subject.id, kept: Set(kept),
            signedBy: signer.key)
    }

    func apply(_ statement: ManagerChangeStatement) throws {
        bundle = try bundle.applyingManagerStatements([statement]) { _, _ in true }
        precondition(bundle.roster.statements.last?.id == statement.id)
        for pool in records.keys { _ = records[pool]?.follow(ownBundle: bundle) }
    }

    func admitManager() throws {
        let next: Manager = try candidate()
        try apply(statement(.admission, about: next, by: managers[0]))
        managers.append(next)
    }

    /// Lets a new standby make itself a manager.
    func takeOver() throws {
        let standby: Manager = try candidate()
        try apply(statement(.standby, about: standby, by: managers[0]))
        try apply(statement(.takeover, about: standby, by: standby))
        managers.append(standby)
    }

    /// Removes a manager. A remaining manager signs the policy again, because the removed root no longer certifies any key.
    @discardableResult
    func removeManager(at index: Int = 0) throws -> Manager {
        let removed: Manager = managers.remove(at: index)
        try changePolicy { _ in }
        try apply(statement(.removal, about: removed, by: managers[0]))
        return removed
    }

    // MARK: Policies

    var policies: [SignedPolicy] { store.policies }

    /// Signs a successor of the policies in force, without adopting it.
    func signPolicy(by signer: Manager? = nil, _ change: (inout PolicyDocument) -> Void) throws
        -> SignedPolicy
    {
        var document: PolicyDocument =
            PolicyDocument.mergeConcurrentPolicies(policies)
            ?? PolicyDocument(
                trustDomain: bundle.id, epoch: 0, issuedAt: Self.now, mode: .enforce, unmatched: .configs)
        let before: PolicyDocument = document
        change(&document)
        document.setEpochAndLedger(
            toSucceed: policies, rulesChangedAt: document.hasSameRules(as: before) ? nil : Self.now)
        return try sign(document, by: signer ?? managers[0])
    }

    func sign(_ document: PolicyDocument, by signer: Manager) throws -> SignedPolicy {
        let key = SigningKeyPair(seed: SHA256.hash(signer.id))
        let certificate: Certificate = try PolicyFixture.contents(of: trustDomain, key: key.publicKey).signed(
            by: signer.key)
        return try document.signedWithoutValidation(by: key, certificate: certificate)
    }

    func adopt(_ policy: SignedPolicy) throws { _ = try store.verifyAndStore(policy, bundle: bundle) }

    func changePolicy(_ change: (inout PolicyDocument) -> Void) throws { try adopt(signPolicy(change)) }

    // MARK: Links

    var introduction: PoolIntroduction {
        PoolIntroduction(name: name, bundle: bundle, policyEpoch: store.head.epoch)
    }

    /// Returns this pool's side of a new link, which isn't in the policy yet.
    func record(of other: TestPool, id: UInt8, allowsPrivateAddresses: Bool = false) throws -> PoolRecord {
        let anchor = PoolAnchor(
            bundle: other.bundle, ownBundle: bundle, key: [UInt8](repeating: id, count: 32), seeds: [])
        let link = PoolLink(
            id: PoolLinkID([UInt8](repeating: id, count: 16))!, pool: other.name, anchor: anchor,
            policyEpoch: other.store.head.epoch, allowsPrivateAddresses: allowsPrivateAddresses)
        return try PoolRecord(link, anchor: anchor.encoded())
    }

    /// Links both pools, in place of any earlier link, and lets each hear of the other.
    func link(to other: TestPool, id: UInt8 = 1, allowsPrivateAddresses: Bool = false) throws {
        for (own, foreign) in [(self, other), (other, self)] {
            let record: PoolRecord = try own.record(
                of: foreign, id: id, allowsPrivateAddresses: allowsPrivateAddresses)
            own.records[foreign.name] = record
            try own.changePolicy { $0.links = $0.links.filter { $0.pool != foreign.name } + [record.link] }
        }
        try hear(other)
        try other.hear(self)
    }

    /// The statements and policies that this pool's nodes offer to a linked pool.
    func documents(for other: TestPool) -> [PoolDocument] {
        ((records[other.name]?.ownStatements ?? []) + policies.map(OfferedPoolDocument.init)).map(\.document)
    }

    func hear(_ other: TestPool) throws {
        for document in other.documents(for: self) {
            _ = try records[other.name]?.accept(document, at: Self.now)
        }
    }

    // MARK: Identities

    /// Returns the credential of a workload, or of the host's node if `workload` is nil.
    ///
    /// - Parameter number: determines the keys. The instance ID and the serial number are the same in every pool.
    func credential(
        _ workload: String?, number: UInt16 = 1, host: String = "a", by manager: Manager? = nil,
        isGuest: Bool = false, instance: UInt16? = nil, staticKey: X25519KeyPair? = nil
    ) throws -> Credential {
        let issuerKey = SigningKeyPair(seed: SHA256.hash([seed] + host.utf8))
        var issuer: CertificateContents = try TrustFixture.issuerContents(
            trustDomain, issuerKey, names: ["*/*"])
        (issuer.subject, issuer.notAfter) = (.host(host), certificateEnd ?? issuer.notAfter)
        if isGuest { issuer.labels = [Certificate.guestLabel: [UInt8](repeating: 7, count: 16).hex] }
        let secret: [UInt8] = Self.secret(number, seed: seed, purpose: 1)
        let (signing, exchange) = (SigningKeyPair(seed: secret), staticKey ?? X25519KeyPair(secret: secret))
        let name: WorkloadName? = workload.map { peer($0).nameInPool }
        var leaf = CertificateContents(
            kind: name == nil ? .host : .leaf, trustDomain: trustDomain,
            subject: name.map { .workload($0) } ?? .host(host), signingKey: signing.publicKey,
            notBefore: Self.now - Limits.certificateBackdating,
            notAfter: certificateEnd ?? Self.now + Limits.leafLifetime,
            serial: UInt64(number))
        leaf.instance = InstanceID(Array(Self.secret(instance ?? number, seed: 0, purpose: 2).prefix(16)))
        leaf.staticKey = exchange.publicKey
        leaf.topics = name.map { [TopicName.serviceTopic(for: $0)] } ?? []
        return Credential(
            certificate: try leaf.signed(by: issuerKey),
            chain: [try issuer.signed(by: (manager ?? managers[0]).key)],
            bundle: bundle, staticKey: exchange, signingKey: signing, policyHead: store.head,
            discoveryKey: DiscoveryKey([UInt8](repeating: seed, count: 32))!)
    }
}

extension Credential {
    var leafAndIssuer: CertificateChain { CertificateChain(leaf: certificate, issuer: chain[0]) }

    /// Returns the announcement of this instance or host, with its certificates.
    func announcement(at endpoints: [Endpoint], isOffered: Bool = true) throws -> CertifiedMessage {
        var announcement = Announcement(
            topic: TopicID(name: certificate.topics.first ?? "", key: discoveryKey), certificate: certificate,
            incarnation: 1, sequence: 1_000, timeToLive: .seconds(90), endpoints: endpoints, versions: 1...1)
        if isOffered { announcement.capabilities |= Announcement.acceptsOtherPools }
        return CertifiedMessage(
            leaf: certificate.encoded, issuer: chain[0].encoded,
            message: try announcement.signed(by: signingKey))
    }
}

extension PoolTrust {
    /// Whether a workload with this credential may have flows.
    func admits(_ credential: Credential) -> Bool {
        obstacle == nil && (try? verify(credential.leafAndIssuer, at: TestPool.now)) != nil
    }
}
