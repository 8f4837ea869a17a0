// The keys of a domain in a MeetingWorld: its manager's root, an issuer for each host, and the key that signs its policies.

import Identity
import Primitives
import SidecarProtocol

package struct MeetingDomain {
    private typealias CertifiedKey = (key: SigningKeyPair, certificate: Certificate)

    /// The name of the trust domain, which is also the pool's name if the domain has a policy.
    let name: String
    package private(set) var bundle: TrustBundle
    let discoveryKey: DiscoveryKey
    /// The indices of the domain's hosts and guests.
    package internal(set) var members: [Int] = []
    /// The names whose issuers are guests.
    var guests: Set<String> = []
    /// All policies that were signed, oldest first.
    package private(set) var policies: [SignedPolicy] = []
    /// The links of the next policy, and the domain at the other end of each link.
    var links: [PoolLink] = []
    var linkedDomains: [PoolLinkID: Int] = [:]
    /// The service of each instance that has ever been offered to other pools.
    var offeredInstances: [InstanceID: WorkloadName] = [:]
    var isHostile: Bool = false
    private var root: CertifiedKey
    private var issuers: [String: CertifiedKey] = [:]
    private var serial: UInt64 = 1

    init(name: String = "meeting", random: inout SeededRandom, at now: WallTime) {
        self.name = name
        root = Self.makeRoot(of: name, at: now, &random)
        discoveryKey = DiscoveryKey(random.bytes(32))!
        bundle = try! TrustBundle(firstOf: name, roots: [root.certificate])
    }

    private static func makeRoot(of name: String, at now: WallTime, _ random: inout SeededRandom)
        -> CertifiedKey
    {
        let key = SigningKeyPair(seed: random.bytes(32))
        let contents = CertificateContents(
            kind: .root, trustDomain: name, subject: nil, signingKey: key.publicKey,
            notBefore: now - Limits.certificateBackdating, notAfter: now + .seconds(1 << 30), serial: 1)
        return (key, try! contents.signed(by: key))
    }

    func topic(_ workload: WorkloadName) -> TopicID {
        TopicID(name: TopicName.serviceTopic(for: workload), key: discoveryKey)
    }

    // MARK: Certificates

    private mutating func certifyIssuer(_ key: SigningKeyPair, of host: String, at now: WallTime)
        -> CertifiedKey
    {
        var contents = contents(.issuer, .host(host), key, at: now)
        contents.names = [IdentityPattern(namespace: .any, name: .any)]
        if guests.contains(host) {
            contents.labels[Certificate.guestLabel] = String(repeating: "0", count: 32)
        }
        let issuer: CertifiedKey = (key, try! contents.signed(by: root.key))
        issuers[host] = issuer
        return issuer
    }

    private mutating func contents(
        _ kind: CertificateContents.Kind, _ subject: SPIFFEIdentity.Subject?, _ key: SigningKeyPair,
        at now: WallTime
    ) -> CertificateContents {
        serial += 1
        return CertificateContents(
            kind: kind, trustDomain: name, subject: subject, signingKey: key.publicKey,
            notBefore: now - Limits.certificateBackdating, notAfter: now + .seconds(1 << 29), serial: serial)
    }

    /// A credential for a host, or for a workload on it.
    ///
    /// - Parameter instance: the instance whose certificate is renewed; nil for a new instance.
    mutating func credential(
        _ subject: SPIFFEIdentity.Subject, on host: String, instance: InstanceID? = nil, at now: WallTime,
        _ random: inout SeededRandom
    ) -> Credential {
        let issuer: CertifiedKey =
            issuers[host] ?? certifyIssuer(SigningKeyPair(seed: random.bytes(32)), of: host, at: now)
        let staticKey = X25519KeyPair(secret: random.bytes(32))
        let key = SigningKeyPair(seed: random.bytes(32))
        var kind = CertificateContents.Kind.host
        var topics = [TopicName.hosts]
        if case .workload(let name) = subject {
            kind = .leaf
            topics = [TopicName.serviceTopic(for: name)]
        }
        var contents = contents(kind, subject, key, at: now)
        contents.instance = instance ?? InstanceID(random.bytes(16))
        contents.staticKey = staticKey.publicKey
        contents.topics = topics
        return Credential(
            certificate: try! contents.signed(by: issuer.key), chain: [issuer.certificate], bundle: bundle,
            staticKey: staticKey, signingKey: key, policyHead: .initial(of: bundle.id),
            discoveryKey: discoveryKey)
    }

    // MARK: Managers and policies

    /// Admits a new manager, which removes the former manager and certifies the hosts' issuers again.
    mutating func replaceManager(at now: WallTime, _ random: inout SeededRandom) {
        let former: CertifiedKey = root
        root = Self.makeRoot(of: name, at: now, &random)
        let hostKeyID: [UInt8] = random.bytes(16)
        let admission = try! ManagerChangeStatement(
            .admission, root: root.certificate, host: "manager", hostKeyID: hostKeyID, signedBy: former.key)
        let signed: [ManagerChangeStatement] = bundle.roster.statements.filter {
            $0.signer == admission.signer
        }
        let kept = Set(([admission] + signed).map(\.id) + issuers.values.map(\.key.publicKey.keyID))
        let removal = try! ManagerChangeStatement(
            .removal, root: former.certificate, host: "manager", hostKeyID: hostKeyID, kept: kept,
            signedBy: root.key)
        bundle = try! bundle.applyingManagerStatements([admission, removal])
        for (host, issuer) in issuers.sorted(by: { $0.key < $1.key }) {
            _ = certifyIssuer(issuer.key, of: host, at: now)
        }
    }

    var revokedKeyIDs: Set<[UInt8]> { policies.last?.document.revokedKeyIDs ?? [] }

    /// Signs the successor of the latest policy, with the pool's name and `links`.
    mutating func signPolicy(
        at now: WallTime, _ random: inout SeededRandom, _ change: (inout PolicyDocument) -> Void
    ) -> SignedPolicy {
        var document: PolicyDocument =
            policies.last?.document
            ?? PolicyDocument(
                trustDomain: bundle.id, epoch: 1, issuedAt: now, mode: .enforce, unmatched: .configs)
        (document.issuedAt, document.poolName, document.links) = (now, PoolName(parsing: name), links)
        change(&document)
        document.setEpochAndLedger(toSucceed: policies.suffix(1), rulesChangedAt: nil)
        let key = SigningKeyPair(seed: random.bytes(32))
        let certificate: Certificate = try! contents(.policy, nil, key, at: now).signed(by: root.key)
        policies.append(try! document.signedWithoutValidation(by: key, certificate: certificate))
        return policies[policies.count - 1]
    }
}
