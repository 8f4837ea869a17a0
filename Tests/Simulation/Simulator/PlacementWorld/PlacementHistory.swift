// A seeded history of a domain of one to five hosts, or more: hosts join, crash, pause, are cut off and fail to start programs, while
// specs change; then all faults end.

import Identity
import Placement
import Primitives
import Workloads

package struct PlacementHistory {
    package private(set) var world: PlacementWorld
    /// The time from the end of all faults until the specs were met; nil if they never were.
    package private(set) var healed: MonotonicTime.Duration?

    /// Called with the world every quarter of a second after its faults.
    private let trace: ((PlacementWorld) -> Void)?

    package init(seed: UInt64, leastHosts: Int = 1, trace: ((PlacementWorld) -> Void)? = nil) throws {
        self.trace = trace
        var random = SeededRandom(seed: seed &* 0x9E37_79B9 &+ 1)
        let count = leastHosts + Int(random.next() % 5)
        var capacity = PlacementSettings.ResourceRequest()
        capacity.memory = 16 << 30
        capacity.processors = 16_000
        world = PlacementWorld(hosts: count, seed: seed, capacity: capacity)
        world.lossPerMille = [0, 10, 100][Int(random.next() % 3)]
        world.delayMaximum =
            [.milliseconds(5), .milliseconds(50), .milliseconds(400)][Int(random.next() % 3)]
        world.startDuration = [.milliseconds(20), .milliseconds(500), .seconds(4)][Int(random.next() % 3)]
        world.provingDuration = [.milliseconds(0), .seconds(1)][Int(random.next() % 2)]
        let names = try (0..<4).map { try WorkloadName(namespace: "default", name: "w\($0)") }
        // A workload that must never run twice: an operator moves it at times, but never while its host doesn't answer.
        var once = SchedulingSpec(workload: try WorkloadName(namespace: "default", name: "once"), version: 1)
        once.placement.home = world.hosts[0].name
        world.apply(once, on: 0)
        for _ in 0..<(10 + random.next() % 20) {
            if random.chance(perMille: 200) { PlacementHistory.move(&world, &once, &random) }
            if world.hosts.count < 5, random.chance(perMille: 40) { world.join() }
            try PlacementHistory.disturb(&world, names, &random)
            world.run(for: .milliseconds(random.next() % 4_000))
        }
        heal(&random)
    }

    private static func move(
        _ world: inout PlacementWorld, _ spec: inout SchedulingSpec, _ random: inout SeededRandom
    ) {
        let one = Int(random.next() % UInt64(world.hosts.count))
        let other = world.hosts.count - 1
        guard let home = world.hosts.firstIndex(where: { $0.name == spec.placement.home }) else { return }
        let isHeard = world.hosts[home].isAlive && world.hosts[home].pausedUntil == nil
        guard isHeard, world.hosts.allSatisfy({ $0.side == world.hosts[home].side }) else { return }
        spec.placement.home = world.hosts[(one + other) % world.hosts.count].name
        spec.version += random.next() % 2
        world.apply(spec, on: home)
    }

    private static func disturb(
        _ world: inout PlacementWorld, _ names: [WorkloadName], _ random: inout SeededRandom
    ) throws {
        let host = Int(random.next() % UInt64(world.hosts.count))
        switch random.next() % 10 {
        case 0...3:
            guard world.hosts[host].isAlive else { return }
            var spec = SchedulingSpec(
                workload: names[Int(random.next() % UInt64(names.count))], version: 1 + random.next() % 5)
            spec.placement.count = .number(random.next() % 4)
            spec.placement.reserve.memory = 1 << 30
            spec.placement.reserve.processors = 1_000
            spec.isRemoved = random.chance(perMille: 100)
            world.apply(spec, on: host)
        case 4: world.crash(host)
        case 5:
            // The clock may have been set back by an hour.
            world.restart(
                host, begun: 1_000 + random.next() % 7_200_000, deaf: .milliseconds(random.next() % 5_000))
        case 6: world.pause(host, for: .milliseconds(random.next() % 10_000))
        case 7: world.cut(world.hosts.map { _ in Int(random.next() % 2) })
        case 8: world.heal()
        default: world.hosts[host].isSick.toggle()
        }
    }

    private mutating func heal(_ random: inout SeededRandom) {
        for index in world.hosts.indices {
            world.hosts[index].isSick = false
            world.hosts[index].pausedUntil = nil
            world.restart(index, begun: 1_000 + random.next() % 7_200_000)
        }
        world.heal()
        world.lossPerMille = 0
        let begin = world.now
        while world.now - begin < .seconds(30) {
            world.run(for: .milliseconds(250))
            if let trace { trace(world) }
            guard world.shortcomings.isEmpty else {
                healed = nil
                continue
            }
            healed = healed ?? world.now - begin
            if world.now - begin > .seconds(20) { return }
        }
    }
}
