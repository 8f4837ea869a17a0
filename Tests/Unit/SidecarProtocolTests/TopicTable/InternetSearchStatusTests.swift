import Primitives
import Testing

@testable import Identity
@testable import NodeLogic
@testable import SidecarProtocol

@Suite("Hosts that look for each other on the internet")
struct InternetSearchStatusTests {
    private func key(_ byte: UInt8) throws -> DiscoveryKey {
        try #require(DiscoveryKey([UInt8](repeating: byte, count: 32)))
    }

    @Test("the DHT meeting key depends on the domain and the day, and tolerates clock skew across midnight")
    func places() throws {
        let day: Int64 = 86_400
        func meets(_ one: Int64, _ other: Int64) throws -> Bool {
            let mine = try key(1).dhtKeysForTodayAndAdjacentDay(at: WallTime(seconds: one))
            let theirs = try key(1).dhtKeysForTodayAndAdjacentDay(at: WallTime(seconds: other))
            return [mine.today, mine.other].contains(theirs.today)
        }
        #expect(try meets(20_000 * day + 10, 20_000 * day + day - 10))
        #expect(try meets(20_000 * day - 10, 20_000 * day + 10))
        #expect(try meets(20_000 * day + 10, 20_000 * day - 10))
        #expect(try !meets(20_000 * day, 20_002 * day))
        let today = try key(1).dhtRendezvousKey(forDay: 20_000)
        #expect(today.count == 20)
        #expect(try today != key(2).dhtRendezvousKey(forDay: 20_000))
        #expect(try today != key(1).dhtRendezvousKey(forDay: 20_001))
    }

    @Test("a node's status round-trips with and without the internet search's figures")
    func status() throws {
        var status = NodeStatus(
            processID: 7, registrations: 0, subscriptions: 0, announcements: 0, tombstones: 0, certificates: 0
        )
        #expect(try NodeMessage(canonical: NodeMessage.status(status).encoded()) == .status(status))
        var search = DHTSearchStatus()
        search.problem = "no way out"
        search.searches = 1
        search.answered = 2
        search.kept = 3
        search.found = 4
        search.met = 5
        status.internet = search
        #expect(try NodeMessage(canonical: NodeMessage.status(status).encoded()) == .status(status))
    }

    @Test("a found address is dialled only while it is wanted, and never if it is this host's own")
    func found() {
        let now = MonotonicTime(nanoseconds: 0)
        var hood = NodeConnectionPlanner()
        #expect(hood.isMissingHosts)
        let own = Endpoint(IPAddress(v4: 0xCB00_7101), 7400)
        #expect(hood.updateOwnAddresses([own.address], endpoints: [own], at: now) == [])
        #expect(hood.setDiscoveredAddresses(["203.0.113.1:7400", "203.0.113.2:7400"], at: now) == [])
        #expect(hood.handleTimers(at: now) == [.dial("203.0.113.2:7400")])
        #expect(hood.setDiscoveredAddresses([], at: now) == [.drop("203.0.113.2:7400")])
        #expect(!hood.isDialTarget("203.0.113.2:7400"))
    }
}
