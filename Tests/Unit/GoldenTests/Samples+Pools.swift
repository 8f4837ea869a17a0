import Identity
import Primitives

@testable import SidecarProtocol
@testable import Workloads

extension Samples {
    mutating func addPools() throws {
        let given = given
        let pool: PoolName = PoolName(parsing: "eu")!
        let anchor = PoolAnchor(
            bundle: given.bundle, ownBundle: given.bundle, key: filled(1), seeds: [.endpoint(given.endpoint)])
        let link = PoolLink(
            id: PoolLinkID(filled(2, 16))!, pool: pool, anchor: anchor, policyEpoch: 3,
            allowsPrivateAddresses: true)
        try add("pool-anchor", [anchor], write: { $0.encoded() }, read: PoolAnchor.init(canonical:))
        let introduction = PoolIntroduction(name: pool, bundle: given.bundle, policyEpoch: 3)
        try add(
            "pool-link-request", [false, true].map { PoolLinkRequest(introduction, isConfirmed: $0) },
            write: { $0.encoded() },
            read: PoolLinkRequest.init(canonical:))
        let answers: [PoolLinkAnswer] = [
            .introduced(introduction), .linked(link.id, key: filled(1)), .refused("a; b"),
        ]
        try add("pool-link-answer", answers, write: { $0.encoded() }, read: PoolLinkAnswer.init(canonical:))
        let token = JoinToken(
            addresses: [.endpoint(given.endpoint)], bundle: given.bundle, secret: given.secret,
            isForPools: true)
        try add("pool-token", [token], write: { $0.encoded }, read: JoinToken.init(parsing:))
        let sent = CertifiedMessage(leaf: [1], issuer: [2], message: [3], age: .seconds(4))
        try add("certified-message", [sent], write: { $0.encoded() }, read: CertifiedMessage.init(canonical:))
        try addPoolRecordAndMessages(link, anchor, policy: addPolicyWithLinks(link))
        try addForeignNames()
    }

    private mutating func addPolicyWithLinks(_ link: PoolLink) throws -> SignedPolicy {
        let (key, pattern) = (given.operatorKey, PeerPattern(written: "eu/shop/*")!)
        let certificate: Certificate = try given.contents(.policy, key).signed(by: given.rootKey)
        var document = PolicyDocument(
            trustDomain: given.bundle.id, epoch: 5, issuedAt: given.time, mode: .enforce, unmatched: .deny)
        (document.poolName, document.links) = (PoolName(parsing: "hq"), [link])
        document.allRules = try bareAndFull(
            PolicyRule(.allow, name: "r", from: .init(peers: [pattern]), to: .anyone)
        ) {
            $0.requests = [try RequestRule(parsing: "GET /a")]
        }
        document.locks = [PolicyLock(peers: pattern, until: given.later, reason: "a")]
        document.revocations = [PolicyRevocation(.identity(given.web), reason: "b")]
        try add(
            "policy-with-links", [document],
            write: { try $0.signedWithoutValidation(by: key, certificate: certificate).encoded },
            read: { try SignedPolicy(canonical: $0).document })
        return try document.signedWithoutValidation(by: key, certificate: certificate)
    }

    private mutating func addPoolRecordAndMessages(
        _ link: PoolLink, _ anchor: PoolAnchor, policy: SignedPolicy
    ) throws {
        let contact: PoolContact = with(PoolContact()) {
            ($0.time, $0.receipt, $0.confirmedAt) = (given.time, PoolPolicyReceipt(of: [policy]), given.later)
            ($0.clockAhead, $0.clockReadAt) = (-7, given.time)
        }
        let statement = try ManagerChangeStatement(
            .admission, root: given.root, host: "a", hostKeyID: filled(1, 16), signedBy: given.rootKey)
        let node: Certificate = try with(given.contents(.host, given.leafKey, .host("a"))) {
            ($0.instance, $0.staticKey) = (given.instance, given.staticKey.publicKey)
        }.signed(by: given.issuerKey)
        let announcement = Announcement(
            topic: given.topic, certificate: node, incarnation: 1, sequence: 2, timeToLive: .seconds(90),
            endpoints: [given.endpoint],
            versions: 1...1)
        let host = CertifiedMessage(
            leaf: node.encoded, issuer: given.issuer.encoded,
            message: try announcement.signed(by: given.leafKey))
        var record = try PoolRecord(link, anchor: anchor.encoded())
        record.contact = contact
        for document in [
            PoolDocument(.statement, statement.encoded), PoolDocument(.ownStatement, statement.encoded),
            PoolDocument(.policy, policy.encoded), PoolDocument(.oversizedPolicy, [5]),
            PoolDocument(.host, host.encoded()),
        ] {
            _ = try record.accept(document, at: given.time)
        }
        try add(
            "pool-record", [record], by: \.documents, write: { $0.encoded() },
            read: { try PoolRecord(link, saved: $0) })
        let bodies: [PoolMessage.Body] = [
            .follow, .offer(record.documents.map(\.id)), .request([1]), .missing, .subscribe(given.web),
            .unsubscribe(given.web),
            .holds(contact.receipt), .contact(contact), .contact(PoolContact()), .detours([given.endpoint]),
            .unknown(kind: 999),
        ]
        try add("pool-message", bodies.map { NodeMessage.pool(PoolMessage(link.id, $0)) })
        try add(
            "pool-document-part",
            PoolDocument.Kind.allCases.map {
                NodeMessage.pool(PoolMessage(link.id, .part($0, total: 3, offset: 1, [4])))
            })
        try add("pool-query", [ClientMessage.pool(PoolMessage(link.id, .follow)), .awaitLink(given.secret)])
    }

    private mutating func addForeignNames() throws {
        let name: PeerName = PeerName(written: "eu/shop/db")!
        let table: ForeignAddressTable = with(ForeignAddressTable()) { _ = $0.assignOffset(to: name) }
        try add(
            "foreign-addresses", [table], by: { $0.name(atOffset: 64) }, write: { $0.encoded() },
            read: ForeignAddressTable.init(canonical:))
        let plain = WorkloadConfiguration(workload: given.web)
        try add(
            "config-with-pools",
            [
                with(plain) { $0.calls = [.init(peer: name, port: 80)] },
                with(plain) { $0.accepts = [.init(peers: PeerPattern(written: "eu/shop/*")!, ports: [80])] },
                with(plain) { $0.names = [NameAlias("db", .workload(name))] },
                with(plain) {
                    $0.publish = [PortPublication(port: ServicePort(80, .tcp), target: 81, callee: name)]
                },
            ])
    }
}
