// Problems that users of other schedulers have reported, each as a test of the product's placer.

import Identity
import Placement
import Primitives
import Simulator
import Testing
import Workloads

@Suite("Placement failures known from other orchestrators")
struct PlacementReportTests {
    private func world(_ hosts: Int, seed: UInt64 = 1) -> PlacementWorld {
        var capacity = PlacementSettings.ResourceRequest()
        capacity.memory = 64 << 30
        capacity.processors = 64_000
        var world = PlacementWorld(hosts: hosts, seed: seed, capacity: capacity)
        world.run(for: .seconds(1))
        return world
    }

    private func spec(_ name: String, version: UInt64 = 1, home: String = "") throws -> SchedulingSpec {
        var spec = SchedulingSpec(
            workload: try WorkloadName(namespace: "default", name: name), version: version)
        spec.placement.reserve.memory = 1 << 30
        spec.placement.home = home
        return spec
    }

    private func expectOnce(_ world: PlacementWorld, _ comment: Comment) {
        #expect(world.shortcomings.isEmpty, comment)
        #expect(world.tally.starts == 1 && world.tally.ends == 0, comment)
    }

    @Test("a hundred equal starts during a slow unpack are one process")
    func slowUnpack() throws {
        var world = world(5)
        world.startDuration = .seconds(5)
        for number in 0..<100 {
            world.apply(try spec("web"), on: number % 5)
            world.run(for: .milliseconds(20))
        }
        world.run(for: .seconds(12))
        expectOnce(world, "\(world.tally)")
    }

    @Test("whichever message is late, one process starts")
    func lostAnswers() throws {
        for number in 0..<30 {
            var world = world(4)
            world.losesAfter = number
            world.apply(try spec("web"), on: 0)
            world.run(for: .seconds(4))
            expectOnce(world, "message \(number): \(world.tally)")
        }
    }

    @Test(
        "a host that dies during a reservation leaves at most one process, and no stale reservation"
    )
    func asker() throws {
        for delay: UInt64 in 0..<15 {
            var world = world(4)
            world.apply(try spec("web"), on: 0)
            world.run(for: .milliseconds(delay))
            world.crash(0)
            world.run(for: .seconds(8))
            // Nobody may have heard of it.
            let isKnown = world.hosts[1...].contains { !$0.specs.isEmpty }
            #expect(world.hosts.map(\.programs.count).reduce(0, +) == (isKnown ? 1 : 0), "\(delay) ms")
            #expect(world.hosts[1...].allSatisfy { $0.placer.hostStatus.reservations.isEmpty }, "\(delay) ms")
        }
    }

    @Test("a host that takes work and never starts it gives it up")
    func idler() throws {
        for idler in 0..<3 {
            var world = world(3)
            world.hosts[idler].startsNothing = true
            for name in ["a", "b", "c"] { world.apply(try spec(name), on: 0) }
            world.run(for: .seconds(15))
            #expect(world.shortcomings.isEmpty, "\(world.shortcomings)")
            #expect(world.hosts[idler].programs.isEmpty)
        }
    }

    @Test("a host that restarts with its clock set back is still accepted by the others")
    func clock() throws {
        var world = world(3)
        for name in ["a", "b", "c"] { world.apply(try spec(name), on: 0) }
        world.run(for: .seconds(1))
        for index in 0..<3 {
            world.crash(index)
            world.run(for: .milliseconds(500))
            world.restart(index, begun: 1)
            world.run(for: .seconds(5))
        }
        #expect(world.shortcomings.isEmpty, "\(world.shortcomings)")
        #expect(world.hosts.allSatisfy { $0.placer.otherHostStatuses.count == 2 })
    }

    // MARK: Changes

    @Test(
        "a single instance that changes is ready elsewhere before it ends; where it may not be, it ends first"
    )
    func update() throws {
        for endsFirst in [false, true] {
            var world = world(3)
            var spec = try spec("web")
            spec.placement.endsFirst = endsFirst
            world.apply(spec, on: 0)
            world.run(for: .seconds(1))
            spec.version = 2
            world.apply(spec, on: 1)
            var fewest = 1
            for _ in 0..<400 {
                world.run(for: .milliseconds(10))
                let ready = world.hosts.flatMap(\.programs.values).count { $0.launch.standing == .ready }
                fewest = min(fewest, ready)
            }
            #expect(fewest == (endsFirst ? 0 : 1) && world.shortcomings.isEmpty, "\(world.shortcomings)")
        }
    }

    @Test("a change that fails wherever it is tried leaves the old instance alone")
    func failedUpdate() throws {
        var world = world(3)
        world.apply(try spec("web"), on: 0)
        world.run(for: .seconds(1))
        let home = try #require(world.hosts.firstIndex { !$0.programs.isEmpty })
        for other in 0..<3 where other != home { world.hosts[other].isSick = true }
        world.apply(try spec("web", version: 2), on: 0)
        world.run(for: .seconds(20))
        #expect(world.hosts[home].programs.values.map(\.launch.version) == [1])
        #expect(world.hosts[home].programs.values.allSatisfy { $0.launch.standing == .ready })
        world.apply(try spec("web"), on: 0)
        world.run(for: .seconds(5))
        #expect(world.shortcomings.isEmpty, "\(world.shortcomings)")
    }

    // MARK: What must never run twice

    @Test("an exclusive workload waits for its host through partitions, crashes and pauses")
    func exclusive() throws {
        for seed: UInt64 in 1...10 {
            var world = world(4, seed: seed)
            world.apply(try spec("db", home: "h1"), on: 0)
            world.run(for: .seconds(1))
            #expect(world.hosts[1].programs.count == 1)
            world.cut([0, 1, 0, 0])
            world.run(for: .seconds(20))
            world.heal()
            world.pause(1, for: .seconds(8))
            world.run(for: .seconds(10))
            #expect(world.tally.starts == 1 && world.tally.ends == 0, "\(world.tally)")
            world.crash(1)
            world.run(for: .seconds(10))
            #expect(world.tally.starts == 1)
            world.restart(1, begun: 2_000)
            world.run(for: .seconds(5))
            #expect(world.shortcomings.isEmpty && world.tally.doubled.isEmpty, "\(world.shortcomings)")
        }
    }

    @Test("an exclusive workload that an operator moves stops before it starts elsewhere")
    func move() throws {
        var world = world(3)
        world.apply(try spec("db", home: "h1"), on: 0)
        world.run(for: .seconds(1))
        world.apply(try spec("db", home: "h2"), on: 0)
        world.run(for: .seconds(3))
        #expect(world.shortcomings.isEmpty && world.hosts[2].programs.count == 1, "\(world.shortcomings)")
        #expect(world.tally.starts == 2 && world.tally.ends == 1 && world.tally.doubled.isEmpty)
    }
}
