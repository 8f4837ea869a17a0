import Primitives
import Testing

@testable import Identity
@testable import NodeLogic
@testable import SidecarProtocol

@Suite("Hosts as a node knows them")
struct KnownHostsTests {
    private let fixture: TrustFixture
    private let here = TopicTable.NeighbourConnectionID(number: 1)
    private let there = TopicTable.NeighbourConnectionID(number: 2)
    private let client = TopicTable.ClientConnectionID(number: 1)
    private let now = Now(monotonic: MonotonicTime(nanoseconds: 1 << 40), wall: TrustFixture.now)
    private let endpoint = Endpoint(IPAddress(v4: 0x0A4F_0001), 7400)

    init() throws { fixture = try TrustFixture() }

    /// A host's own certificate, as its issuer makes it.
    private func chain(_ seed: UInt8 = 1, age: UInt64 = 60) throws -> CertificateChain {
        var contents = CertificateContents(
            kind: .host, trustDomain: fixture.bundle.trustDomain, subject: .host("host-a"),
            signingKey: TrustFixture.signing(seed).publicKey, notBefore: now.wall - .seconds(age),
            notAfter: now.wall + .seconds(3600), serial: 3)
        contents.instance = TrustFixture.instance(seed)
        contents.staticKey = TrustFixture.exchange(seed).publicKey
        contents.topics = [TopicName.hosts]
        return CertificateChain(leaf: try contents.signed(by: fixture.issuerKeys), issuer: fixture.issuer)
    }

    private func announcement(_ chain: CertificateChain, version: String = "0.1.0", seed: UInt8 = 1) throws
        -> [UInt8]
    {
        var announcement = Announcement(
            topic: TopicID(name: TopicName.hosts, key: fixture.discoveryKey), certificate: chain.leaf,
            incarnation: 1, sequence: 1, timeToLive: .seconds(90), endpoints: [endpoint], versions: 1...1)
        announcement.extensions[KnownHost.versionKey] = Array(version.utf8)
        return try announcement.signed(by: TrustFixture.signing(seed))
    }

    private func feed(_ table: inout TopicTable, _ input: TopicTable.Input) -> [TopicTable.Effect] {
        var effects: [TopicTable.Effect] = []
        table.handle(input, at: now, effects: &effects)
        return effects
    }

    private func table() -> TopicTable {
        var table = TopicTable(ownUserID: 1000)
        _ = feed(&table, .trust(fixture.bundle, fixture.discoveryKey))
        for neighbour in [here, there] { _ = feed(&table, .neighbourCame(neighbour)) }
        return table
    }

    @Test("a host's announcement is kept, relayed and listed, and counts as no workload's")
    func heard() throws {
        var table = table()
        let (chain, bytes) = (try chain(), try announcement(try chain()))
        let certificates = NodeMessage.certificate(leaf: chain.leaf.encoded, issuer: chain.issuer.encoded)
        _ = feed(&table, .neighbourSaid(here, certificates))
        let effects = feed(&table, .neighbourSaid(here, .announcement(bytes)))
        #expect(effects.contains(.tell(there, .announcement(bytes))))
        let host = try #require(table.knownHostsWithPresence(at: now).first)
        #expect(host.name == "host-a" && host.endpoints == [endpoint] && host.version == "0.1.0")
        #expect(host.isHere && !host.isOwn && table.status.announcements == 0)
        let saved = effects.compactMap { if case .persistHosts(let bytes) = $0 { bytes } else { nil } }
        // The next node knows it, and not that it is here.
        var next = self.table()
        _ = feed(&next, .savedHosts(try #require(saved.first)))
        #expect(next.knownHostsWithPresence(at: now).map(\.isHere) == [false])
        #expect(next.knownHostsWithPresence(at: now).first?.endpoints == [endpoint])
    }

    @Test("this host's own announcement goes to all, and it is marked as its own")
    func own() throws {
        var table = table()
        let chain = try chain()
        let bytes = try announcement(chain)
        let effects = feed(&table, .announceHost(bytes, chain))
        for neighbour in [here, there] { #expect(effects.contains(.tell(neighbour, .announcement(bytes)))) }
        #expect(table.knownHostsWithPresence(at: now).map(\.isOwn) == [true])
        _ = feed(&table, .connected(client, userID: 1000))
        #expect(
            feed(&table, .message(client, .hosts)) == [
                .send(client, .hosts(table.knownHostsWithPresence(at: now)))
            ])
    }

    @Test("a former node's announcement that comes late doesn't undo an upgrade", arguments: [false, true])
    func late(isOwn: Bool) throws {
        var table = table()
        func relay(_ bytes: [UInt8], _ chain: CertificateChain) -> [TopicTable.Effect] {
            let certificates = NodeMessage.certificate(leaf: chain.leaf.encoded, issuer: chain.issuer.encoded)
            _ = feed(&table, .neighbourSaid(here, certificates))
            return feed(&table, .neighbourSaid(here, .announcement(bytes)))
        }
        let former = try chain(1, age: 60)
        let current = try chain(2, age: 30)
        let upgraded = try announcement(current, version: "0.2.0", seed: 2)
        _ = isOwn ? feed(&table, .announceHost(upgraded, current)) : relay(upgraded, current)
        _ = relay(try announcement(former), former)
        #expect(table.store?.hostAnnouncements.count == 2)
        #expect(table.knownHostsWithPresence(at: now).map(\.version) == ["0.2.0"])
    }

    @Test("a host of an older release is known by its connection, until after it has gone")
    func older() {
        var table = table()
        let keyID = [UInt8](repeating: 4, count: 16)
        _ = feed(&table, .hostIsLinked("old", issuerKeyID: keyID, true))
        #expect(table.knownHostsWithPresence(at: now).map(\.isHere) == [true])
        let effects = feed(&table, .hostIsLinked("old", issuerKeyID: keyID, false))
        #expect(effects.count == 1 && table.knownHostsWithPresence(at: now).map(\.isHere) == [false])
        #expect(table.knownHostsWithPresence(at: now).first?.version == "")
    }

    @Test("what neighbours ask each other becomes work for the shell")
    func questions() {
        var table = table()
        #expect(feed(&table, .neighbourSaid(here, .probe(port: 7400))) == [.probe(here, port: 7400)])
        #expect(
            feed(&table, .neighbourSaid(here, .probed(port: 7400, isReached: false)))
                == [.wasProbed(here, isReached: false, seenAt: nil)])
        #expect(
            feed(&table, .neighbourSaid(here, .renewal(request: [1]))) == [.renewIssuer(here, request: [1])])
        #expect(feed(&table, .neighbourSaid(here, .renewed(certificate: [2]))) == [.takeIssuer([2])])
        // Nobody else's business.
        #expect(feed(&table, .neighbourSaid(here, .reachable([endpoint]))) == [])
        #expect(feed(&table, .neighbourSaid(here, .hosts([]))) == [])
    }

    @Test("known hosts are limited in number, and the least recently seen is dropped")
    func limit() throws {
        var known = KnownHosts(domain: fixture.bundle.id)
        let keyID = [UInt8](repeating: 4, count: 16)
        for number in 0...Limits.registeredHostsMaximum {
            let time = now.wall + .seconds(UInt64(number))
            let isUpdate = known.recordHostSeen(KnownHost(name: "h\(number)", issuerKeyID: keyID, at: time))
            #expect(isUpdate)
        }
        #expect(known.hosts.count == Limits.registeredHostsMaximum)
        #expect(known.hosts["h0"] == nil && known.hosts["h1"] != nil)
        #expect(try KnownHosts(canonical: known.encoded()).hosts == known.hosts)
        let forgot = [known.removeHosts(issuers: [keyID]), known.removeHosts(issuers: [keyID])]
        #expect(forgot == [true, false] && known.hosts.isEmpty)
    }
}
