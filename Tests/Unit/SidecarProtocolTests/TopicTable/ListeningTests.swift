import Primitives
import SeededInput
import Testing

@testable import Identity
@testable import NodeLogic
@testable import SidecarProtocol

@Suite("Announcements go to those who listen")
struct ListeningTests {
    private let fixture: TrustFixture
    private let one = TopicTable.NeighbourConnectionID(number: 1)
    private let two = TopicTable.NeighbourConnectionID(number: 2)
    private let three = TopicTable.NeighbourConnectionID(number: 3)
    private let client = TopicTable.ClientConnectionID(number: 1)
    private let now = Now(monotonic: MonotonicTime(nanoseconds: 1 << 40), wall: TrustFixture.now)

    init() throws { fixture = try TrustFixture() }

    private func topic(_ name: String) -> TopicID {
        TopicID(name: "svc/default/\(name)", key: fixture.discoveryKey)
    }

    private func host(
        _ name: String, _ seed: UInt8, sequence: UInt64 = 1, _ topics: [String]?
    ) throws -> HostWord {
        try fixture.host(name, seed, sequence: sequence, topics.map { TopicBloomFilter($0.map(topic)) })
    }

    private func says(
        _ table: inout TopicTable, _ neighbour: TopicTable.NeighbourConnectionID,
        _ host: HostWord
    ) -> [TopicTable.Effect] {
        host.messages.flatMap { feed(&table, .neighbourSaid(neighbour, $0)) }
    }

    private func feed(
        _ table: inout TopicTable, _ input: TopicTable.Input,
        after duration: MonotonicTime.Duration = .seconds(0)
    ) -> [TopicTable.Effect] {
        var effects: [TopicTable.Effect] = []
        table.handle(
            input, at: Now(monotonic: now.monotonic + duration, wall: now.wall + duration), effects: &effects)
        return effects
    }

    private func table() -> TopicTable {
        var table = TopicTable(ownUserID: 1000)
        _ = feed(&table, .trust(fixture.bundle, fixture.discoveryKey))
        _ = feed(&table, .connected(client, userID: 1000))
        return table
    }

    private func serve(
        _ table: inout TopicTable, _ name: String, _ seed: UInt8, of number: UInt64 = 9
    ) throws -> (bytes: [UInt8], effects: [TopicTable.Effect]) {
        let leaf = try fixture.leaf(name, seed: seed)
        let announcement = try Announcement(
            topic: topic(name), certificate: leaf, incarnation: 1, sequence: 1, timeToLive: .seconds(90),
            endpoints: [Endpoint(IPAddress(v4: 0x0A00_0001), 4433)], versions: 1...1
        ).signed(by: TrustFixture.signing(seed))
        let server = TopicTable.ClientConnectionID(number: number + UInt64(seed))
        _ = feed(&table, .connected(server, userID: 1000))
        let effects = feed(
            &table,
            .message(
                server,
                .register(
                    NodeRegistration(
                        announcements: [announcement], leaf: leaf.encoded, issuer: fixture.issuer.encoded,
                        tombstone: Tombstone(certificate: leaf, incarnation: 1, sequence: 1)
                            .signed(by: TrustFixture.signing(seed)),
                        instanceDirectory: "/run/instance", launcherProcessID: 1))))
        return (announcement, effects)
    }

    @Test(
        "a neighbour gets announcements only for its topics, or all of them if it lists none, like earlier releases"
    )
    func neighbours() throws {
        var table = table()
        for (neighbour, name) in [(one, "one"), (two, "two"), (three, "three")] {
            _ = feed(&table, .neighbourCame(neighbour, host: name))
        }
        _ = says(&table, one, try host("one", 1, ["web"]))
        _ = says(&table, two, try host("two", 2, ["db"]))
        let (web, effects) = try serve(&table, "web", 3)
        #expect(effects.told(web) == [one, three])
        let ended = feed(&table, .processEnded(TopicTable.ClientConnectionID(number: 12)))
        let heard = ended.compactMap {
            if case .tell(let neighbour, .tombstone) = $0 { neighbour } else { nil }
        }
        #expect(Set(heard) == [one, two, three], "ends go to all")
    }

    @Test("a host that adds a topic gets its announcements at once, and once more after it reconnects")
    func later() throws {
        var table = table()
        _ = feed(&table, .neighbourCame(one, host: "one"))
        _ = says(&table, one, try host("one", 1, []))
        let (web, first) = try serve(&table, "web", 3)
        let (db, _) = try serve(&table, "db", 4)
        #expect(first.told(web) == [])
        let wanted = says(&table, one, try host("one", 1, sequence: 2, ["web"]))
        #expect(wanted.told(web) == [one] && wanted.told(db) == [])
        #expect(says(&table, one, try host("one", 1, sequence: 3, ["web"])).told(web) == [])
        _ = feed(&table, .neighbourLeft(one))
        let back = feed(&table, .neighbourCame(two, host: "one"))
        #expect(back.told(web) == [two] && back.told(db) == [])
        // The host's node has restarted, and forgotten what it was told.
        #expect(says(&table, two, try host("one", 5, ["web"])).told(web) == [two])
    }

    @Test("announcements that a distant host wants are sent to all neighbours")
    func behind() throws {
        var table = table()
        for (neighbour, name) in [(one, "one"), (two, "two")] {
            _ = feed(&table, .neighbourCame(neighbour, host: name))
            _ = says(&table, neighbour, try host(name, UInt8(neighbour.number), []))
        }
        let (web, first) = try serve(&table, "web", 3)
        #expect(first.told(web) == [])
        #expect(says(&table, one, try host("far", 7, ["web", "db"])).told(web) == [one, two])
        let (db, second) = try serve(&table, "db", 4)
        #expect(second.told(db) == [one, two])
    }

    @Test(
        "a host adds topics at once, drops them after minutes, and wants all for a neighbour that lists none"
    )
    func own() throws {
        var table = table()
        func wants(_ effects: [TopicTable.Effect]) -> TopicBloomFilter? {
            effects.compactMap { if case .listen(let topics) = $0 { topics } else { nil } }.last
        }
        func announce(_ sequence: UInt64, _ topics: [String]?) throws -> [TopicTable.Effect] {
            let own = try host("own", 6, sequence: sequence, topics)
            return feed(&table, .announceHost(own.bytes, own.chain))
        }
        _ = feed(&table, .message(client, .subscribe(topic("web"))))
        #expect(wants(try announce(1, [])) == TopicBloomFilter([topic("web")]))
        #expect(wants(try announce(2, ["web"])) == nil)
        let more = feed(&table, .message(client, .subscribe(topic("db"))))
        #expect(wants(more) == TopicBloomFilter([topic("web"), topic("db")]))
        _ = try announce(3, ["web", "db"])
        #expect(wants(feed(&table, .message(client, .unsubscribe(topic("web"))))) == nil)
        let next = try #require(table.nextDeadline)
        #expect(next <= now.monotonic + Limits.hostTopicsKept)
        #expect(
            wants(feed(&table, .deadline, after: Limits.hostTopicsKept)) == TopicBloomFilter([topic("db")]))

        _ = try announce(4, ["db"])
        _ = feed(&table, .neighbourCame(one, host: "old"))
        _ = feed(&table, .neighbourCame(two, host: "new"))
        _ = says(&table, two, try host("new", 2, []))
        #expect(wants(feed(&table, .deadline, after: .milliseconds(999))) == nil)
        #expect(wants(feed(&table, .deadline, after: .seconds(1))) == .everything)
    }

    @Test("any number of topics fits; none is missed, and few others are taken for one")
    func filter() throws {
        var random = SeededNumbers(state: 1)
        func topics(_ count: Int) -> [TopicID] {
            (0..<count).map { _ in TopicID((0..<16).map { _ in UInt8.random(in: 0...255, using: &random) })! }
        }
        let known = topics(100)
        let others = topics(10_000)
        let filter = try #require(TopicBloomFilter(TopicBloomFilter(known).bytes))
        #expect(known.allSatisfy(filter.contains))
        #expect(others.count(where: filter.contains) < 300)
        #expect(!TopicBloomFilter().contains(known[0]) && TopicBloomFilter.everything.contains(known[0]))
        #expect(TopicBloomFilter.everything.isSuperset(of: filter) && !filter.isSuperset(of: .everything))
        #expect(TopicBloomFilter([UInt8](repeating: 0, count: 127)) == nil)
        #expect(TopicBloomFilter([UInt8](repeating: 0, count: 129)) == nil)
    }
}

extension [TopicTable.Effect] {
    /// Neighbours that are told this announcement, in order.
    fileprivate func told(_ bytes: [UInt8]) -> [TopicTable.NeighbourConnectionID] {
        compactMap { effect in
            if case .tell(let neighbour, .announcement(bytes, _)) = effect { neighbour } else { nil }
        }.sorted { $0.number < $1.number }
    }
}
