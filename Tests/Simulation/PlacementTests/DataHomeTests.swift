// Placement's part in keeping data: a home runs its service whatever its duty is, and a crash loop doesn't wander without end.

import Identity
import Placement
import Primitives
import Simulator
import Testing
import Workloads

@Suite("Homes of data") struct DataHomeTests {
    private let name = try! WorkloadName(namespace: "shop", name: "db")

    private func world(seed: UInt64) -> PlacementWorld {
        var capacity = PlacementSettings.ResourceRequest()
        capacity.memory = 64 << 30
        capacity.processors = 64_000
        var world = PlacementWorld(hosts: 3, seed: seed, capacity: capacity)
        world.run(for: .seconds(5))
        return world
    }

    @Test(
        "a drained or cordoned home starts a service whose volume it has, and no other",
        arguments: [true, false])
    func home(hasVolume: Bool) {
        for duty in [HostStatus.SchedulingStatus.drained, .cordoned] {
            var world = world(seed: 1)
            var spec = SchedulingSpec(workload: name, version: 1)
            spec.volumes = ["shop/data"]
            spec.placement.home = world.hosts[0].placer.hostStatus.host
            world.hosts[0].facts.duty = duty
            world.hosts[0].facts.volumes = hasVolume ? spec.volumes : []
            world.run(for: .seconds(2))
            world.apply(spec, on: 1)
            world.run(for: .seconds(20))
            #expect(world.hosts.map(\.programs.count) == [hasVolume ? 1 : 0, 0, 0])
        }
    }

    @Test("a version that writes volumes and fails everywhere leaves each host once at most")
    func crashLoop() {
        for seed: UInt64 in 1...3 {
            var world = world(seed: seed)
            for index in world.hosts.indices { world.hosts[index].facts.volumeWriters = [name] }
            world.brokenVersions[1] = .seconds(1)
            world.apply(SchedulingSpec(workload: name, version: 1), on: 0)
            world.run(for: .seconds(2_000))
            #expect((2...4).contains(world.tally.starts), "seed \(seed): \(world.tally)")
        }
    }
}
