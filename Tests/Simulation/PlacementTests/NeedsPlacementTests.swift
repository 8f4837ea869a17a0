// A workload's needs apply to its first start, and not to the replacement of a lost instance.

import Identity
import Placement
import Primitives
import Simulator
import Testing
import Workloads

@Suite("Needs among hosts")
struct NeedsPlacementTests {
    /// Two pages that need a database, which only `h1` may have.
    private func begin(seed: UInt64) throws -> (PlacementWorld, SchedulingSpec, SchedulingSpec) {
        var capacity = PlacementSettings.ResourceRequest()
        capacity.memory = 64 << 30
        capacity.processors = 64_000
        var world = PlacementWorld(hosts: 3, seed: seed, capacity: capacity)
        world.run(for: .seconds(1))
        var database = SchedulingSpec(
            workload: try WorkloadName(namespace: "default", name: "db"), version: 1)
        database.placement.isExclusive = true
        database.placement.home = "h1"
        var page = SchedulingSpec(workload: try WorkloadName(namespace: "default", name: "web"), version: 1)
        page.placement.count = .number(2)
        page.needs = [StartDependency(workload: database.workload, condition: .started)]
        return (world, database, page)
    }

    private func pages(_ world: PlacementWorld) -> Int {
        world.hosts.filter(\.isAlive).flatMap(\.programs).count { $0.key.workload.name == "web" }
    }

    @Test("a lost instance is replaced while what it needs is away with its host")
    func replacement() throws {
        for seed: UInt64 in 1...10 {
            let (begun, database, page) = try begin(seed: seed)
            var world = begun
            world.apply(page, on: 0)
            world.run(for: .seconds(2))
            #expect(pages(world) == 0)
            world.apply(database, on: 0)
            world.run(for: .seconds(5))
            #expect(pages(world) == 2)
            world.crash(1)
            world.run(for: .milliseconds(3_800))
            #expect(pages(world) == 2, "seed \(seed)")
            // Replacing the instances of another lost or drained host doesn't need the database either.
            world.hosts[2].facts.duty = .drained
            world.run(for: .seconds(4))
            #expect(pages(world) == 2 && world.hosts[0].programs.count == 2, "seed \(seed)")
        }
    }

    @Test("a first start waits for the new version of what it needs")
    func duringChange() throws {
        for seed: UInt64 in 1...10 {
            let (started, database, page) = try begin(seed: seed)
            var world = started
            world.apply(database, on: 0)
            world.run(for: .seconds(5))
            let cache = SchedulingSpec(
                workload: try WorkloadName(namespace: "default", name: "cache"), version: 1)
            var changed = database
            changed.version = 2
            changed.needs = [StartDependency(workload: cache.workload, condition: .started)]
            world.apply(changed, on: 0)
            world.run(for: .seconds(1))
            world.apply(page, on: 0)
            world.run(for: .seconds(4))
            #expect(pages(world) == 0, "seed \(seed)")
            world.apply(cache, on: 0)
            world.run(for: .seconds(10))
            #expect(pages(world) == 2, "seed \(seed)")
        }
    }

    @Test("after a power loss or a stop, a workload waits for its dependencies before it starts")
    func reboot() throws {
        for seed: UInt64 in 1...10 {
            let (begun, database, page) = try begin(seed: seed)
            var world = begun
            world.apply(database, on: 0)
            world.apply(page, on: 0)
            world.run(for: .seconds(8))
            #expect(pages(world) == 2)
            for index in 0..<3 { world.crash(index) }
            for index in [0, 2] { world.restart(index, begun: 5_000_000) }
            world.run(for: .seconds(10))
            #expect(pages(world) == 0, "seed \(seed)")
            world.restart(1, begun: 5_000_000)
            world.run(for: .seconds(5))
            #expect(pages(world) == 2, "seed \(seed): \(world.shortcomings)")
            world.crash(1)
            var stopped = page
            stopped.placement.count = .number(0)
            world.apply(stopped, on: 0)
            world.run(for: .seconds(4))
            world.apply(page, on: 0)
            world.run(for: .seconds(4))
            #expect(pages(world) == 0, "seed \(seed)")
        }
    }
}
