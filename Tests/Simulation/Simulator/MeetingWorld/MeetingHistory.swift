// A seeded history of hosts that meet: addresses change, the network is partitioned, and nodes crash and restart, while workloads
// come, go and look for each other; then all faults end.

import Identity
import Primitives

package struct MeetingHistory {
    package var world: MeetingWorld
    /// A log of the steps, for failure messages.
    package private(set) var steps: [String] = []

    package init(seed: UInt64) throws {
        var random = SeededRandom(seed: seed &* 0x9E37_79B9 &+ 1)
        let count = 2 + Int(random.next() % 4)
        world = MeetingWorld(hosts: count, seed: seed)
        let names = try (0..<4).map { try WorkloadName(namespace: "default", name: "w\($0)") }
        world.run(for: .milliseconds(random.next() % 20_000))
        for _ in 0..<(6 + random.next() % 10) {
            disturb(names, &random)
            let duration = random.next() % (random.chance(perMille: 200) ? 200_000 : 8_000)
            steps.append("\(duration) ms")
            world.run(for: .milliseconds(duration))
        }
        world.cut(world.nodes.map { _ in 0 })
        for index in world.nodes.indices { world.start(index) }
        steps.append("heal")
    }

    private mutating func disturb(_ names: [WorkloadName], _ random: inout SeededRandom) {
        let index = Int(random.next() % UInt64(world.nodes.count))
        let name = names[Int(random.next() % UInt64(names.count))]
        switch random.next() % 12 {
        case 0, 1, 2:
            steps.append("h\(index) runs \(name)")
            world.run(name, on: index)
        case 3:
            steps.append("one of h\(index) ends")
            world.end(workload: 0, on: index)
        case 4, 5:
            steps.append("h\(index) listens to \(name)")
            world.subscribe(index, to: name)
        case 6:
            steps.append("h\(index) moves")
            world.move(index)
        case 7:
            steps.append("all move")
            for index in world.nodes.indices { world.move(index) }
        case 8:
            steps.append("h\(index) moves to where another was")
            world.moveToLeftAddress(index)
        case 9:
            let sides = world.nodes.map { _ in Int(random.next() % 2) }
            steps.append("cut \(sides)")
            world.cut(sides)
        case 10:
            steps.append("h\(index) crashes")
            world.crash(index)
        default:
            steps.append("h\(index) starts")
            world.start(index)
        }
    }

    /// Lets time pass until all is well.
    ///
    /// - Returns: after how long; nil where that takes longer than `timeout`.
    package mutating func heal(within timeout: MonotonicTime.Duration) -> MonotonicTime.Duration? {
        let begin = world.now
        while world.now - begin < timeout {
            if world.shortcomings.isEmpty { return world.now - begin }
            world.run(for: .seconds(1))
        }
        return nil
    }
}
