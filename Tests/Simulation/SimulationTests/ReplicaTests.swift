import Identity
import Primitives
import ReplicatedState
import SidecarLogic
import SidecarProtocol
import Simulator
import Testing
import Workloads

/// Instances of one workload find each other and may exchange its state, for as long as they may.
@Suite struct ReplicaTests {
    private static func configuration(_ name: String, version: String = "0") -> WorkloadConfiguration {
        var configuration = WorkloadConfiguration(workload: MeetExchangeCutTests.name(name))
        configuration.consistency = .eventual
        configuration.version = version
        return configuration
    }

    private static func others(_ world: World, _ sidecars: [Int], than index: Int) -> Set<InstanceID> {
        Set(sidecars.filter { $0 != index }.map { world.sidecars[$0].instance })
    }

    @Test("every replica reaches every other, and hears it", arguments: Seeds.through(20))
    func allMeet(seed: UInt64) {
        let world = World(seed: seed)
        let sidecars = (0..<4).map { _ in world.launch(Self.configuration("kv")) }
        world.run(for: .seconds(10))
        for index in sidecars {
            #expect(world.sidecars[index].replicas == Self.others(world, sidecars, than: index))
        }
        for index in sidecars {
            for other in Self.others(world, sidecars, than: index) {
                world.hand(.replicate([UInt8(index)], to: other), to: index)
            }
        }
        world.run(for: .seconds(1))
        for index in sidecars {
            let heard = world.sidecars[index].stateMessages.map(\.message)
            #expect(Set(heard) == Set(sidecars.filter { $0 != index }.map { [UInt8($0)] }))
        }
    }

    @Test(
        "replicas reach each other whatever the order in which their sidecars' parts start",
        arguments: Seeds.through(40))
    func scatteredStarts(seed: UInt64) {
        let world = World(seed: seed)
        let sidecars = (0..<4).map { _ in world.launch(Self.configuration("kv"), isScattered: true) }
        world.run(for: .seconds(8))
        #expect(world.violations.isEmpty)
        for index in sidecars {
            #expect(world.sidecars[index].replicas == Self.others(world, sidecars, than: index))
            for other in Self.others(world, sidecars, than: index) {
                world.hand(.replicate([UInt8(index)], to: other), to: index)
            }
        }
        world.run(for: .seconds(1))
        for index in sidecars {
            let heard = world.sidecars[index].stateMessages.map(\.message)
            #expect(Set(heard) == Set(sidecars.filter { $0 != index }.map { [UInt8($0)] }))
        }
    }

    @Test("eighteen replicas, of which six are reset one after the other, all hear each other")
    func resets() {
        let world = World(seed: 5)
        var living = (0..<18).map { _ in world.launch(Self.configuration("kv")) }
        world.run(for: .seconds(5))
        for index in 0..<6 {
            world.reset(living[index])
            world.run(for: .seconds(2))
            living[index] = world.launch(Self.configuration("kv"))
            world.run(for: .seconds(1))
        }
        world.run(for: .seconds(5))
        for index in living {
            #expect(world.sidecars[index].replicas == Self.others(world, living, than: index))
        }
    }

    @Test("a replica that vanishes time and again takes nobody's place, and is dialled ever more seldom")
    func vanishing() {
        let world = World(seed: 3)
        let first = world.launch(Self.configuration("kv"))
        let second = world.launch(Self.configuration("kv"))
        var third = world.launch(Self.configuration("kv"))
        // Room for the current replicas, and for two former ones.
        world.sidecars[second].core.setReplicaLimits(maxConnected: 2, maxAnnounced: 4)
        for _ in 0..<30 {
            world.run(for: .seconds(3))
            world.reset(third)
            third = world.launch(Self.configuration("kv"))
        }
        world.run(for: .seconds(3))
        for index in [first, second, third] {
            #expect(
                world.sidecars[index].replicas == Self.others(world, [first, second, third], than: index))
        }
        let before = world.sidecars[first].lineCount
        world.reset(third)
        world.run(for: Limits.announcementLife)
        #expect(world.sidecars[first].replicas == [world.sidecars[second].instance])
        // 31 replicas are dialled for up to seven minutes, with a log line for each doubling.
        #expect(world.sidecars[first].lineCount - before < 31 * 12)
    }

    @Test("with more replicas than there are places, one that is left out comes as soon as a place is free")
    func places() {
        let world = World(seed: 4)
        let sidecars = (0..<5).map { _ in world.launch(Self.configuration("kv")) }
        world.sidecars[0].core.setReplicaLimits(maxConnected: 3, maxAnnounced: 8)
        world.run(for: .seconds(5))
        let others = Self.others(world, sidecars, than: 0)
        let reached = world.sidecars[0].replicas
        #expect(reached.count == 3 && reached.isSubset(of: others))
        let ended = sidecars.first { reached.contains(world.sidecars[$0].instance) }!
        world.reset(ended)
        world.run(for: .seconds(2))
        #expect(world.sidecars[0].replicas == others.subtracting([world.sidecars[ended].instance]))
    }

    @Test("the peer limits of replicas and gossip fit the maximum number of hosts")
    func limits() {
        #expect(Limits.replicaPeersMaximum == Limits.registeredHostsMaximum - 1)
        #expect(Limits.gossipPeersMaximum >= Limits.replicaPeersMaximum)
    }

    @Test("another workload's replica is never reached, and is offered nothing")
    func outsiders() {
        let world = World(seed: 1)
        let kv = world.launch(Self.configuration("kv"))
        let other = world.launch(Self.configuration("other"))
        var stateless = Self.configuration("kv")
        stateless.consistency = .none
        let without = world.launch(stateless)
        world.run(for: .seconds(10))
        for index in [kv, other, without] {
            #expect(world.sidecars[index].replicas.isEmpty)
            #expect(world.sidecars[index].core.status.peers.isEmpty)
        }
    }

    @Test(
        "a replica whose certificate ends is down at once, and nothing passes after",
        arguments: Seeds.through(5))
    func expiry(seed: UInt64) {
        let world = World(seed: seed)
        let first = world.launch(Self.configuration("kv"), lifetime: .seconds(10))
        let second = world.launch(Self.configuration("kv"))
        world.run(for: .seconds(4))
        #expect(world.sidecars[first].replicas.count == 1)
        world.stepWallClock(by: 20_000)
        #expect(world.sidecars[first].replicas.isEmpty)
        let heard = world.sidecars[second].stateMessages.count
        world.hand(.replicate([1], to: world.sidecars[second].instance), to: first)
        world.run(for: .seconds(1))
        #expect(world.sidecars[second].stateMessages.count == heard)
    }

    @Test("after a partition, and after a lost session, replicas meet again", arguments: Seeds.through(10))
    func healing(seed: UInt64) {
        let world = World(seed: seed)
        let sidecars = (0..<3).map { _ in world.launch(Self.configuration("kv")) }
        world.run(for: .seconds(5))
        world.partitioned = [[sidecars[0], sidecars[1]]]
        world.run(for: .seconds(60))
        #expect(world.sidecars[0].replicas == [world.sidecars[2].instance])
        world.partitioned = []
        world.breakLinks(between: sidecars[1], and: sidecars[2])
        world.run(for: .seconds(10))
        for index in sidecars {
            #expect(world.sidecars[index].replicas == Self.others(world, sidecars, than: index))
        }
    }

    @Test("the workload finds its state by name, both ways, and only with state")
    func names() throws {
        let world = World(seed: 2)
        let kv = world.launch(Self.configuration("kv"))
        var stateless = Self.configuration("plain")
        stateless.consistency = .none
        let plain = world.launch(stateless)
        let yes = world.ask(kv, "state.mesh")
        let no = world.ask(plain, "state.mesh")
        world.run(for: .seconds(1))
        #expect(
            world.sidecars[kv].answers[yes] == .address(VirtualAddressRange.original.stateEndpoint.address))
        #expect(world.sidecars[plain].answers[no] == .nameError)
        #expect(world.sidecars[kv].listeners.contains(VirtualAddressRange.original.stateEndpoint))
        #expect(!world.sidecars[plain].listeners.contains(VirtualAddressRange.original.stateEndpoint))
    }
}
