import Identity
import Primitives
import SidecarLogic
import SidecarProtocol
import Simulator
import Testing
import Workloads

/// Sidecars that don't reach each other, and hosts that reach both.
@Suite struct DetourTests {
    private static let relays = (1...6).map { Endpoint(IPAddress(v4: 0x0A00_0000 + UInt32($0)), 7400) }

    private static func replica() -> WorkloadConfiguration {
        var configuration = WorkloadConfiguration(workload: MeetExchangeCutTests.name("kv"))
        configuration.consistency = .eventual
        return configuration
    }

    /// Each sidecar sends the other a message every second, as replicas do.
    ///
    /// - Returns: whether both heard the other in the last second.
    private static func speak(_ world: World, _ pair: [Int], for seconds: Int) -> Bool {
        var heard = [0, 0]
        for _ in 0..<seconds {
            let before = pair.map { world.sidecars[$0].stateMessages.count }
            for (index, other) in [(pair[0], pair[1]), (pair[1], pair[0])] {
                world.hand(.replicate([7], to: world.sidecars[other].instance), to: index)
            }
            world.run(for: .seconds(1))
            heard = zip(pair, before).map { world.sidecars[$0].stateMessages.count - $1 }
        }
        return heard.allSatisfy { $0 > 0 }
    }

    @Test(
        "replicas whose path ends without a word hear each other again by a third host, by another one when that ends, and directly once they may",
        arguments: Seeds.through(20))
    func replicas(seed: UInt64) {
        let world = World(seed: seed)
        let pair = ["a", "b"].map { world.launch(Self.replica(), host: $0) }
        // Only the last two know both; the others know nothing of the callee.
        for index in pair { world.hand(.detours(Self.relays), to: index) }
        for relay in Self.relays.suffix(2) { world.relays[relay] = Set(pair) }
        #expect(Self.speak(world, pair, for: 10))
        world.partitioned = [Set(pair)]
        #expect(Self.speak(world, pair, for: 12))
        #expect(world.sidecars[pair[0]].core.status.peers.allSatisfy { $0.path == .relayed })
        let used = world.sidecars[pair[0]].relaysInUse
        #expect(used.count == 1)
        for relay in used { world.relays[relay] = nil }
        #expect(Self.speak(world, pair, for: 16))
        #expect(world.sidecars[pair[0]].relaysInUse.isDisjoint(with: used))
        world.partitioned = []
        #expect(Self.speak(world, pair, for: 60))
        #expect(world.sidecars[pair[0]].core.status.peers.map(\.path) == [.direct])
    }

    @Test(
        "a caller that never reached its callee's host calls it through one that reaches both",
        arguments: Seeds.through(20))
    func callers(seed: UInt64) throws {
        let world = World(seed: seed)
        let web = world.launch(MeetExchangeCutTests.server(), host: "a")
        let client = world.launch(MeetExchangeCutTests.client(), host: "b")
        world.partitioned = [[web, client]]
        world.hand(.detours(Self.relays), to: client)
        world.relays[Self.relays[5]] = [web, client]
        _ = try MeetExchangeCutTests.dial(world, client)
        world.run(for: .seconds(10))
        try #require(try MeetExchangeCutTests.dial(world, client) != nil)
        world.run(for: .seconds(1))
        #expect(world.sidecars[web].bytesReceived > 100_000)
        #expect(world.violations.isEmpty)
    }

    @Test("instances of one host never ask others to pass a call on")
    func ownHost() throws {
        let world = World(seed: 1)
        let web = world.launch(MeetExchangeCutTests.server())
        let client = world.launch(MeetExchangeCutTests.client())
        world.partitioned = [[web, client]]
        world.hand(.detours(Self.relays), to: client)
        for relay in Self.relays { world.relays[relay] = [web, client] }
        #expect(try MeetExchangeCutTests.dial(world, client) == nil)
        world.run(for: .seconds(10))
        #expect(
            try MeetExchangeCutTests.dial(world, client) == nil && world.sidecars[client].relaysInUse.isEmpty)
    }
}
