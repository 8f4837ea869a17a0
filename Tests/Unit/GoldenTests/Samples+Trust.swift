// Certificates, the issuer's messages and files, joining, and policies.

import Primitives

@testable import Identity
@testable import SidecarProtocol
@testable import Workloads

extension Samples {
    mutating func addIdentities() throws {
        let given = given
        let leaf = try with(given.leaf.contents) {
            $0.workloadVersion = "1.2"
            $0.labels = ["tier": "front"]
            $0.topics = ["svc/shop/web"]
            $0.replica = .init(group: filled(1, 16), slot: 2)
            $0.executable = .init(digest: filled(3), attested: .issuer, interpreter: given.interpreter)
        }.signed(by: given.issuerKey)
        // Signing reads its own result, and refuses contents that would be written differently.
        try add(
            "certificate", [given.root, given.issuer, given.leaf, given.placement, leaf] as [Certificate],
            write: \.encoded, read: Certificate.init(canonical:))
        let root = try given.contents(.root, given.leafKey).signed(by: given.leafKey)
        let admission = try ManagerChangeStatement(
            .admission, root: root, host: "b", hostKeyID: filled(1, 16), signedBy: given.rootKey)
        try add(
            "trust-bundle",
            [given.bundle, given.bundle.applyingManagerStatements([admission])] as [TrustBundle],
            write: \.encoded, read: TrustBundle.init(canonical:))
        try add("trust-grant", [given.grant])
        try add(
            "trust-request", [IssuerCertificateRequest(host: "b", issuerKey: given.issuerKey.publicKey)],
            write: { $0.signed(by: given.issuerKey) }, read: IssuerCertificateRequest.init(canonical:))
        let key = given.operatorKey.publicKey
        try add(
            "policy-key-request",
            [
                PolicyOrOperatorKeyRequest(domain: given.bundle.id, key: key),
                PolicyOrOperatorKeyRequest(
                    domain: given.bundle.id, key: key, host: given.issuerKey.publicKey, kind: .placement,
                    former: given.placement),
            ], write: { $0.signed(by: given.operatorKey, hostIssuer: given.issuerKey) },
            read: PolicyOrOperatorKeyRequest.init(canonical:))
        let request = IssuerRequest(
            subject: .host("a"), isNamed: true, instance: given.instance,
            staticKey: given.staticKey.publicKey, signingKey: given.leafKey.publicKey, workloadVersion: "1",
            configurationHash: filled(1), joins: false, serves: true, executableDigest: nil)
        let requests = bareAndFull(request) {
            $0.subject = .workload(given.web)
            $0.isKept = true
            $0.executableDigest = filled(2)
            $0.interpreter = given.interpreter
            $0.labels = ["tier": "front"]
            $0.replicaSlot = 3
        }
        try add(
            "issuer-request", requests + [with(requests[1]) { $0.isDraining = true }],
            write: { $0.signed(by: given.leafKey) },
            read: IssuerRequest.init(canonical:))
        let issued = IssuedCertificate(
            chain: given.chain, bundle: given.bundle, policyHead: given.head, discoveryKey: given.discoveryKey
        )
        try add("issuer-answer", [IssuerResponse.refused("no"), .issued(issued)])
        let grants = bareAndFull(RunAsWorkloadGrant(userID: 1_000, workload: given.web)) {
            $0.executable = GrantedExecutable(digest: filled(1), interpreter: given.interpreter)
        }
        try add("issuer-grant", grants)
        let instance = SavedProcessAuthorizations.Instance(
            id: given.instance, workload: given.web, configurationHash: filled(1))
        try add(
            "saved-rights",
            [
                SavedProcessAuthorizations(
                    processID: 1, startTime: 2, instances: [instance], grants: [grants[0]])
            ],
            write: \.lines, read: { try SavedProcessAuthorizations.rebuild(fromLog: $0).rights.first })
        try add("saved-policy-head", [SavedPolicyHead(domain: given.bundle.id, head: given.head)])
    }

    mutating func addJoining() throws {
        let given = given
        let orders: [HostAdminRequest] = [
            .invite(proof: filled(1), names: [], for: .seconds(60)),
            .invite(proof: filled(1), names: [.everything], for: .seconds(60), hosts: 2, manages: true),
            .admit(proof: filled(1), JoinRequest(request: [2], time: given.time)), .renewal, .operating,
            .renew(request: [1]), .renew(request: [1], shown: [2]), .take(certificate: [1]),
            .remove(host: "b"), .endInvitations, .promote(host: "b"), .offer,
            .learn(statements: [[1]], takeovers: [[2]]), .end(roots: [[1]], host: "b", keeping: [[2]]),
            .takeOver, .confirm(code: "123"),
        ]
        try add("host-order", orders)
        try add(
            "renewal-request", [JoinRequest(request: [2], time: given.time, former: [3])],
            write: { $0.encoded() }, read: JoinRequest.init(canonical:))
        let replies: [HostAdminReply] = [
            .done, .admitted(.refused("no")), .admitted(.admitted(given.grant, by: "a")),
            .admitted(.admitted(given.grant, by: "a", manages: true), isLast: true), .request([1]),
            .certificate([2]), .refused("no"),
        ]
        try add("host-reply", replies)
        let host = HostRegistry.RegisteredHost(
            name: "b", key: given.issuerKey.publicKey, names: [.everything], joined: given.time)
        let hosts = bareAndFull(host) {
            $0.mayOperate = true
            $0.mayManage = true
        }
        try add(
            "host-register", [hosts], write: { HostRegistry(hosts: $0).encoded() },
            read: { try HostRegistry(canonical: $0).hosts })
        let end = given.now.monotonic + .seconds(60)
        var register = HostRegistry()
        register.invitations[filled(1)] = .init(names: [], until: end, places: 1)
        register.invitations[filled(2)] = .init(
            names: [.everything], until: end, places: 3, joined: hosts, manages: true, bundle: [4])
        try add(
            "issuer-invitations", [register], by: { $0.invitations.mapValues(\.joined) },
            write: { $0.encodedInvitations(bootID: "boot", at: given.now) ?? [] },
            read: { bytes in
                try with(HostRegistry()) { try $0.loadInvitations(bytes, bootID: "boot", at: given.now) }
            })
        try add(
            "node-invitations",
            [[SavedInvitation(given.secret, until: InvitationExpiry(end, in: "boot", at: given.now))]],
            write: SavedInvitation.encoded, read: SavedInvitation.decodeList)
        try add(
            "backup-label",
            [
                HostBackupHeader(
                    made: given.time, identity: given.grant, endpoints: [given.endpoint], nodeFile: [1],
                    isShared: true)
            ])
        try add(
            "host-restoration", [HostRestoredFromBackupRecord(at: given.time, signedBy: given.issuerKey)],
            write: \.encoded,
            read: { HostRestoredFromBackupRecord(canonical: $0, of: given.issuerKey.publicKey) })
    }

    mutating func addPolicies() throws {
        let given = given
        let rules = bareAndFull(
            PolicyRule(.allow, name: "r", from: .init([.everything]), to: .init([.everything]))
        ) {
            $0.action = .deny
            $0.from.labels = ["tier": "front"]
            $0.from.versions = ["1"]
            $0.to.executables = [filled(1)]
            $0.to.believesOwnWord = true
            $0.ports = [80]
            $0.protocol = .tcp
            $0.topics = ["svc/shop/web"]
            $0.window = .init(notBefore: given.time, notAfter: given.later, daily: .init(start: 60, end: 120))
        }
        let subjects: [PolicyRevocation.Subject] = [
            .identity(given.web), .instance(given.instance), .issuer(keyID: filled(1, 16)), .serial(2),
        ]
        let document = PolicyDocument(
            trustDomain: given.bundle.id, epoch: 5, issuedAt: given.time, mode: .enforce, unmatched: .deny)
        let documents = bareAndFull(document) {
            $0.rules = rules
            $0.channelRules = [with(rules[0]) { $0.channels = ["orders"] }]
            $0.revocations = subjects.map { PolicyRevocation($0, reason: "lost") }
            $0.locks = [PolicyLock(.everything, until: given.later, reason: "audit")]
            $0.freshnessKeys = [given.leafKey.publicKey]
            $0.settles = [given.head]
            $0.splits = [TrafficSplit(given.web, [.init("1", 90), .init("2", 10)], since: given.time)]
            $0.discovery = .internet
            $0.ledger = ConcurrentPolicyMergeLedger(epoch: 4, rulesSince: given.time)
            $0.ledger?.turns = [
                filled(1, 16): .init(count: 2, until: nil),
                filled(2, 16): .init(count: 3, until: given.later),
            ]
        }
        let certificate = try given.contents(.policy, given.operatorKey).signed(by: given.rootKey)
        try add(
            "policy", documents,
            write: {
                try $0.signedWithoutValidation(by: given.operatorKey, certificate: certificate).encoded
            },
            read: { try SignedPolicy(canonical: $0).document })
        let requests = try RequestRule.parseList(["GET /a/*"])
        try add(
            "policy-with-requests",
            [with(document) { $0.requestRules = [with(rules[0]) { $0.requests = requests }] }],
            write: {
                try $0.signedWithoutValidation(by: given.operatorKey, certificate: certificate).encoded
            },
            read: { try SignedPolicy(canonical: $0).document })
        try add(
            "policy-of-pool", [with(document) { $0.poolName = PoolName(parsing: "eu") }],
            write: {
                try $0.signedWithoutValidation(by: given.operatorKey, certificate: certificate).encoded
            },
            read: { try SignedPolicy(canonical: $0).document })
        try add(
            "beacon", [given.time],
            write: { FreshnessBeacon.signedBeaconBytes(of: given.bundle.id, at: $0, by: given.leafKey) },
            read: { try FreshnessBeacon(canonical: $0).issuedAt })
        let messages: [PolicyMessage] = [
            .head(given.head), .request(given.head, offset: 1),
            .part(PolicyChunk(head: given.head, offset: 1, total: 3, bytes: [4, 5])), .beacon([1]),
            .unknown(kind: 999),
        ]
        try add("policy-message", messages, item: \.item, read: PolicyMessage.init)
    }
}

extension IssuerCertificateGrant: CanonicalFormat {}
extension IssuerResponse: CanonicalFormat {}
extension RunAsWorkloadGrant: CanonicalFormat {}
extension SavedPolicyHead: CanonicalFormat {}
extension HostAdminRequest: CanonicalFormat {}
extension HostAdminReply: CanonicalFormat {}
extension HostBackupHeader: CanonicalFormat {}
