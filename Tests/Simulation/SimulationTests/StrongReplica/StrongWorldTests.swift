import Foundation
import ReplicatedState
import Testing

@testable import Simulator

@Suite("A strong state's replicas through crashes, cuts, pauses and clocks that step")
struct StrongWorldTests {
    private static let seeds: ClosedRange<UInt64> = Seeds.through(40, long: 10_000)

    @Test("clients see one state, and nothing that was answered is lost or happens twice")
    func seeds() {
        var counts = StrongWorld.Counts()
        for seed in Self.seeds {
            let scenario = StrongScenario(seed: seed)
            let outcome = scenario.run()
            counts += outcome.counts
            if let violation = outcome.violation {
                let small = scenario.shrunk()
                Issue.record("seed \(seed): \(violation)\n\(small.run().violation ?? "")\n\(small)")
                return
            }
        }
        print("\(Self.seeds.count) worlds of a strong state: \(counts)")
        guard Self.seeds.count > Seeds.few else { return }
        let worlds = Self.seeds.count
        #expect(counts.answered > 100 * worlds && counts.crashes > worlds && counts.leaderships > 2 * worlds)
    }

    /// Replicas without any clients of their own, two seconds after their start.
    func calm(_ replicas: Int = 3) -> StrongWorld {
        var scenario = StrongScenario(seed: 3)
        scenario.replicas = replicas
        scenario.hasWitness = false
        scenario.steps = []
        let world = StrongWorld(scenario)
        world.isQuiet = true
        world.run(until: world.after(2_000))
        return world
    }

    private func leaderships(_ world: StrongWorld) -> Int {
        world.replicas.reduce(0) { $0 + $1.leaderships }
    }

    @Test("a command that runs for seconds on any replica causes no election, but a stuck leader is replaced")
    func longCommands() throws {
        let world = calm()
        let before = leaderships(world)
        let leading = world.replicas.first { $0.isLeading }
        let leader = try #require(leading).index
        for index in [leader, (leader + 1) % 3, (leader + 2) % 3, leader] {
            world.perform(.work(index, milliseconds: 5_000))
            world.run(until: world.after(5_200))
        }
        // Both followers at once.
        for index in 0..<3 where index != leader { world.perform(.work(index, milliseconds: 5_000)) }
        world.run(until: world.after(5_200))
        #expect(leaderships(world) == before && world.violation == nil)
        #expect(world.ask(leader, [["INCR", "count"]])?.first?.text == "1")

        world.perform(.work(leader, milliseconds: 60_000))
        world.run(until: world.after(20_000))
        #expect(leaderships(world) > before)
        #expect(world.ask((leader + 1) % 3, [["INCR", "count"]])?.first?.text == "2")
    }

    @Test(
        "a value whose transfer outlasts the election timeout is replicated without a change of leader",
        arguments: [nil, 0, 1, 2] as [Int?])
    func largeValues(_ old: Int?) throws {
        let world = calm()
        // A session begins with each hello.
        if let old {
            world.oldReplicas = [old]
            for index in 0..<3 where index != old { world.part(old, index) }
            world.run(until: world.after(1_000))
        }
        world.bytesPerMillisecond = old == nil ? 3_000 : 30_000
        let before = leaderships(world)
        let value = String(repeating: "v", count: 3 << 19)
        for index in 0..<3 {
            let answer = world.ask(index, [["SET", "key\(index)", value]], events: 100_000)
            #expect(answer?.first?.text == "OK")
        }
        for index in 0..<3 {
            let lengths = world.ask(index, (0..<3).map { ["STRLEN", "key\($0)"] }, events: 100_000)
            #expect(lengths?.compactMap(\.text) == Array(repeating: String(value.utf8.count), count: 3))
        }
        #expect(leaderships(world) == before && world.violation == nil)
    }

    @Test("of two replicas the one that is left says what it waits for, until the other is back")
    func lostReplica() {
        let world = calm(2)
        world.run(until: world.after(11_000))
        #expect(world.replicas.map(\.trouble?.kind) == [.pair, .pair])
        world.perform(.crash(1, effects: 0, power: nil, down: 15_000))
        world.run(until: world.after(6_000))
        #expect(world.replicas[0].trouble?.kind == .minority)
        world.run(until: world.after(8_000))
        #expect(world.replicas[0].told.last?.contains("mesh state recover") == true)
        world.run(until: world.after(15_000))
        #expect(world.replicas.map(\.trouble?.kind) == [.pair, .pair])
        #expect(world.ask(0, [["INCR", "count"]])?.first?.text == "1")
    }

    @Test("the same seed gives the same run")
    func determinism() {
        let hashes = (UInt64(1)...4).map { StrongScenario(seed: $0, milliseconds: 2_000).run().hash }
        #expect(hashes == (UInt64(1)...4).map { StrongScenario(seed: $0, milliseconds: 2_000).run().hash })
    }
}
