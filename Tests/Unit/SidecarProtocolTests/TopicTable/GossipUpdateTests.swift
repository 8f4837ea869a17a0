import Overlay
import Primitives
import Testing

@testable import Identity
@testable import NodeLogic
@testable import SidecarProtocol

@Suite("Updates in a domain of many hosts")
struct GossipUpdateTests {
    private typealias Neighbour = TopicTable.NeighbourConnectionID
    private let fixture: TrustFixture
    private let now = Now(monotonic: MonotonicTime(nanoseconds: 1 << 40), wall: TrustFixture.now)
    private let sums = NodeMessage.overlay(.sums([UInt64](repeating: 0, count: Limits.inventoryParts)))

    init() throws { fixture = try TrustFixture() }

    /// A table that knows `count` hosts besides its own.
    private func table(hosts count: Int) throws -> TopicTable {
        var table = TopicTable(ownUserID: 1000)
        _ = feed(&table, .trust(fixture.bundle, fixture.discoveryKey))
        let own = try fixture.host("own", 100, TopicBloomFilter())
        _ = feed(&table, .announceHost(own.bytes, own.chain))
        let first = Neighbour(number: 1)
        _ = feed(&table, .neighbourCame(first, host: "h0"))
        for number in 0..<count {
            let host = try fixture.host("h\(number)", UInt8(number + 1), TopicBloomFilter())
            for message in host.messages { _ = feed(&table, .neighbourSaid(first, message)) }
        }
        return table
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

    private func announcements(_ effects: [TopicTable.Effect], to neighbour: Neighbour) -> Int {
        effects.count { if case .tell(neighbour, .announcement) = $0 { true } else { false } }
    }

    @Test("with up to 20 hosts, a new neighbour gets all announcements at once")
    func small() throws {
        var table = try table(hosts: Limits.hostsAllConnected - 1)
        let two = Neighbour(number: 2)
        let told = feed(&table, .neighbourCame(two, host: "h1"))
        #expect(announcements(told, to: two) == Limits.hostsAllConnected)
        #expect(announcements(feed(&table, .neighbourSaid(two, sums)), to: two) == 0)
    }

    @Test(
        "beyond 20 hosts, a neighbour that sends digests gets only what it lacks, and any other gets everything"
    )
    func large() throws {
        var table = try table(hosts: Limits.hostsAllConnected)
        let all = Limits.hostsAllConnected + 1
        let new = Neighbour(number: 2)
        let old = Neighbour(number: 3)
        let silent = Neighbour(number: 4)
        let same = Neighbour(number: 5)
        for (neighbour, host) in [(new, "h1"), (old, "h2"), (silent, "h3"), (same, "h4")] {
            let told = feed(&table, .neighbourCame(neighbour, host: host))
            #expect(announcements(told, to: neighbour) == 1, "its own host")
        }
        // The neighbour `new` has restarted.
        #expect(announcements(feed(&table, .neighbourSaid(new, sums)), to: new) == all)
        #expect(announcements(feed(&table, .neighbourSaid(new, sums)), to: new) == 0, "once")
        #expect(announcements(feed(&table, .neighbourSaid(old, .probe(port: 1))), to: old) == all)
        // The neighbour `same` was connected a moment ago.
        let held = feed(&table, .neighbourCame(Neighbour(number: 6), host: "h5")).compactMap { effect in
            if case .tell(_, .overlay(.sums(let sums))) = effect { sums } else { nil }
        }
        #expect(feed(&table, .neighbourSaid(same, .overlay(.sums(try #require(held.first))))).isEmpty)
        let late = feed(&table, .deadline, after: Limits.hostSilenceTimeout)
        #expect(announcements(late, to: silent) == all && announcements(late, to: same) == 0)
    }

    @Test("an update is pushed to a few neighbours, and the others get its id and may request it")
    func lazily() throws {
        var table = try table(hosts: Limits.hostsAllConnected)
        let neighbours = (2..<12).map { Neighbour(number: UInt64($0)) }
        for neighbour in neighbours {
            _ = feed(&table, .neighbourCame(neighbour, host: "h\(neighbour.number)"))
            _ = feed(&table, .neighbourSaid(neighbour, sums))
        }
        let host = try fixture.host("h1", 2, sequence: 2, TopicBloomFilter())
        let told = feed(&table, .neighbourSaid(Neighbour(number: 1), .announcement(host.bytes)))
        let pushed = neighbours.filter { announcements(told, to: $0) == 1 }
        #expect(pushed.count == Limits.gossipPushesMaximum)
        let id = AnnouncementStore.gossipUpdateID(of: host.bytes)
        // The announcement only renews a known one, so the digests for the others can wait.
        #expect(feed(&table, .deadline, after: Limits.gossipDigestDuration).isEmpty)
        let digests = feed(&table, .deadline, after: Limits.gossipRenewalDigestDuration)
        let named = neighbours.filter { digests.contains(.tell($0, .overlay(.have([id])))) }
        try #require(Set(named + pushed) == Set(neighbours) && named.count + pushed.count == neighbours.count)
        let answer = feed(&table, .neighbourSaid(named[0], .overlay(.want([id]))))
        #expect(answer.last == .tell(named[0], .announcement(host.bytes)))
        #expect(
            feed(&table, .neighbourSaid(named[0], .overlay(.want([7])))) == [
                .tell(named[0], .overlay(.lack([7])))
            ])
    }

    @Test("a node can supply the updates that it restored from disk, also after its trust bundle has changed")
    func restored() throws {
        var earlier = try TopicTableFixture()
        let web = earlier.connect(1)
        earlier.send(.register(try earlier.registration()), from: web)
        var table = try table(hosts: Limits.hostsAllConnected)
        _ = feed(&table, .saved(earlier.handle(.processEnded(web)).persisted))
        for number in 2...3 as ClosedRange<UInt64> {
            let neighbour = Neighbour(number: number)
            _ = feed(&table, .neighbourCame(neighbour, host: "h\(number)"))
            let offered = feed(&table, .neighbourSaid(neighbour, sums)).flatMap { effect -> [UpdateID] in
                if case .tell(neighbour, .overlay(.have(let ids))) = effect { ids } else { [] }
            }
            try #require(offered.count == 1)
            let answer = feed(&table, .neighbourSaid(neighbour, .overlay(.want(offered))))
            #expect(answer.contains { if case .tell(neighbour, .tombstone) = $0 { true } else { false } })
            _ = feed(&table, .trust(fixture.bundle, fixture.discoveryKey))
        }
    }

    @Test("a neighbour that floods requests or advertises bogus ids is replaced, and the others stay")
    func faults() throws {
        for isAsking in [true, false] {
            var table = try table(hosts: Limits.hostsAllConnected)
            let bad = Neighbour(number: 2)
            let good = Neighbour(number: 3)
            for (neighbour, host) in [(bad, "h1"), (good, "h2")] {
                _ = feed(&table, .neighbourCame(neighbour, host: host))
                _ = feed(&table, .neighbourSaid(neighbour, sums))
            }
            var replaced: Set<Neighbour> = []
            var sent = 0
            for round in 0..<120 {
                let ids = (0..<200).map { UInt64(round * 200 + $0 + 1) }
                let duration = MonotonicTime.Duration.milliseconds(UInt64(round) * 50)
                let word = NodeMessage.overlay(isAsking ? .want(ids) : .have(ids))
                var effects = feed(&table, .neighbourSaid(bad, word), after: duration)
                effects += feed(&table, .deadline, after: duration)
                for case .tell(bad, .overlay(.want(let ids))) in effects {
                    effects += feed(&table, .neighbourSaid(bad, .overlay(.lack(ids))), after: duration)
                }
                for effect in effects {
                    switch effect {
                    case .replace(let neighbour, _): replaced.insert(neighbour)
                    case .tell(bad, let message): sent += message.encoded().count
                    default: break
                    }
                }
            }
            #expect(replaced == [bad], "\(isAsking)")
            #expect(sent < 1 << 20)
        }
    }
}
