import Identity
import NodeLogic
import Primitives
import SidecarProtocol

/// A host's announcement of itself, with its certificate chain.
struct HostWord {
    let chain: CertificateChain
    let bytes: [UInt8]

    var messages: [NodeMessage] {
        [
            .certificate(leaf: chain.leaf.encoded, issuer: chain.issuer.encoded), .announcement(bytes),
        ]
    }
}

extension TrustFixture {
    /// - Parameter topics: that it listens to; nil: it says nothing of those.
    func host(
        _ name: String, _ seed: UInt8, sequence: UInt64 = 1, _ topics: TopicBloomFilter?,
        misses: [HostWord] = []
    ) throws -> HostWord {
        let domain = bundle.trustDomain
        var issuing = try TrustFixture.issuerContents(domain, issuerKeys, names: [])
        issuing.subject = .host(name)
        let issuer = try issuing.signed(by: rootKeys)
        var contents = CertificateContents(
            kind: .host, trustDomain: domain, subject: .host(name),
            signingKey: TrustFixture.signing(seed).publicKey, notBefore: TrustFixture.now - .seconds(60),
            notAfter: TrustFixture.now + .seconds(3600), serial: 3)
        contents.instance = TrustFixture.instance(seed)
        contents.staticKey = TrustFixture.exchange(seed).publicKey
        contents.topics = [TopicName.hosts]
        let leaf = try contents.signed(by: issuerKeys)
        var announcement = Announcement(
            topic: TopicID(name: TopicName.hosts, key: discoveryKey), certificate: leaf, incarnation: 1,
            sequence: sequence, timeToLive: .seconds(180), endpoints: [.nowhere], versions: 1...1)
        announcement.extensions[TopicBloomFilter.key] = topics?.bytes
        let missed = misses.flatMap { SHA256.hash($0.bytes).prefix(8) }
        announcement.extensions[KnownHost.missedKey] = missed.isEmpty ? nil : missed
        return HostWord(
            chain: CertificateChain(leaf: leaf, issuer: issuer),
            bytes: try announcement.signed(by: TrustFixture.signing(seed)))
    }
}
