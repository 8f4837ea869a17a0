// Certificates for the hosts of a MeetingWorld, each with an issuer of its own, and for their workloads.

import Identity
import Primitives

struct MeetingDomain {
    let bundle: TrustBundle
    let discoveryKey: DiscoveryKey
    private let rootKey: SigningKeyPair
    private let now: WallTime
    private var issuers: [String: (key: SigningKeyPair, certificate: Certificate)] = [:]
    private var serial: UInt64 = 1
    /// The names whose issuers are guests.
    var guests: Set<String> = []

    init(random: inout SeededRandom, at now: WallTime) {
        self.now = now
        rootKey = SigningKeyPair(seed: random.bytes(32))
        discoveryKey = DiscoveryKey(random.bytes(32))!
        let root = CertificateContents(
            kind: .root, trustDomain: "meeting", subject: nil, signingKey: rootKey.publicKey,
            notBefore: now - .seconds(60), notAfter: now + .seconds(1 << 30), serial: 1)
        bundle = try! TrustBundle(firstOf: "meeting", roots: [root.signed(by: rootKey)])
    }

    func topic(_ workload: WorkloadName) -> TopicID {
        TopicID(name: TopicName.serviceTopic(for: workload), key: discoveryKey)
    }

    private mutating func issuer(
        _ host: String, _ random: inout SeededRandom
    ) -> (key: SigningKeyPair, certificate: Certificate) {
        if let known = issuers[host] { return known }
        let key = SigningKeyPair(seed: random.bytes(32))
        var contents = contents(.issuer, .host(host), key)
        contents.names = [IdentityPattern(namespace: .any, name: .any)]
        if guests.contains(host) {
            contents.labels[Certificate.guestLabel] = String(repeating: "0", count: 32)
        }
        issuers[host] = (key, try! contents.signed(by: rootKey))
        return issuers[host]!
    }

    private mutating func contents(
        _ kind: CertificateContents.Kind, _ subject: SPIFFEIdentity.Subject, _ key: SigningKeyPair
    ) -> CertificateContents {
        serial += 1
        return CertificateContents(
            kind: kind, trustDomain: "meeting", subject: subject, signingKey: key.publicKey,
            notBefore: now - .seconds(60), notAfter: now + .seconds(1 << 29), serial: serial)
    }

    /// A credential for a host, or for a workload on it.
    mutating func credential(
        _ subject: SPIFFEIdentity.Subject, on host: String, _ random: inout SeededRandom
    ) -> Credential {
        let issuer = issuer(host, &random)
        let staticKey = X25519KeyPair(secret: random.bytes(32))
        let key = SigningKeyPair(seed: random.bytes(32))
        var kind = CertificateContents.Kind.host
        var topics = [TopicName.hosts]
        if case .workload(let name) = subject {
            kind = .leaf
            topics = [TopicName.serviceTopic(for: name)]
        }
        var contents = contents(kind, subject, key)
        contents.instance = InstanceID(random.bytes(16))
        contents.staticKey = staticKey.publicKey
        contents.topics = topics
        return Credential(
            certificate: try! contents.signed(by: issuer.key), chain: [issuer.certificate], bundle: bundle,
            staticKey: staticKey, signingKey: key, policyHead: .initial(of: bundle.id),
            discoveryKey: discoveryKey)
    }
}
