import Primitives
import Testing

@testable import Identity
@testable import NodeLogic
@testable import SidecarProtocol
@testable import Workloads

@Suite("Whom a node meets")
struct NeighbourhoodTests {
    private let one = TopicTable.NeighbourConnectionID(number: 1)
    private let two = TopicTable.NeighbourConnectionID(number: 2)

    private func time(_ milliseconds: UInt64) -> MonotonicTime {
        MonotonicTime(nanoseconds: milliseconds * 1_000_000)
    }

    private func endpoint(_ number: UInt32) -> Endpoint {
        Endpoint(IPAddress(v4: 0x0A4F_0000 + number), 7400)
    }

    private func host(_ name: String, at endpoints: [Endpoint]) -> KnownHost {
        KnownHost(
            name: name, issuerKeyID: [UInt8](repeating: 4, count: 16), endpoints: endpoints,
            at: WallTime(seconds: 1))
    }

    private func hood(seeds: [String] = [], _ discover: String...) -> NodeConnectionPlanner {
        var hood = NodeConnectionPlanner()
        #expect(
            hood.applyConfiguration(NodeConfiguration(seeds: seeds, discover: discover), at: time(0)) == [])
        return hood
    }

    /// A dial that led nowhere, or a connection that has ended.
    private func part(
        _ hood: inout NodeConnectionPlanner, _ link: TopicTable.NeighbourConnectionID? = nil,
        _ address: String = "a:1",
        at now: MonotonicTime, because reason: String = "refused", chance: UInt64 = 0
    ) -> [NodeConnectionPlanner.Effect] {
        hood.handleConnectionEnded(link, dialledAddress: address, because: reason, at: now, jitter: chance)
    }

    @Test("a seed is dialled at once, and again after pauses that double up to a limit")
    func pauses() {
        var hood = hood(seeds: ["a:1"])
        #expect(hood.handleTimers(at: time(0)) == [.dial("a:1")])
        var now = time(0)
        var pauses: [UInt64] = []
        for attempt in 0..<9 {
            let told = part(&hood, at: now)
            #expect(told == (attempt == 0 ? [.tell("a:1", problem: "refused")] : []))
            let next = hood.nextDeadline ?? now
            #expect(hood.handleTimers(at: MonotonicTime(nanoseconds: next.nanoseconds - 1)) == [])
            #expect(hood.handleTimers(at: next) == [.dial("a:1")])
            pauses.append((next - now).milliseconds)
            now = next
        }
        #expect(pauses == [100, 200, 400, 800, 1_600, 3_200, 6_400, 10_000, 10_000])
        #expect(
            hood.handleConnectionEstablished(one, "a", dialledAddress: "a:1", localAddress: nil, at: now)
                == [])
        now = now + .seconds(60)
        _ = part(&hood, one, at: now, chance: 255)
        let pause = (hood.nextDeadline ?? now) - now
        #expect(pause > .milliseconds(75) && pause < .milliseconds(76), "by chance up to a quarter less")
    }

    @Test("a peer that closes each connection at once is redialled with backoff, until a connection lasts")
    func refused() {
        var hood = hood(seeds: ["a:1"])
        var now = time(0)
        _ = hood.handleTimers(at: now)
        var pauses: [UInt64] = []
        for lasts: UInt64 in [999, 0, 0, 1_000, 0] {
            _ = hood.handleConnectionEstablished(one, "a", dialledAddress: "a:1", localAddress: nil, at: now)
            now = now + .milliseconds(lasts)
            _ = part(&hood, one, at: now, because: "removed")
            let next = hood.nextDeadline ?? now
            pauses.append((next - now).milliseconds)
            #expect(hood.handleTimers(at: next) == [.dial("a:1")])
            now = next
        }
        #expect(pauses == [100, 200, 400, 100, 100])
    }

    @Test("an address that is no longer wanted is dropped, and dialled again where it is wanted again")
    func dropped() {
        var hood = hood(seeds: ["a:1", "b:1"])
        #expect(hood.handleTimers(at: time(0)) == [.dial("a:1"), .dial("b:1")])
        _ = part(&hood, nil, "b:1", at: time(0))
        // The first seed is connected, the other waits for its turn.
        #expect(hood.applyConfiguration(NodeConfiguration(), at: time(1)) == [.drop("a:1")])
        #expect(!hood.isDialTarget("a:1") && hood.nextDeadline == nil)
        // The seed's connection is still being closed.
        #expect(hood.applyConfiguration(NodeConfiguration(seeds: ["a:1"]), at: time(2)) == [])
        #expect(hood.nextDeadline == nil)
        _ = part(&hood, at: time(5))
        #expect(hood.handleTimers(at: time(105)) == [.dial("a:1")])
    }

    @Test("a host's endpoints are dialled in quick succession until either side connects")
    func places() {
        var hood = hood("hosts")
        // Of two hosts that look for each other the one whose name comes first begins.
        var own = host("0", at: [endpoint(9)])
        own.isOwn = true
        let loopback = Endpoint(IPAddress(v4: 0x7F00_0001), 7400)
        _ = hood.updateOwnAddresses([endpoint(9).address], endpoints: [endpoint(9)], at: time(0))
        _ = hood.updateKnownHosts(
            [host("a", at: [endpoint(1), endpoint(2), endpoint(9), loopback]), own], at: time(0))
        #expect(hood.handleTimers(at: time(0)) == [.dial("\(endpoint(1))")])
        #expect(hood.handleTimers(at: time(300)) == [.dial("\(endpoint(2))")])
        #expect(
            hood.handleConnectionEstablished(
                one, "a", dialledAddress: "\(endpoint(2))", localAddress: nil, at: time(301)) == [
                    .drop("\(endpoint(1))")
                ])
        #expect(hood.nextDeadline == nil)
        _ = part(&hood, nil, "\(endpoint(1))", at: time(302))
        // The other host has connected to this host, too, and then the first connection ends.
        #expect(
            hood.handleConnectionEstablished(two, "a", dialledAddress: nil, localAddress: nil, at: time(303))
                == [])
        _ = part(&hood, one, "\(endpoint(2))", at: time(400))
        #expect(hood.nextDeadline == nil, "it is connected")
        _ = hood.handleConnectionEnded(two, dialledAddress: nil, because: "gone", at: time(500))
        #expect(hood.handleTimers(at: time(500)) == [.dial("\(endpoint(1))")])
    }

    @Test(
        "connections by an address that is gone are closed, and announcements go to those nearby while a host is missing"
    )
    func moved() {
        var hood = hood("hosts", "lan")
        let here = endpoint(9).address
        let there = endpoint(8).address
        _ = hood.updateOwnAddresses([here], endpoints: [endpoint(9)], at: time(0))
        _ = hood.updateKnownHosts([host("a", at: [])], at: time(0))
        #expect(hood.handleTimers(at: time(2_000)) == [.announceOnLAN])
        #expect(
            hood.handleTimers(at: time(5_999)) == [] && hood.handleTimers(at: time(6_000)) == [.announceOnLAN]
        )
        #expect(
            hood.handleConnectionEstablished(
                one, "a", dialledAddress: nil, localAddress: here, at: time(7_000)) == [])
        #expect(hood.nextDeadline == nil)
        let loopback = IPAddress(v4: 0x7F00_0001)
        _ = hood.handleConnectionEstablished(
            two, "b", dialledAddress: nil, localAddress: loopback, at: time(7_000))
        #expect(
            hood.updateOwnAddresses([there], endpoints: [endpoint(8)], at: time(8_000)) == [
                .part(one, because: "this host no longer has the address \(here)")
            ])
        _ = hood.handleConnectionEnded(one, dialledAddress: nil, because: "closed", at: time(8_000))
        #expect(hood.handleTimers(at: time(10_000)) == [.announceOnLAN])
    }
}
