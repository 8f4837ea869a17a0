// A host whose disk fills up or whose memory is short hands work over, slowly.

import Identity
import Placement
import Primitives
import Simulator
import Testing
import Workloads

@Suite("Pressure") struct HostPressureTests {
    private struct Host {
        var watch = ResourcePressureMonitor()
        var now = MonotonicTime(nanoseconds: 0)

        /// With a disk and a memory of 10,000 MiB each.
        @discardableResult
        mutating func read(
            _ seconds: Int, disk: UInt64 = 5_000, memory: UInt64 = 5_000, stall: String? = "0.00"
        ) -> HostResourcePressure? {
            var reading = ResourcePressureMonitor.Reading()
            reading.diskFree = disk << 20
            reading.diskTotal = 10_000 << 20
            reading.parseMemoryStats(
                meminfo: "MemTotal:  \(10_000 << 10) kB\nMemFree:  1 kB\nMemAvailable:  \(memory << 10) kB\n",
                pressure: stall.map { "some avg10=\($0) avg60=99.00 avg300=0.00 total=1\nfull avg10=0.00" }
                    ?? "")
            for _ in 0..<seconds {
                now = now + .seconds(1)
                watch.updatePressure(with: reading, at: now)
            }
            return watch.pressure
        }
    }

    @Test("readings count once they have been bad for a while")
    func onset() {
        var host = Host()
        #expect(host.read(100, disk: 500) == nil && host.read(10, disk: 499) == nil)
        #expect(host.read(1, disk: 499) == HostResourcePressure(.disk, isAcute: true))
        host = Host()
        // A program at its own limit, and a memory that is full without harm.
        #expect(
            host.read(100, memory: 1_000, stall: "90.00") == nil
                && host.read(100, memory: 1, stall: "9.99") == nil)
        #expect(host.read(30, memory: 999, stall: "10.00") == nil)
        #expect(host.read(1, memory: 999, stall: "10.00") == HostResourcePressure(.memory, isAcute: true))
        host = Host()
        #expect(
            host.read(100, memory: 400, stall: nil) == nil && host.read(31, memory: 399, stall: nil) != nil)
    }

    @Test("pressure is remembered, and for twice as long each time that it soon returns")
    func rest() {
        var host = Host()
        for (rest, pause) in [(300, 0), (600, 0), (1_200, 3_600), (300, 0)] {
            host.read(11, disk: 0)
            #expect(host.read(rest - 1) == HostResourcePressure(.disk, isAcute: false) && host.read(1) == nil)
            host.read(pause)
        }
    }

    private func world(_ hosts: Int, seed: UInt64) throws -> PlacementWorld {
        var capacity = PlacementSettings.ResourceRequest()
        capacity.memory = 64 << 30
        capacity.processors = 64_000
        var world = PlacementWorld(hosts: 1, seed: seed, capacity: capacity)
        for name in ["web", "single", "named", "folder", "store"] {
            var spec = SchedulingSpec(
                workload: try WorkloadName(namespace: "default", name: name), version: 1)
            if name == "web" { spec.placement.reserve.memory = 1 << 30 }
            if name == "named" { spec.volumes = ["default/data"] }
            if name == "folder" { world.hosts[0].facts.volumeWriters = [spec.workload] }
            spec.placement.endsFirst = name == "store"
            world.apply(spec, on: 0)
        }
        world.run(for: .seconds(2))
        for _ in 1..<hosts { world.join() }
        world.run(for: .seconds(5))
        return world
    }

    private func names(on host: Int, _ world: PlacementWorld) -> [String] {
        world.hosts[host].programs.keys.map(\.workload.name).sorted()
    }

    @Test("instances leave one at a time, the largest first, none is missing meanwhile, and data stays")
    func leaves() throws {
        for seed: UInt64 in 1...5 {
            var world = try world(3, seed: seed)
            world.hosts[0].facts.details.pressure = HostResourcePressure(.memory, isAcute: true)
            world.hosts[1].facts.details.pressure = HostResourcePressure(.disk, isAcute: false)
            for step in 0..<2_000 {
                world.run(for: .milliseconds(50))
                #expect(world.hosts.flatMap(\.programs.values).count { $0.launch.standing == .ready } >= 5)
                if step == 600 { #expect(names(on: 2, world) == ["web"], "seed \(seed)") }
            }
            #expect(
                names(on: 0, world) == ["folder", "named", "store"]
                    && names(on: 2, world) == ["single", "web"])
            #expect(world.tally.starts == 7 && world.shortcomings.isEmpty, "seed \(seed): \(world.tally)")
        }
    }

    @Test(
        "no instance moves once pressure has passed or if all hosts are under pressure; new work still starts"
    )
    func stays() throws {
        var world = try world(2, seed: 1)
        world.hosts[0].facts.details.pressure = HostResourcePressure(.disk, isAcute: true)
        world.run(for: .seconds(15))
        world.hosts[0].facts.details.pressure?.isAcute = false
        world.run(for: .seconds(200))
        #expect(names(on: 1, world) == ["web"])
        for index in 0..<2 {
            world.hosts[index].facts.details.pressure = HostResourcePressure(.disk, isAcute: true)
        }
        world.run(for: .seconds(200))
        world.apply(
            SchedulingSpec(workload: try WorkloadName(namespace: "default", name: "new"), version: 1), on: 0)
        world.run(for: .seconds(5))
        #expect(world.tally.starts == 7 && world.shortcomings.isEmpty, "\(world.tally)")
    }
}
