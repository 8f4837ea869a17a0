import Primitives
import Testing

@testable import Identity
@testable import NodeLogic
@testable import SidecarProtocol

@Suite("LAN discovery")
struct LANAnnouncementTests {
    private let fixture: TrustFixture
    private let salt = [UInt8](repeating: 7, count: LANAnnouncement.saltBytes)
    private let now = Now(monotonic: MonotonicTime(nanoseconds: 1 << 40), wall: TrustFixture.now)

    init() throws { fixture = try TrustFixture() }

    private func lanAnnouncement() throws -> LANAnnouncement {
        var contents = CertificateContents(
            kind: .host, trustDomain: fixture.bundle.trustDomain, subject: .host("host-a"),
            signingKey: TrustFixture.signing(1).publicKey, notBefore: now.wall - .seconds(60),
            notAfter: now.wall + .seconds(3600), serial: 3)
        contents.instance = TrustFixture.instance(1)
        contents.staticKey = TrustFixture.exchange(1).publicKey
        contents.topics = [TopicName.hosts]
        let leaf = try contents.signed(by: fixture.issuerKeys)
        let announcement = Announcement(
            topic: TopicID(name: TopicName.hosts, key: fixture.discoveryKey), certificate: leaf,
            incarnation: 1, sequence: 1, timeToLive: .seconds(90),
            endpoints: [Endpoint(IPAddress(v4: 0x0A4F_0002), 7400)], versions: 1...1)
        return LANAnnouncement(
            announcement: try announcement.signed(by: TrustFixture.signing(1)),
            chain: CertificateChain(leaf: leaf, issuer: fixture.issuer))
    }

    @Test("a LAN announcement opens only with the domain's discovery key, and only if it is unmodified")
    func sealed() throws {
        let lanAnnouncement = try lanAnnouncement()
        let datagram = lanAnnouncement.encryptedDatagram(key: fixture.discoveryKey, salt: salt)
        #expect(datagram.count <= 1400, "one packet")
        #expect(LANAnnouncement(opening: datagram, under: fixture.discoveryKey) == lanAnnouncement)
        let other = try #require(DiscoveryKey([UInt8](repeating: 1, count: 32)))
        #expect(LANAnnouncement(opening: datagram, under: other) == nil)
        for index in [0, 15, 16, datagram.count - 1] {
            var changed = datagram
            changed[index] ^= 1
            #expect(LANAnnouncement(opening: changed, under: fixture.discoveryKey) == nil)
        }
        let long = datagram + [UInt8](repeating: 0, count: Limits.lanAnnouncementBytesMaximum)
        #expect(LANAnnouncement(opening: long, under: fixture.discoveryKey) == nil)
    }

    @Test(
        "the host that announces itself is known from then on, by its signature, and forged words change nothing"
    )
    func believed() throws {
        var table = TopicTable(ownUserID: 1000)
        func feed(_ input: TopicTable.Input) -> [TopicTable.Effect] {
            var effects: [TopicTable.Effect] = []
            table.handle(input, at: now, effects: &effects)
            return effects
        }
        _ = feed(.trust(fixture.bundle, fixture.discoveryKey))
        let lanAnnouncement = try lanAnnouncement()
        var outsider = lanAnnouncement
        outsider.issuer = try TrustFixture(seed: 9).issuer.encoded
        #expect(feed(.discovered(outsider)) == [] && table.knownHostsWithPresence(at: now).isEmpty)
        var forged = lanAnnouncement
        forged.announcement[forged.announcement.count - 1] ^= 1
        #expect(feed(.discovered(forged)) == [] && table.knownHostsWithPresence(at: now).isEmpty)
        #expect(feed(.discovered(lanAnnouncement)).count == 1)
        #expect(
            table.knownHostsWithPresence(at: now).map(\.endpoints) == [
                [Endpoint(IPAddress(v4: 0x0A4F_0002), 7400)]
            ])
    }
}
