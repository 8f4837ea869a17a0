// Names, keys and certificates that the samples share. Keys come from fixed seeds, so signatures never change.

import Primitives

@testable import Identity
@testable import SidecarProtocol
@testable import Workloads

struct Fixtures {
    let time = WallTime(seconds: 1_800_000_000)
    let later = WallTime(seconds: 1_800_003_600)
    let rootKey = SigningKeyPair(seed: filled(1))
    let issuerKey = SigningKeyPair(seed: filled(2))
    let leafKey = SigningKeyPair(seed: filled(3))
    let operatorKey = SigningKeyPair(seed: filled(4))
    let staticKey = X25519KeyPair(secret: filled(5))
    let instance = InstanceID(filled(6, 16))!
    let topic = TopicID(filled(7, 16))!
    let discoveryKey = DiscoveryKey(filled(8))!
    let head = PolicyEpochAndHash(epoch: 2, hash: filled(9))!
    let secret = InvitationSecret(filled(10, 16))!
    let interpreter = ScriptInterpreter(path: "/bin/sh", digest: filled(11))!
    let endpoint = Endpoint(IPAddress(literal: "127.0.0.1")!, 7_000)
    let relay = Endpoint(IPAddress(literal: "::1")!, 7_001)
    let web: WorkloadName
    let database: WorkloadName
    private(set) var root: Certificate!
    private(set) var issuer: Certificate!
    private(set) var leaf: Certificate!
    private(set) var placement: Certificate!
    private(set) var bundle: TrustBundle!

    init() throws {
        web = try WorkloadName(namespace: "shop", name: "web")
        database = try WorkloadName(namespace: "shop", name: "db")
        root = try contents(.root, rootKey).signed(by: rootKey)
        issuer = try with(contents(.issuer, issuerKey, .host("a"))) { $0.names = [.everything] }.signed(
            by: rootKey)
        leaf = try with(contents(.leaf, leafKey, .workload(web))) {
            $0.instance = instance
            $0.staticKey = staticKey.publicKey
        }.signed(by: issuerKey)
        placement = try with(contents(.placement, operatorKey)) {
            $0.names = [.everything]
            $0.hostKeyID = issuerKey.publicKey.keyID
        }.signed(by: rootKey)
        bundle = try TrustBundle(firstOf: "example", roots: [root])
    }

    func contents(
        _ kind: CertificateContents.Kind, _ key: SigningKeyPair, _ subject: SPIFFEIdentity.Subject? = nil
    ) -> CertificateContents {
        CertificateContents(
            kind: kind, trustDomain: "example", subject: subject, signingKey: key.publicKey, notBefore: time,
            notAfter: later, serial: 12)
    }

    var now: Now { Now(monotonic: MonotonicTime(nanoseconds: 1_000), wall: time) }
    var chain: CertificateChain { CertificateChain(leaf: leaf, issuer: issuer) }
    var grant: IssuerCertificateGrant {
        IssuerCertificateGrant(bundle: bundle, discoveryKey: discoveryKey, issuer: issuer)
    }

    var credential: Credential {
        Credential(
            certificate: leaf, chain: [issuer], bundle: bundle, staticKey: staticKey, signingKey: leafKey,
            policyHead: head, discoveryKey: discoveryKey)
    }
}
