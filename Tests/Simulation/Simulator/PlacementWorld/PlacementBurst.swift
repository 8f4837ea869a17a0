// Many workloads within a second, each applied at another host.

import Identity
import Placement
import Primitives
import Workloads

package struct PlacementBurst {
    package private(set) var world: PlacementWorld
    /// How many programs the fullest host has, in hundredths of the mean.
    package let fullest: Int

    /// - Parameter count: workloads of 1 GiB each. There is a third more room than they need.
    package init(_ count: Int, hosts: Int, seed: UInt64) throws {
        var capacity = PlacementSettings.ResourceRequest()
        capacity.memory = UInt64(count * 4 / hosts / 3) << 30
        capacity.processors = 64_000
        world = PlacementWorld(hosts: hosts, seed: seed, capacity: capacity)
        world.run(for: .seconds(1))
        for index in 0..<count {
            var spec = SchedulingSpec(
                workload: try WorkloadName(namespace: "default", name: "w\(index)"), version: 1)
            spec.placement.reserve.memory = 1 << 30
            world.apply(spec, on: index * 7 % hosts)
            world.run(for: .init(nanoseconds: 1_000_000_000 / UInt64(count)))
        }
        world.run(for: .seconds(3))
        fullest = (world.hosts.map(\.programs.count).max() ?? 0) * 100 * hosts / count
    }
}
