// Scaling by load: the instance count by Kubernetes' rule, and the outcome on several hosts.

import Identity
import Placement
import Primitives
import Simulator
import Testing
import Workloads

@Suite("Autoscaling of instances")
struct InstanceScalerTests {
    private static func range(_ texts: String...) throws -> AutoscalingRange {
        var range = AutoscalingRange()
        for text in texts {
            let parts = text.split(separator: "=").map(String.init)
            try range.parseSetting(parts[0], parts[1])
        }
        return range
    }

    private var reserve: PlacementSettings.ResourceRequest {
        var reserve = PlacementSettings.ResourceRequest()
        reserve.processors = 500
        reserve.memory = 100 << 20
        return reserve
    }

    private func usage(_ processors: UInt64) -> WorkloadAutoscaler.Usage? {
        WorkloadAutoscaler.Usage(processors: processors, memory: 0)
    }

    /// The scaler's instance count, `seconds` after its start.
    private func count(
        _ usages: [WorkloadAutoscaler.Usage?], _ range: AutoscalingRange, after seconds: UInt64 = 15
    ) -> UInt64 {
        let start = MonotonicTime(nanoseconds: 0)
        var scaler = WorkloadAutoscaler(UInt64(usages.count), at: start)
        for time in stride(from: 15, through: seconds, by: 15) {
            scaler.updateInstanceCountIfDue(
                usages: usages, range: range, reservation: reserve, at: start + .seconds(time))
        }
        return scaler.count
    }

    @Test("the instance count scales with the ratio of usage to target, with a tolerance of 10%")
    func ratio() throws {
        let range = try Self.range("least=1", "most=10", "processor=70%")
        #expect(count([usage(350), usage(350)], range) == 2)
        #expect(count([usage(385), usage(385)], range) == 2)
        #expect(count([usage(386), usage(386)], range) == 3)
        #expect(count([usage(500), usage(500)], range) == 3)
        #expect(count([usage(1_000), usage(400)], range) == 4)
        let each = try Self.range("least=1", "most=10", "processor=0.2")
        #expect(count([usage(500)], each) == 3)
        let memory = try Self.range("least=1", "most=10", "memory=50MiB")
        #expect(count([WorkloadAutoscaler.Usage(processors: 0, memory: 120 << 20)], memory) == 3)
    }

    @Test("the instance count stays between its minimum and maximum")
    func ends() throws {
        let range = try Self.range("least=2", "most=4", "processor=70%", "down=0s")
        #expect(count([usage(9_000), usage(9_000)], range) == 4)
        #expect(count([usage(0), usage(0), usage(0)], range) == 2)
    }

    @Test("an instance without a measurement never makes a scaling step larger")
    func unknown() throws {
        let range = try Self.range("least=1", "most=10", "processor=70%", "down=0s")
        // Triple load, and two instances that have just started: 1,050 at 350 each needs three.
        #expect(count([usage(1_050), nil, nil], range) == 3)
        #expect(count([usage(1_400), nil, nil], range) == 4)
        #expect(count([usage(100), nil], range) == 2)
        #expect(count([nil, nil], range) == 2)
    }

    @Test("scaling down waits five minutes by default, and both directions honour a configured delay")
    func timeout() throws {
        let range = try Self.range("least=1", "most=10", "processor=70%")
        let idle = [usage(10), usage(10), usage(10)]
        #expect(count(idle, range, after: 300) == 3)
        #expect(count(idle, range, after: 315) == 1)
        #expect(
            count(idle, try Self.range("least=1", "most=10", "processor=70%", "down=never"), after: 900) == 3)
        let slow = try Self.range("least=1", "most=10", "processor=70%", "up=1m")
        #expect(count([usage(700)], slow, after: 60) == 1)
        #expect(count([usage(700)], slow, after: 75) == 2)
    }

    @Test("one scaling step at most doubles the instances, or adds four")
    func leaps() throws {
        let range = try Self.range("least=1", "most=100", "processor=70%")
        #expect(count([usage(35_000)], range) == 5)
        #expect(count(Array(repeating: usage(35_000), count: 10), range) == 20)
    }

    @Test(
        "a workload across hosts scales to its load, even after the deciding host is lost")
    func hosts() throws {
        var capacity = PlacementSettings.ResourceRequest()
        capacity.memory = 64 << 30
        capacity.processors = 64_000
        for seed: UInt64 in 1...10 {
            var world = PlacementWorld(hosts: 3, seed: seed, capacity: capacity)
            world.run(for: .seconds(1))
            let name = try WorkloadName(namespace: "default", name: "web")
            var spec = SchedulingSpec(workload: name, version: 1)
            (spec.placement.count, spec.placement.reserve) = (.number(2), reserve)
            spec.placement.range = try Self.range("least=2", "most=6", "processor=70%", "down=30s")
            world.apply(spec, on: 0)
            world.run(for: .seconds(5))
            func running() -> Int { world.hosts.filter(\.isAlive).map(\.programs.count).reduce(0, +) }
            #expect(running() == 2)
            world.work[name] = 1_700
            world.run(for: .seconds(40))
            #expect(running() == 5, "seed \(seed)")
            let said = world.hosts.map { $0.placer.scalingDescription(of: name) ?? "" }
            #expect(said.allSatisfy { $0.hasPrefix("5 instances (min 2, max 6): using 68%") }, "\(said)")
            let deciding = try #require(world.hosts.firstIndex { $0.placer.hostStatus.counts[name] != nil })
            #expect(world.hosts.count { $0.placer.hostStatus.counts[name] != nil } == 1)
            world.crash(deciding)
            world.run(for: .seconds(20))
            #expect(running() == 5, "seed \(seed)")
            world.work[name] = 100
            world.run(for: .seconds(70))
            #expect(running() == 2, "seed \(seed)")
        }
    }
}
