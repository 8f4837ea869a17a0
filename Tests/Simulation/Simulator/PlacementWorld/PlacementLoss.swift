// A large domain idles, and then loses a tenth of its hosts at once.

import Identity
import Placement
import Primitives
import Workloads

package struct PlacementLoss {
    /// The heartbeats that an idle host sends in a second.
    package let idleBytes: Int
    /// The time from the loss until each workload ran once; nil if it didn't within a minute.
    package private(set) var healed: MonotonicTime.Duration?
    package let tally: PlacementTally

    package init(_ count: Int, hosts: Int, seed: UInt64) throws {
        var capacity = PlacementSettings.ResourceRequest()
        (capacity.memory, capacity.processors) = (64 << 30, 64_000)
        var world = PlacementWorld(hosts: hosts, seed: seed, capacity: capacity)
        world.decisionDelay = .milliseconds(UInt64(hosts) / 2)
        world.spread(
            try (0..<count).map {
                SchedulingSpec(workload: try WorkloadName(namespace: "default", name: "w\($0)"), version: 1)
            })
        world.run(for: .seconds(5))
        let before: Int = world.tally.heartbeatBytes
        world.run(for: .seconds(8))
        idleBytes = (world.tally.heartbeatBytes - before) / 8 / hosts
        for index in 0..<hosts / 10 { world.crash(index * 10) }
        let begin: MonotonicTime = world.now
        while healed == nil, world.now - begin < .seconds(60) {
            world.run(for: .seconds(1))
            if world.shortcomings.isEmpty { healed = world.now - begin }
        }
        tally = world.tally
    }
}
