import Foundation
import SeededInput
import Testing

@testable import ReplicatedState

/// Replicas that write, crash, lose what wasn't synced, join, leave, and hear each other or not, by a seed.
private struct GossipScenario {
    static let all = ByteString("all")

    var network: ModelNetwork
    var numbers: SeededNumbers
    var commands: RandomCommands
    /// The contents of each replica's disk.
    var disks: [StateStreamDecoder] = []
    /// Writes that some replica holds, so that they must never be lost.
    var expected: Set<ByteString> = []
    var writes = 0
    var newcomers: UInt64 = 0
    var departed: Set<UInt64> = []
    var failures: [String] = []
    /// The replicas whose data had to be imported again.
    var reimports: Int = 0
    /// The furthest that a clock was ahead.
    var latestOffset: Int64 = 0
    /// Replicas leave, and those that crash had everything on their disks; or none leaves, and disks may be old: a
    /// disk from before somebody was forgotten permanently is refused.
    let canLeave: Bool

    /// The deliberate bug in every replica.
    let mutant: ReplicatedStore.InjectedDefect

    init(seed: UInt64, _ mutant: ReplicatedStore.InjectedDefect = .none) throws {
        self.mutant = mutant
        network = ModelNetwork(4, seed: seed)
        network.keepsKeyspaces = true
        numbers = SeededNumbers(state: seed)
        canLeave = seed % 2 == 0
        commands = RandomCommands(numbers: SeededNumbers(state: seed &+ 1), subject: .everything)
        for index in 0..<4 {
            disks.append(try network.snapshot(index))
            if numbers.below(2) == 0 {
                network.replicas[index].store.log.bytesMaximum = 200 + numbers.below(3_000)
            }
        }
    }

    mutating func run(steps: Int) throws -> UInt64 {
        for _ in 0..<steps { try step() }
        network.parts = [0, 0, 0, 0]
        network.lost = 0
        network.deaf = []
        // Clocks that were wrong are put right; none goes back behind what the others have believed.
        let latest = network.replicas.map { $0.now + latestOffset }.max() ?? 0
        for index in 0..<4 { network.replicas[index].wallOffset = latest - network.replicas[index].now }
        settle(seconds: 60)
        repeatRemovals()
        network.refusals = []
        settle(seconds: 20)
        try reimportRefused()
        check()
        return network.replicas[0].store.stateHash()
    }

    private mutating func settle(seconds: Int) { for _ in 0..<seconds where !isSettled { tick() } }

    /// A second goes by. Its messages are bounded, so that an endless exchange fails the seed rather than exhausting the memory.
    private mutating func tick() {
        guard failures.isEmpty else { return }
        network.tick(deliverAll: false)
        network.deliver(20_000)
        if !network.messages.isEmpty { failures.append("the replicas exchange messages endlessly") }
    }

    /// A removal may not reach a replica that has no change of the removed one. An operator then has to repeat it there.
    private mutating func repeatRemovals() {
        for index in 0..<4 {
            let store = network.replicas[index].store
            for name in store.replicas.names
            where departed.contains(name.hash) && store.lastSeenCounter(of: name) == 0 {
                network.replicas[index].store.removeReplica(withHash: name.hash)
            }
        }
    }

    /// Follows the log's advice for each replica that is refused because it may predate a removal: stops it, and imports its data
    /// again. All checks then apply, so a refused replica must have kept its data.
    private mutating func reimportRefused() throws {
        guard !isSettled else { return }
        network.refusals = []
        tick()
        let refused: [Int] = (0..<4).filter {
            network.refusals.contains(.join(.gone(network.replicas[$0].store.replica)))
        }
        for index in refused { network.parts[index] = 1 + index }
        for index in refused {
            let old: ModelReplica = network.replicas[index]
            failures += old.keyspace.mistakes
            departed.insert(old.store.replica.hash)
            reimports += 1
            network.parts[index] = 0
            network.replace(index, try old.reimported(as: [UInt8](repeating: UInt8(reimports), count: 16)))
            for _ in 0..<10 { tick() }
        }
        guard !refused.isEmpty else { return }
        for hash in departed.sorted() {
            for index in 0..<4 { network.replicas[index].store.removeReplica(withHash: hash) }
        }
        settle(seconds: 60)
    }

    private var isSettled: Bool {
        network.isConverged && network.replicas.allSatisfy { $0.store.version.entries.count <= 4 }
    }

    private mutating func step() throws {
        let index = numbers.below(4)
        for each in 0..<4 {
            network.replicas[each].store.mutant = mutant
            // So that names are forgotten often.
            network.replicas[each].store.retiredMaximum = 1
        }
        switch numbers.below(40) {
        case 0...11: write(index)
        case 12...17:
            let mutations = commands.next(network.replicas[index].keyspace)
            if mutations != [.deleteAll] { network.write(index, mutations) }
        case 18...27: network.deliver(1 + numbers.below(20))
        case 28...32: network.tick(deliverAll: false)
        case 33: network.parts = (0..<4).map { _ in numbers.below(2) }
        case 34: network.deaf = [numbers.below(16), numbers.below(16)]
        case 35: network.lost = numbers.below(4) * 10
        case 36: setClock(index)
        case 37: disks[index] = try network.snapshot(index)
        case 38: try crash(index)
        default: if canLeave, numbers.below(3) == 0 { try leave(index) }
        }
    }

    /// Runs on, or jumps: within the bound of what the others follow, or an hour ahead. Where replicas leave it
    /// only runs on: a newcomer whose clock is behind the others' may be taken for one of long ago.
    private mutating func setClock(_ index: Int) {
        network.replicas[index].now += Int64(numbers.below(20_000))
        if canLeave { return }
        let offset = numbers.below(12) == 0 ? 3_600_000 : Int64(numbers.below(200_000)) - 100_000
        network.replicas[index].wallOffset = offset
        latestOffset = max(latestOffset, offset)
    }

    private mutating func write(_ index: Int) {
        let name = ByteString("w\(writes)")
        writes += 1
        network.write(index, .addMember(GossipScenario.all, name))
        if network.replicas[index].keyspace.type(GossipScenario.all) == "set" { expected.insert(name) }
    }

    private mutating func crash(_ index: Int) throws {
        let maximum = network.replicas[index].store.log.bytesMaximum
        if canLeave || numbers.below(2) == 0 { disks[index] = try network.snapshot(index) }
        try network.restart(index, from: disks[index])
        network.replicas[index].store.log.bytesMaximum = maximum
        // The epoch is on the disk before the first change.
        disks[index] = try network.snapshot(index)
        forgetLost()
    }

    private mutating func leave(_ index: Int) throws {
        let left = network.replicas[index].store.replica.hash
        departed.insert(left)
        newcomers += 1
        network.replace(index, ModelReplica(1_000 + newcomers))
        disks[index] = try network.snapshot(index)
        for other in 0..<4 where other != index {
            network.replicas[other].store.removeReplica(withHash: left)
        }
        forgetLost()
    }

    /// A write that no replica holds any more was never durable anywhere.
    private mutating func forgetLost() {
        let stores = network.replicas.map { $0.store.entries[GossipScenario.all]?.contents.members }
        expected = expected.filter { name in stores.contains { $0?[name] != nil } }
    }

    private mutating func check() {
        if !network.isConverged {
            failures.append("not converged; refused last: \(network.refusals.suffix(3))")
        }
        for (index, replica) in network.replicas.enumerated() {
            let members = replica.store.entries[GossipScenario.all]?.contents.members
            let lost = expected.filter { members?[$0] == nil }
            if !lost.isEmpty { failures.append("\(lost.count) writes are lost at replica \(index)") }
            if replica.store.version.entries.count > 4 {
                failures.append("\(replica.store.version.entries.count) replicas in the version of \(index)")
            }
            if !replica.keyspace.mistakes.isEmpty {
                failures.append("\(replica.keyspace.mistakes.prefix(3))")
            }
        }
    }
}

extension ModelReplica {
    /// The replica that `mesh state import --anew` makes of this one, after its first start.
    fileprivate func reimported(as name: [UInt8]) throws -> ModelReplica {
        let group: StateGroupID = try #require(StateGroupID(name))
        let contents = StateLogContents(
            showing: store.mutationsToPopulateKeyspace(), group: group, as: name, at: time, seed: 5)
        var replica = ModelReplica(ReplicaID(naming: name, epoch: 2).hash, epoch: 2)
        for record in contents.records where record.type == StateReplica.LogRecordType.delta {
            replica.keyspace.apply(try replica.store.mergeDelta(encoded: record.payload, at: time))
        }
        replica.store.finishRestoring()
        return replica
    }
}

@Suite("Replicas that crash, join and leave")
struct GossipScenarioTests {
    private static let seeds: ClosedRange<UInt64> =
        ProcessInfo.processInfo.environment["MESH_TEST_LONG"] == nil ? 1...60 : 1...3_000

    @Test("replicas converge without loss for every seed")
    func scenarios() throws {
        var reimports = 0
        for seed in GossipScenarioTests.seeds {
            var scenario = try GossipScenario(seed: seed)
            _ = try scenario.run(steps: 400)
            if scenario.reimports > 0 { reimports += 1 }
            #expect(scenario.failures == [], "seed \(seed)")
        }
        #expect(reimports <= GossipScenarioTests.seeds.count / 300)
    }

    @Test(
        "changes beyond a seal reach all replicas, if the sealer didn't know their holder",
        arguments: [1_465, 1_950])
    func changesBeyondSeal(seed: UInt64) throws {
        var scenario = try GossipScenario(seed: seed)
        _ = try scenario.run(steps: 400)
        #expect(scenario.failures == [] && scenario.reimports == 0)
    }

    @Test("a removed replica's epoch that becomes known after the removal is sealed too")
    func lateEpoch() throws {
        var scenario = try GossipScenario(seed: 3_150)
        _ = try scenario.run(steps: 400)
        #expect(scenario.failures == [])
    }

    @Test("a seal by a retired replica causes no endless series of state transfers")
    func retiredSealer() throws {
        var scenario = try GossipScenario(seed: 4_342)
        _ = try scenario.run(steps: 400)
        #expect(scenario.failures == [])
    }

    @Test("a refused replica keeps its data, and all agree after it is imported again")
    func reimport() throws {
        var scenario = try GossipScenario(seed: 120)
        _ = try scenario.run(steps: 400)
        #expect(scenario.failures == [] && scenario.reimports > 0)
    }

    @Test(
        "the scenarios detect injected defects",
        arguments: [
            ReplicatedStore.InjectedDefect.ignoresDependencies, .removesUnseen, .advancesEarly, .sealsAlone,
            .retiresEarly,
            .recallsForgotten,
        ])
    func mutants(mutant: ReplicatedStore.InjectedDefect) throws {
        let isNoticed = try (1...200).contains { seed in
            var scenario = try GossipScenario(seed: UInt64(seed), mutant)
            _ = try scenario.run(steps: 400)
            return !scenario.failures.isEmpty
        }
        #expect(isNoticed)
    }

    @Test("a scenario is deterministic for its seed")
    func determinism() throws {
        for seed in UInt64(1)...5 {
            var (one, other) = (try GossipScenario(seed: seed), try GossipScenario(seed: seed))
            #expect(try one.run(steps: 300) == other.run(steps: 300))
            #expect(one.network.byteCount == other.network.byteCount)
        }
    }
}
