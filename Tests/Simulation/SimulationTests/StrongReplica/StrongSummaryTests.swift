import ReplicatedState
import Testing

@testable import Simulator

@Suite("Large changes of a strong state")
struct StrongSummaryTests {
    /// Three replicas with the keys of `LargeChangeTests`.
    private func filled() -> StrongWorld {
        var scenario = StrongScenario(seed: 3)
        scenario.replicas = 3
        scenario.hasWitness = false
        scenario.steps = []
        let world = StrongWorld(scenario)
        world.isQuiet = true
        world.run(until: world.after(2_000))
        #expect(world.ask(0, LargeChangeTests.filling, events: 100_000) != nil)
        world.run(until: world.after(500))
        return world
    }

    /// The bytes that the replicas send each other for a command, which must leave them equal.
    private func bytes(of words: [String], in world: StrongWorld) -> Int {
        let before = world.bytesCarried
        let digest = world.replicas[0].digest
        #expect(world.ask(1, [words], events: 100_000) != nil)
        world.run(until: world.after(50))
        #expect(world.replicas[0].digest != digest && Set(world.replicas.map(\.digest)).count == 1)
        return world.bytesCarried - before
    }

    @Test("a large change is logged as a small summary entry, which is replayed after a restart")
    func short() {
        let world = filled()
        for words in [
            ["RENAME", "hash", "new"], ["COPY", "zset", "set", "REPLACE"], ["MOVE", "set", "1"],
            ["LTRIM", "list", "-10", "-1"], ["ZREMRANGEBYRANK", "zset", "0", "-1"],
            ["COPY", "new", "new", "DB", "3"], ["FLUSHDB"],
        ] {
            #expect(bytes(of: words, in: world) < 1_500, "\(words)")
        }
        let digest = world.replicas[0].digest
        for index in 0..<3 { world.perform(.crash(index, effects: 0, power: 1, down: 100)) }
        world.run(until: world.after(3_000))
        #expect(world.replicas.allSatisfy { $0.digest == digest } && world.violation == nil)
    }

    @Test("beside a replica of the first release the change is listed")
    func besideOld() {
        let world = filled()
        world.oldReplicas = [2]
        for index in 0..<2 { world.part(2, index) }
        world.run(until: world.after(1_000))
        #expect(bytes(of: ["RENAME", "hash", "new"], in: world) > 8_000)
    }

    @Test("a replica that comes back as one of the first release gets a snapshot in place of such an entry")
    func laterOld() {
        let world = filled()
        world.perform(.crash(2, effects: 0, power: nil, down: 2_000))
        world.run(until: world.after(1_000))
        #expect(world.ask(0, [["RENAME", "hash", "new"]], events: 100_000)?.first?.text == "OK")
        world.oldReplicas = [2]
        let before = world.bytesCarried
        world.run(until: world.after(4_000))
        #expect(Set(world.replicas.map(\.digest)).count == 1 && world.violation == nil)
        #expect(world.bytesCarried - before > 30_000)
    }
}
