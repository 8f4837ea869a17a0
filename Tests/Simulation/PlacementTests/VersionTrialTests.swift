// Changes to a version that doesn't stay up: the first instance that fails stops them, and the others serve on.

import Identity
import Placement
import Primitives
import Simulator
import Testing
import Workloads

@Suite("Trials of new versions")
struct VersionTrialTests {
    private static let lives: [MonotonicTime.Duration] = [.milliseconds(0), .milliseconds(400), .seconds(4)]

    private func world(_ hosts: Int, seed: UInt64 = 1, gibibytes: UInt64 = 64) -> PlacementWorld {
        var capacity = PlacementSettings.ResourceRequest()
        capacity.memory = gibibytes << 30
        capacity.processors = 64_000
        var world = PlacementWorld(hosts: hosts, seed: seed, capacity: capacity)
        world.provingDuration = .seconds(5)
        world.run(for: .seconds(1))
        return world
    }

    private func spec(_ count: PlacementSettings.InstanceCount = .number(1)) throws -> SchedulingSpec {
        var spec = SchedulingSpec(workload: try WorkloadName(namespace: "default", name: "web"), version: 1)
        spec.placement.count = count
        spec.placement.reserve.memory = 1 << 30
        return spec
    }

    /// The lowest number of instances that served the first or third version at once during `seconds`.
    private func fewest(_ world: inout PlacementWorld, seconds: Int) -> Int {
        var fewest = Int.max
        for _ in 0..<seconds * 20 {
            world.run(for: .milliseconds(50))
            fewest = min(fewest, serving(world))
        }
        return fewest
    }

    private func serving(_ world: PlacementWorld) -> Int {
        world.hosts.filter(\.isAlive).flatMap(\.programs.values).count {
            $0.launch.standing == .ready && $0.launch.version != 2
        }
    }

    @Test(
        "a failing version takes down only one instance, and the next version restores all", arguments: lives)
    func instances(_ life: MonotonicTime.Duration) throws {
        for (hosts, count) in [(3, 2), (2, 2), (1, 2), (3, 5), (5, 3)] {
            var world = world(hosts, seed: UInt64(hosts * 10 + count))
            world.brokenVersions[2] = life
            var spec = try spec(.number(UInt64(count)))
            world.apply(spec, on: 0)
            world.run(for: .seconds(8))
            spec.version = 2
            world.apply(spec, on: hosts - 1)
            // Longer than a host that has failed is passed over.
            let broken = fewest(&world, seconds: 320)
            #expect(broken == count - 1, "\(count) on \(hosts)")
            spec.version = 3
            world.apply(spec, on: 0)
            let mended = fewest(&world, seconds: 40)
            #expect(mended == count - 1, "\(count) on \(hosts)")
            #expect(world.shortcomings.isEmpty, "\(count) on \(hosts): \(world.shortcomings)")
        }
    }

    @Test("a single instance goes on until the new one has shown elsewhere that it works", arguments: lives)
    func single(_ life: MonotonicTime.Duration) throws {
        var world = world(3)
        world.brokenVersions[2] = life
        var spec = try spec()
        world.apply(spec, on: 0)
        world.run(for: .seconds(2))
        spec.version = 2
        world.apply(spec, on: 1)
        let beside = fewest(&world, seconds: 30)
        #expect(beside == 1)
        // The hosts where the version failed are gone: none is left to try it first, so it isn't tried again.
        for index in 0..<3
        where !world.hosts[index].programs.values.contains(where: { $0.launch.version == 1 }) {
            world.crash(index)
        }
        let alone = fewest(&world, seconds: 30)
        #expect(alone == 1)
        spec.version = 3
        let living = world.hosts.firstIndex(where: \.isAlive)
        world.apply(spec, on: try #require(living))
        world.run(for: .seconds(10))
        #expect(serving(world) == 1 && world.shortcomings.isEmpty, "\(world.shortcomings)")
    }

    @Test("a workload with an instance on every host is updated one host at a time", arguments: lives)
    func eachHost(_ life: MonotonicTime.Duration) throws {
        var world = world(4)
        world.brokenVersions[2] = life
        var spec = try spec(.eachHost)
        world.apply(spec, on: 0)
        world.run(for: .seconds(8))
        spec.version = 2
        world.apply(spec, on: 2)
        let broken = fewest(&world, seconds: 60)
        #expect(broken == 3)
        spec.version = 3
        world.apply(spec, on: 1)
        let mended = fewest(&world, seconds: 40)
        #expect(mended == 3)
        #expect(world.hosts.flatMap(\.programs.values).allSatisfy { $0.launch.version == 3 })
    }

    @Test("instances that are already failing are updated without waiting")
    func ill() throws {
        var world = world(3)
        world.brokenVersions[2] = .milliseconds(0)
        var spec = try spec(.number(6))
        spec.version = 2
        world.apply(spec, on: 0)
        world.run(for: .seconds(10))
        spec.version = 3
        world.apply(spec, on: 0)
        world.run(for: .seconds(3))
        #expect(serving(world) == 6 && world.shortcomings.isEmpty, "\(world.shortcomings)")
    }

    @Test("an instance that no living host can have isn't waited for")
    func absent() throws {
        var world = world(3, gibibytes: 1)
        var spec = try spec(.number(3))
        world.apply(spec, on: 0)
        world.run(for: .seconds(8))
        let first = Slot(spec.workload, 0)
        let index = try #require(world.hosts.firstIndex { $0.programs[first] != nil })
        world.crash(index)
        world.run(for: .seconds(5))
        spec.version = 3
        world.apply(spec, on: (index + 1) % 3)
        let changed = fewest(&world, seconds: 20)
        #expect(changed == 1)
        let living = world.hosts.filter(\.isAlive).flatMap(\.programs.values)
        #expect(living.count == 2 && living.allSatisfy { $0.launch.version == 3 })
    }

    @Test("a host that can't start anything delays a change, and doesn't stop it")
    func sick() throws {
        for sick in 0..<3 {
            var world = world(3)
            var spec = try spec(.number(3))
            world.apply(spec, on: 0)
            world.run(for: .seconds(8))
            world.hosts[sick].isSick = true
            spec.version = 3
            world.apply(spec, on: 0)
            let changed = fewest(&world, seconds: 40)
            #expect(changed == 2)
            #expect(world.shortcomings.isEmpty, "\(world.shortcomings)")
        }
    }
}
