// Work is spread again once a host has joined or come back, and a version waits for its image.

import Identity
import Placement
import Primitives
import Simulator
import Testing
import Workloads

@Suite("Spreading work") struct SpreadTests {
    private func world(_ hosts: Int, seed: UInt64) -> PlacementWorld {
        var capacity = PlacementSettings.ResourceRequest()
        capacity.memory = 64 << 30
        capacity.processors = 64_000
        return PlacementWorld(hosts: hosts, seed: seed, capacity: capacity)
    }

    private func spec(_ name: String, _ count: UInt64) throws -> SchedulingSpec {
        var spec = SchedulingSpec(workload: try WorkloadName(namespace: "default", name: name), version: 1)
        spec.placement.count = .number(count)
        return spec
    }

    private func counts(_ name: String, _ world: PlacementWorld) -> [Int] {
        world.hosts.map { $0.programs.keys.count { $0.workload.name == name } }
    }

    @Test(
        "hosts that join get their share after a minute, one instance at a time, and none is missing meanwhile"
    )
    func joins() throws {
        for seed: UInt64 in 1...5 {
            var world = world(1, seed: seed)
            var state = try spec("store", 3)
            state.placement.endsFirst = true
            for spec in [try spec("web", 6), try spec("api", 2), try spec("single", 1), state] {
                world.apply(spec, on: 0)
            }
            world.run(for: .seconds(2))
            for _ in 0..<2 { world.join() }
            world.run(for: .seconds(55))
            #expect(world.tally.starts == 12)
            for _ in 0..<2_000 {
                world.run(for: .milliseconds(50))
                let programs = world.hosts.flatMap(\.programs.values)
                #expect(
                    programs.count <= 13 && programs.count { $0.launch.standing == .ready } >= 12,
                    "seed \(seed)")
            }
            #expect(counts("web", world) == [2, 2, 2] && counts("api", world).max() == 1, "seed \(seed)")
            #expect(counts("single", world) == [1, 0, 0] && counts("store", world) == [3, 0, 0])
            #expect(world.tally.starts == 17 && world.shortcomings.isEmpty, "seed \(seed): \(world.tally)")
        }
    }

    @Test("a host that comes and goes gets no work, and a link that fails for 2 s again and again moves none")
    func unsteady() throws {
        var world = world(2, seed: 1)
        world.run(for: .seconds(1))
        world.apply(try spec("web", 2), on: 0)
        world.run(for: .seconds(2))
        for _ in 0..<20 {
            world.cut([0, 1])
            world.run(for: .seconds(2))
            world.heal()
            world.run(for: .seconds(5))
        }
        #expect(world.tally.starts == 2 && world.tally.ends == 0, "\(world.tally)")
        for round: UInt64 in 1...5 {
            world.crash(1)
            world.run(for: .seconds(5))
            world.restart(1, begun: 1_000 + round)
            world.run(for: .seconds(40))
        }
        #expect(world.tally.starts == 3 && counts("web", world) == [2, 0], "\(world.tally)")
        world.run(for: .seconds(40))
        #expect(counts("web", world) == [1, 1])
    }

    @Test(
        "a flapping link causes replacement starts only the first time, and a real death is still detected"
    )
    func falseAlarms() throws {
        var world = world(2, seed: 1)
        world.run(for: .seconds(1))
        world.apply(try spec("web", 2), on: 0)
        for _ in 0..<20 {
            world.run(for: .seconds(5))
            world.cut([0, 1])
            world.run(for: .seconds(4))
            world.heal()
        }
        world.run(for: .seconds(5))
        #expect(world.tally.starts == 4 && counts("web", world) == [1, 1], "\(world.tally)")
        var later = world
        world.crash(1)
        world.run(for: .seconds(7))
        later.run(for: .seconds(600))
        later.crash(1)
        later.run(for: .seconds(4))
        #expect(counts("web", world)[0] == 2 && counts("web", later)[0] == 2)
    }

    @Test("an instance serves on until its host has the image of the new version")
    func images() throws {
        var world = world(1, seed: 1)
        var web = try spec("web", 1)
        world.apply(web, on: 0)
        world.run(for: .seconds(1))
        (web.version, world.hosts[0].facts.unprepared) = (2, [web.workload])
        world.apply(web, on: 0)
        world.run(for: .seconds(30))
        #expect(world.hosts[0].programs.values.map(\.launch.version) == [1])
        world.hosts[0].facts.unprepared = []
        world.run(for: .seconds(2))
        #expect(world.shortcomings.isEmpty, "\(world.shortcomings)")
    }
}
