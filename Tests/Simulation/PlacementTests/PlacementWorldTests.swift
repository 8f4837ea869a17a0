// Hosts that place work among themselves: what users of other schedulers have reported, and random histories.

import Identity
import Placement
import Primitives
import Simulator
import Testing
import Workloads

@Suite("Placement among hosts")
struct PlacementWorldTests {
    private func capacity(gibibytes: UInt64, processors: UInt64) -> PlacementSettings.ResourceRequest {
        var reserve = PlacementSettings.ResourceRequest()
        reserve.memory = gibibytes << 30
        reserve.processors = processors * 1_000
        return reserve
    }

    private func world(_ hosts: Int, seed: UInt64 = 1) -> PlacementWorld {
        var world = PlacementWorld(
            hosts: hosts, seed: seed, capacity: capacity(gibibytes: 64, processors: 64))
        world.run(for: .seconds(1))
        return world
    }

    private func spec(_ name: String, instances: UInt64 = 1, version: UInt64 = 1) throws -> SchedulingSpec {
        var spec = SchedulingSpec(
            workload: try WorkloadName(namespace: "default", name: name), version: version)
        spec.placement.count = .number(instances)
        spec.placement.reserve = capacity(gibibytes: 1, processors: 1)
        return spec
    }

    @Test("many placements in a second: no host over its reservation, the fullest at most 1.3 times the mean")
    func burst() throws {
        // For the full size, run: PlacementProbe burst 500 20 1.
        let burst = try PlacementBurst(120, hosts: 12, seed: 1)
        #expect(burst.world.shortcomings.isEmpty, "\(burst.world.shortcomings.prefix(5))")
        #expect(burst.world.tally.overbooked.isEmpty)
        #expect(burst.world.tally.starts == 120 && burst.world.tally.ends == 0)
        #expect(burst.fullest <= 130, "\(burst.world.hosts.map(\.programs.count))")
    }

    @Test("50 instances at once are 50 starts and no end, evenly spread")
    func instances() throws {
        var world = world(5)
        world.apply(try spec("web", instances: 50), on: 0)
        world.run(for: .seconds(5))
        #expect(world.shortcomings.isEmpty, "\(world.shortcomings.prefix(5))")
        #expect(world.tally.starts == 50 && world.tally.ends == 0)
        #expect(world.hosts.allSatisfy { (9...11).contains($0.programs.count) })
    }

    @Test("a host dies, and what it ran starts elsewhere within 3.5 s")
    func death() throws {
        var world = world(3)
        world.apply(try spec("web"), on: 0)
        world.run(for: .seconds(1))
        let index = try #require(world.hosts.firstIndex { !$0.programs.isEmpty })
        world.crash(index)
        world.run(for: .milliseconds(3_500))
        #expect(world.shortcomings.isEmpty && world.tally.starts == 2, "\(world.shortcomings)")
    }

    @Test("hosts that join while work runs start and end nothing, and take it over when the first one dies")
    func joins() throws {
        for seed: UInt64 in 1...20 {
            var world = world(1, seed: seed)
            for name in ["a", "b"] { world.apply(try spec(name, instances: 2), on: 0) }
            for _ in 0..<2 {
                world.run(for: .milliseconds(seed * 100))
                world.join()
            }
            world.run(for: .seconds(10))
            #expect(world.tally.starts == 4 && world.tally.ends == 0, "seed \(seed): \(world.tally)")
            world.crash(0)
            world.run(for: .seconds(6))
            #expect(world.shortcomings.isEmpty, "seed \(seed): \(world.shortcomings)")
        }
    }

    @Test("a partition stops no running instance, and duplicates are removed once it heals")
    func cut() throws {
        for seed: UInt64 in 1...20 {
            var world = world(4, seed: seed)
            for name in ["a", "b", "c"] { world.apply(try spec(name, instances: 2), on: 0) }
            world.run(for: .seconds(2))
            let before = world.hosts.map { Set($0.programs.keys) }
            world.cut([0, 0, 1, 1])
            world.run(for: .seconds(20))
            #expect(world.tally.ends == 0 && world.tally.starts == 12)
            world.heal()
            world.run(for: .seconds(5))
            #expect(world.shortcomings.isEmpty, "\(world.shortcomings)")
            #expect(world.hosts.map { Set($0.programs.keys) } == before)
        }
    }

    @Test("two files of different content, applied on both sides of a cut, become one")
    func applies() throws {
        var world = world(4)
        world.cut([0, 0, 1, 1])
        world.apply(try spec("web", instances: 2, version: 1), on: 0)
        world.apply(try spec("web", instances: 3, version: 2), on: 3)
        world.run(for: .seconds(10))
        world.heal()
        world.run(for: .seconds(15))
        #expect(world.shortcomings.isEmpty, "\(world.shortcomings)")
    }

    @Test("a workload that fails to start on a host with a full disk is run by another host")
    func sick() throws {
        for sick in 0..<3 {
            var world = world(3)
            world.hosts[sick].isSick = true
            for name in ["a", "b", "c", "d"] { world.apply(try spec(name), on: 0) }
            world.run(for: .seconds(5))
            #expect(world.shortcomings.isEmpty, "\(world.shortcomings)")
            #expect(world.hosts[sick].programs.isEmpty)
        }
    }

    @Test("a drained host hands over only what is ready elsewhere, and a cordoned one takes nothing")
    func drain() throws {
        var world = world(3)
        world.apply(try spec("web", instances: 3), on: 0)
        world.run(for: .seconds(1))
        world.hosts[1].facts.duty = .cordoned
        world.hosts[2].facts.duty = .drained
        world.startDuration = .seconds(2)
        world.run(for: .milliseconds(1_900))
        #expect(world.hosts[2].programs.count == 1 && world.tally.ends == 0)
        world.run(for: .seconds(8))
        #expect(world.shortcomings.isEmpty && world.hosts[2].programs.isEmpty, "\(world.shortcomings)")
        #expect(world.hosts[1].programs.count == 1)
    }

    @Test("instances change one after the other, each once the one before is ready")
    func update() throws {
        var world = world(3)
        world.apply(try spec("web", instances: 3), on: 0)
        world.run(for: .seconds(2))
        world.apply(try spec("web", instances: 3, version: 2), on: 1)
        var fewest = 3
        for _ in 0..<400 {
            world.run(for: .milliseconds(10))
            let ready = world.hosts.flatMap(\.programs.values).count { $0.launch.standing == .ready }
            fewest = min(fewest, ready)
        }
        #expect(fewest == 2 && world.shortcomings.isEmpty, "\(fewest) \(world.shortcomings)")
    }

    @Test("random histories converge within 20 s, and no host is overbooked")
    func histories() throws {
        var slowest = MonotonicTime.Duration.milliseconds(0)
        for seed: UInt64 in 1...150 {
            let history = try PlacementHistory(seed: seed)
            let healed = try #require(
                history.healed, "seed \(seed): \(history.world.shortcomings.prefix(5))")
            #expect(healed <= .seconds(20), "seed \(seed): \(healed.milliseconds) ms")
            #expect(history.world.tally.overbooked.isEmpty, "seed \(seed)")
            slowest = max(slowest, healed)
        }
        print("histories: slowest \(slowest.milliseconds) ms")
    }
}
