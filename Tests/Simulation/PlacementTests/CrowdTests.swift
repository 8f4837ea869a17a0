// Domains of more than five hosts, where few watch each one, and overload.

import Identity
import Placement
import Primitives
import Simulator
import Testing
import Workloads

@Suite("Many hosts")
struct CrowdTests {
    /// Each host runs one workload.
    private func world(_ hosts: Int, earlier: [Int] = [], seed: UInt64 = 1) throws -> PlacementWorld {
        var capacity = PlacementSettings.ResourceRequest()
        (capacity.memory, capacity.processors) = (64 << 30, 64_000)
        var world = PlacementWorld(hosts: hosts, seed: seed, capacity: capacity)
        for index in earlier { world.hosts[index].isEarlier = true }
        world.spread(
            try (0..<hosts).map {
                SchedulingSpec(workload: try WorkloadName(namespace: "default", name: "w\($0)"), version: 1)
            })
        world.run(for: .seconds(6))
        return world
    }

    private func dead(for index: Int, in world: PlacementWorld) -> [Int] {
        world.hosts.indices.filter { !world.hosts[index].placer.isAlive(world.hosts[$0].name, at: world.now) }
    }

    @Test(
        "idle heartbeat traffic per host barely grows from 10 to 100 hosts, and lost instances are replaced once"
    )
    func loss() throws {
        // For the full size, run: PlacementProbe loss 10000 1000 1.
        let (few, many) = (
            try PlacementLoss(20, hosts: 10, seed: 1), try PlacementLoss(200, hosts: 100, seed: 1)
        )
        #expect(many.idleBytes * 10 <= few.idleBytes * 12, "\(many.idleBytes), \(few.idleBytes)")
        #expect(try #require(many.healed) <= .seconds(10))
        #expect(many.tally.starts == 20 && many.tally.ends == 0, "\(many.tally.starts)")
    }

    @Test(
        "all hosts know of a death within 3.5 s, and of the return within 2 s", arguments: [[], [3, 4, 9]])
    func death(earlier: [Int]) throws {
        for seed: UInt64 in 1...10 {
            var world = try world(12, earlier: earlier, seed: seed)
            let lost = Int(seed)
            world.crash(lost)
            world.run(for: .milliseconds(3_500))
            for index in world.hosts.indices where index != lost {
                #expect(dead(for: index, in: world) == [lost], "seed \(seed), h\(index)")
            }
            world.run(for: .seconds(20))
            #expect(
                world.shortcomings.isEmpty && world.tally.starts == 1, "seed \(seed): \(world.shortcomings)")
            world.restart(lost, begun: 5_000)
            world.run(for: .seconds(2))
            #expect(world.hosts.indices.allSatisfy { dead(for: $0, in: world).isEmpty }, "seed \(seed)")
        }
    }

    @Test("a host that misses the report of a death finds it out by asking in turn")
    func lostReport() throws {
        var world = try world(12)
        world.crash(5)
        world.lossPerMille = 1_000
        for index in world.hosts.indices where index != 5 { world.pause(index, for: .seconds(3)) }
        world.run(for: .seconds(3))
        world.lossPerMille = 0
        world.run(for: .seconds(60))
        #expect(world.hosts.indices.allSatisfy { $0 == 5 || dead(for: $0, in: world) == [5] })
        #expect(world.shortcomings.isEmpty, "\(world.shortcomings)")
    }

    @Test("a host that is cut off starts nothing for 15 s, and sees all others again when the cut ends")
    func cutOff() throws {
        var world = try world(30)
        world.cut(world.hosts.indices.map { $0 == 7 ? 1 : 0 })
        world.run(for: .seconds(15))
        #expect(dead(for: 7, in: world).count == 29 && world.hosts[7].programs.count == 1)
        #expect(world.tally.starts == 1)
        world.heal()
        world.run(for: .seconds(3))
        #expect(world.hosts.indices.allSatisfy { dead(for: $0, in: world).isEmpty })
        world.run(for: .seconds(3))
        #expect(world.shortcomings.isEmpty && world.tally.starts == 1, "\(world.shortcomings)")
    }

    @Test("the work of half of the hosts is replaced one host after the other")
    func half() throws {
        var world = try world(20)
        for index in 0..<10 { world.crash(index) }
        world.run(for: .seconds(15))
        // The first verdicts may come before the reports of the others.
        #expect(world.tally.starts <= 2, "\(world.tally.starts)")
        #expect(dead(for: 19, in: world) == Array(0..<10))
        world.run(for: .seconds(20))
        #expect((2...8).contains(world.tally.starts), "\(world.tally.starts)")
        world.run(for: .seconds(50))
        #expect(world.shortcomings.isEmpty && world.tally.starts == 10, "\(world.shortcomings)")
    }

    @Test("a pause doesn't bring a dead host's assignments back, which would end their replacements")
    func pause() throws {
        var world = try world(3)
        world.crash(0)
        world.run(for: .seconds(10))
        for index in 1...2 { world.pause(index, for: .seconds(4)) }
        world.run(for: .seconds(20))
        #expect(world.tally.starts == 1 && world.tally.ends == 0, "\(world.tally.reasons)")
    }

    @Test("random histories of six to ten hosts converge, without duplicate instances or overbooked hosts")
    func histories() throws {
        for seed: UInt64 in 1...40 {
            let history = try PlacementHistory(seed: seed, leastHosts: 6)
            #expect(history.healed != nil, "seed \(seed): \(history.world.shortcomings.prefix(5))")
            #expect(
                history.world.tally.overbooked.isEmpty && history.world.tally.doubled.isEmpty, "seed \(seed)")
        }
    }

    @Test(
        "starved hosts start little and soon catch up, where the rules of 0.2.0 feed the overload",
        arguments: [2, 8])
    func starved(perMille: Int) throws {
        var worlds = try [true, false].map {
            try CrowdWorld(hosts: 20, workloads: 12, isGuarded: $0, seed: 1)
        }
        for index in worlds.indices {
            worlds[index].run(seconds: 60, perMille: perMille)
            // Enough for an idle host by either rules.
            worlds[index].run(seconds: 30, perMille: 50)
        }
        let (guarded, former) = (worlds[0], worlds[1])
        #expect(guarded.instances.allSatisfy { $0 == 1 } && guarded.starts <= 15, "\(guarded.starts)")
        #expect(guarded.waitingInputs < 100, "\(guarded.waitingInputs)")
        #expect(
            former.waitingInputs > 10_000, "\(former.waitingInputs)")
        #expect(former.repairs > 20 * guarded.repairs, "\(former.repairs), \(guarded.repairs)")
    }
}
