// Many hosts are reset one after another, and each takes a while to find the others again.

import Identity
import Placement
import Primitives
import Simulator
import Testing
import Workloads

@Suite("Hosts that are reset")
struct HostResetTests {
    private func world(_ hosts: Int, workloads: Int, seed: UInt64) throws -> PlacementWorld {
        var capacity = PlacementSettings.ResourceRequest()
        capacity.memory = 64 << 30
        capacity.processors = 64_000
        var world = PlacementWorld(hosts: hosts, seed: seed, capacity: capacity)
        world.provingDuration = .seconds(5)
        world.run(for: .seconds(1))
        for number in 0..<workloads {
            var spec = SchedulingSpec(
                workload: try WorkloadName(namespace: "default", name: "w\(number)"), version: 1)
            spec.placement.count = .number(number % 8 == 0 ? 2 : 1)
            world.apply(spec, on: 0)
        }
        world.run(for: .seconds(8))
        return world
    }

    @Test(
        "of 40 hosts ten are reset with 3 s between, and 20 s later everything runs once",
        arguments: 1...5 as ClosedRange<UInt64>)
    func resets(_ seed: UInt64) throws {
        var world = try world(40, workloads: 64, seed: seed)
        #expect(world.shortcomings.isEmpty, "\(world.shortcomings.prefix(3))")
        var random = SeededRandom(seed: seed)
        var back: [(index: Int, at: MonotonicTime)] = []
        var lost = 0
        var surplus = 0
        // The last one goes after 27 s.
        for step in 0..<470 {
            if step < 300, step % 30 == 0 {
                let index = (step / 30 * 7 + Int(seed)) % 40
                lost += world.hosts[index].programs.count
                world.crash(index)
                back.append((index, world.now + .milliseconds(1_000 + random.next() % 7_000)))
            }
            world.run(for: .milliseconds(100))
            for host in back where host.at <= world.now && !world.hosts[host.index].isAlive {
                world.restart(
                    host.index, begun: 1_000_000 + UInt64(step), deaf: .milliseconds(random.next() % 6_000))
            }
            surplus = max(surplus, world.hosts.map(\.programs.count).reduce(0, +) - 72)
        }
        #expect(world.shortcomings.isEmpty, "\(world.shortcomings.prefix(5))")
        // The reset hosts' instances started elsewhere, and almost nothing else did.
        #expect(
            surplus <= 2 && world.tally.starts <= 72 + lost + 2, "\(surplus), \(world.tally.starts), \(lost)")
    }

    @Test("a host that comes back alone waits for the others it knows, and then runs what it can")
    func alone() throws {
        var world = try world(3, workloads: 6, seed: 1)
        for index in 0..<3 { world.crash(index) }
        world.restart(1, begun: 1_000_000)
        world.run(for: .seconds(7))
        #expect(world.hosts[1].programs.isEmpty)
        world.run(for: .seconds(6))
        #expect(world.hosts[1].programs.count == 7)
        // The host that ran earlier keeps the instances that both have, however late they hear each other.
        let starts = world.tally.starts
        world.restart(2, begun: 2_000_000, deaf: .seconds(20))
        world.run(for: .seconds(30))
        #expect(
            world.hosts[1].programs.count == 7 && world.hosts[2].programs.isEmpty, "\(world.shortcomings)")
        #expect(world.tally.starts == starts + 7 && world.shortcomings.isEmpty)
    }
}
