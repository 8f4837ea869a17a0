// Instances that stay ready while others are changed or moved.

import Identity
import Placement
import Primitives
import Simulator
import Testing
import Workloads

@Suite("Disruption budgets")
struct InstanceBudgetTests {
    private func world(_ hosts: Int, seed: UInt64) -> PlacementWorld {
        var capacity = PlacementSettings.ResourceRequest()
        capacity.memory = 64 << 30
        capacity.processors = 64_000
        var world = PlacementWorld(hosts: hosts, seed: seed, capacity: capacity)
        world.run(for: .seconds(1))
        return world
    }

    private func budget(_ texts: String...) throws -> AvailabilityBudget {
        var budget: AvailabilityBudget?
        for text in texts { try AvailabilityBudget.parseAvailableValue(text, into: &budget) }
        return try #require(budget)
    }

    private func ready(_ world: PlacementWorld, _ version: UInt64? = nil) -> Int {
        Set(
            world.hosts.filter(\.isAlive).flatMap(\.programs).filter {
                $0.value.launch.standing == .ready
                    && (version ?? $0.value.launch.version) == $0.value.launch.version
            }.map(\.key)
        ).count
    }

    @Test("a budget's percentages are rounded up, as in Kubernetes")
    func amounts() throws {
        #expect(try budget("2").maximumUnavailable(of: 3) == 1)
        #expect(try budget("50%").maximumUnavailable(of: 3) == 1)
        #expect(try budget("missing=50%").maximumUnavailable(of: 3) == 2)
        #expect(try budget("missing=1", "group=db").maximumUnavailable(of: 3) == 1)
        #expect(try budget("5").maximumUnavailable(of: 3) == 0)
        #expect(throws: ConfigurationError.self) { try budget("101%") }
        #expect(throws: ConfigurationError.self) { try budget("few") }
    }

    @Test("with a budget of 100%, each new instance starts elsewhere before the old one stops")
    func changes() throws {
        for seed: UInt64 in 1...10 {
            var world = world(3, seed: seed)
            var spec = SchedulingSpec(
                workload: try WorkloadName(namespace: "default", name: "web"), version: 1)
            spec.placement.count = .number(3)
            spec.placement.budget = try budget("100%")
            world.apply(spec, on: 0)
            world.run(for: .seconds(3))
            spec.version = 2
            world.apply(spec, on: 1)
            var fewest = 3
            for _ in 0..<2_000 {
                world.run(for: .milliseconds(10))
                fewest = min(fewest, ready(world))
            }
            #expect(fewest == 3 && ready(world, 2) == 3, "seed \(seed): \(fewest), \(world.shortcomings)")
        }
    }

    @Test("on a single host instances are updated one at a time, even if the budget spares none")
    func alone() throws {
        var world = world(1, seed: 1)
        var spec = SchedulingSpec(workload: try WorkloadName(namespace: "default", name: "web"), version: 1)
        spec.placement.count = .number(2)
        spec.placement.budget = try budget("2")
        world.apply(spec, on: 0)
        world.run(for: .seconds(3))
        spec.version = 2
        world.apply(spec, on: 0)
        var fewest = 2
        for _ in 0..<1_000 {
            world.run(for: .milliseconds(10))
            fewest = min(fewest, ready(world))
        }
        #expect(fewest == 1 && ready(world, 2) == 2)
    }

    @Test("of workloads that share a budget, hosts move one after another, and say what the others wait for")
    func moves() throws {
        for seed: UInt64 in 1...10 {
            var world = world(4, seed: seed)
            world.startDuration = .seconds(2)
            var specs: [SchedulingSpec] = []
            for number in 0..<3 {
                var spec = SchedulingSpec(
                    workload: try WorkloadName(namespace: "default", name: "db-\(number)"), version: 1)
                spec.placement.isExclusive = true
                spec.placement.home = "h\(number)"
                spec.placement.budget = try budget("missing=1", "group=db")
                specs.append(spec)
                world.apply(spec, on: 0)
            }
            world.run(for: .seconds(8))
            #expect(ready(world) == 3)
            for spec in specs {
                var spec = spec
                spec.placement.home = "h3"
                world.apply(spec, on: 0)
            }
            var fewest = 3
            var said: Set<BudgetBlockedDisruption> = []
            for _ in 0..<3_000 {
                world.run(for: .milliseconds(10))
                fewest = min(fewest, ready(world))
                said.formUnion(
                    world.hosts[0].placer.placementReports(for: specs[2].workload).flatMap(\.waits))
            }
            #expect(fewest == 2 && world.tally.doubled.isEmpty, "seed \(seed): \(fewest)")
            #expect(world.hosts[3].programs.count == 3, "seed \(seed): \(world.shortcomings)")
            #expect(said.contains { $0.total == 3 && $0.ready == 2 && !$0.isPermanent }, "\(said)")
        }
    }

    @Test(
        "an exclusive instance that its budget can't spare isn't moved, and the wait is reported as permanent"
    )
    func never() throws {
        var world = world(2, seed: 1)
        var spec = SchedulingSpec(workload: try WorkloadName(namespace: "default", name: "db"), version: 1)
        spec.placement.isExclusive = true
        spec.placement.home = "h0"
        spec.placement.budget = try budget("1")
        world.apply(spec, on: 0)
        world.run(for: .seconds(3))
        spec.placement.home = "h1"
        world.apply(spec, on: 0)
        world.run(for: .seconds(20))
        #expect(world.hosts[0].programs.count == 1 && world.tally.ends == 0)
        let says = world.hosts[1].placer.placementReports(for: spec.workload).flatMap(\.waits)
        #expect(says.contains { $0.isPermanent }, "\(says)")
    }
}
