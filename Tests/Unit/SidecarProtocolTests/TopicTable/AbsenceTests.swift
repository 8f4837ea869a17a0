import Identity
import Primitives
import Testing

@testable import NodeLogic
@testable import SidecarProtocol

@Suite("Hosts that others miss")
struct AbsenceTests {
    private let neighbour = TopicTable.NeighbourConnectionID(number: 1)
    private var fixture: TopicTableFixture

    init() throws {
        fixture = try TopicTableFixture()
        fixture.handle(.neighbourCame(neighbour, host: "between"))
    }

    private mutating func hear(_ word: HostWord) -> [TopicTable.Effect] {
        word.messages.flatMap { fixture.handle(.neighbourSaid(neighbour, $0)) }
    }

    private var here: [String] {
        fixture.table.knownHostsWithPresence(at: fixture.now).filter(\.isHere).map(\.name)
    }

    @Test("a host counts as gone once two others report it missing, until it announces itself again")
    mutating func witnesses() throws {
        let lost = try fixture.trust.host("lost", 3, nil)
        _ = hear(lost)
        _ = hear(try fixture.trust.host("a", 4, nil, misses: [lost]))
        _ = hear(try fixture.trust.host("a", 4, sequence: 2, nil, misses: [lost]))
        #expect(here == ["a", "lost"])
        _ = hear(try fixture.trust.host("b", 5, nil, misses: [lost]))
        #expect(here == ["a", "b"])
        _ = hear(try fixture.trust.host("lost", 3, sequence: 2, nil))
        // The reports of absence refer to the host's earlier announcement.
        _ = hear(try fixture.trust.host("b", 5, sequence: 2, nil, misses: [lost]))
        #expect(here == ["a", "b", "lost"])
    }

    @Test("absence reports about a host's earlier node don't apply to its restarted node")
    mutating func again() throws {
        let before = try fixture.trust.host("back", 3, nil)
        _ = hear(before)
        _ = fixture.advance(.seconds(10))
        _ = hear(try fixture.trust.host("back", 6, nil))
        for (name, seed) in [("a", UInt8(4)), ("b", 5)] {
            _ = hear(try fixture.trust.host(name, seed, nil, misses: [before]))
        }
        #expect(here == ["a", "b", "back"])
    }

    @Test("a host that hears that it is missed announces itself again, and not all the time")
    mutating func answers() throws {
        let own = try fixture.trust.host("own", 3, TopicBloomFilter())
        fixture.handle(.announceHost(own.bytes, own.chain))
        let answer = TopicTable.Effect.listen(TopicBloomFilter())
        #expect(hear(try fixture.trust.host("a", 4, TopicBloomFilter(), misses: [own])).contains(answer))
        let again = hear(try fixture.trust.host("a", 4, sequence: 2, TopicBloomFilter(), misses: [own]))
        #expect(!again.contains(answer))
        _ = fixture.advance(Limits.hostAnswerTimeout)
        let later = hear(try fixture.trust.host("a", 4, sequence: 3, TopicBloomFilter(), misses: [own]))
        #expect(later.contains(answer))
    }
}
