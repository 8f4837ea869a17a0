import Testing

@testable import Primitives
@testable import ReplicatedState

/// Replica 1 sends changes only to replica 2, which the others don't know, and then loses them. Replica 0 seals its epoch.
@Suite("Changes that a seal has missed")
struct MissedChangeTests {
    private static let origin = ReplicaID(hash: 2, epoch: 1)

    /// How much the sealer's group remembers of the sealed epoch when it meets the holder.
    enum Memory: CaseIterable {
        /// The seal is written, and not yet acknowledged.
        case sealed
        case retired
        case forgotten
    }

    /// - Returns: The network, with replica 2 still cut off.
    private func history(_ memory: Memory, late: [Mutation]) throws -> ModelNetwork {
        var network = ModelNetwork(4)
        network.messages = []
        network.parts = [0, 0, 1, 0]
        network.write(0, .setString("shared", "v"), .addToString("sum", 1))
        network.write(1, .setString("deleted", "v"))
        network.pass(seconds: 4)
        let disk: StateStreamDecoder = try network.snapshot(1)
        network.parts = [0, 1, 1, 0]
        network.pass(seconds: 4)
        network.write(1, late)
        network.deliver()
        network.parts = [0, 0, 1, 0]
        try network.restart(1, from: disk)
        for index in 0..<4 where memory == .forgotten { network.replicas[index].store.retiredMaximum = 1 }
        network.pass(seconds: 1)
        network.write(0, .delete("deleted"))
        for _ in 0..<10
        where memory != .sealed || !network.replicas[0].store.hasFinalChanges(ofDepartedReplica: Self.origin)
        {
            network.deliver()
            network.tick(deliverAll: false)
        }
        let sealer: ReplicatedStore = network.replicas[0].store
        try #require(sealer.hasFinalChanges(ofDepartedReplica: Self.origin))
        try #require(sealer.hasRetiredAndDroppedReplica(Self.origin) == (memory == .forgotten))
        try #require(sealer.unacknowledgedSeals.isEmpty == (memory != .sealed))
        return network
    }

    private func heal(_ network: inout ModelNetwork) {
        network.parts = [0, 0, 0, 0]
        network.pass(seconds: 20)
        let isConverged: Bool = network.isConverged
        #expect(isConverged)
        for replica in network.replicas {
            #expect(replica.store.version.entries.count == 4)
            #expect(replica.keyspace.string("deleted") == nil)
            #expect(replica.keyspace.mistakes == [])
        }
    }

    @Test("a new replica that imports a retired name reopens no seal")
    func newcomer() throws {
        let network: ModelNetwork = try history(.retired, late: [.setString("late", "v")])
        var store: ReplicatedStore = ModelReplica(9).store
        _ = try store.mergeImportedState(try network.snapshot(0), at: network.replicas[0].time)
        #expect(store.hasFinalChanges(ofDepartedReplica: Self.origin) && store.unacknowledgedSeals.isEmpty)
        #expect(store.lastSeenCounter(of: store.replica) == 0)
    }

    @Test("a deletion that a seal missed reaches all replicas", arguments: Memory.allCases)
    func removal(_ memory: Memory) throws {
        var network: ModelNetwork = try history(memory, late: [.delete("shared")])
        heal(&network)
        #expect(network.replicas.allSatisfy { $0.keyspace.string("shared") == nil })
        #expect(network.doubtful == [])
    }

    @Test(
        "values that a seal missed reach all replicas, and are reported if they might have been deleted",
        arguments: Memory.allCases)
    func values(_ memory: Memory) throws {
        var network: ModelNetwork = try history(
            memory, late: [.setString("late", "v"), .addToString("sum", 2)])
        heal(&network)
        for replica in network.replicas {
            #expect(replica.keyspace.string("late") == "v" && replica.keyspace.string("sum") == "3")
        }
        let report = PossiblyDeletedValues(origin: Self.origin, keyCount: 2, keys: ["late", "sum"])
        #expect(network.doubtful == (memory == .forgotten ? [report] : []))
    }

    @Test("a concurrent deletion doesn't remove values that a seal missed", arguments: Memory.allCases)
    func concurrentRemoval(_ memory: Memory) throws {
        var network: ModelNetwork = try history(memory, late: [.addMember("set", "late")])
        network.write(3, .addMember("set", "removed"))
        network.deliver()
        network.parts = [0, 0, 0, 1]
        network.write(3, .delete("set"))
        network.pass(seconds: 6)
        heal(&network)
        for replica in network.replicas {
            #expect(replica.store.entries["set"]?.contents.members.names == ["late"])
        }
    }

    @Test("the holder restarts before the others have fetched them", arguments: Memory.allCases)
    func restart(_ memory: Memory) throws {
        var network: ModelNetwork = try history(memory, late: [.setString("late", "v")])
        network.parts = [0, 0, 0, 0]
        for _ in 0..<2_000 where !network.replicas[2].store.hasFinalChanges(ofDepartedReplica: Self.origin) {
            if network.messages.isEmpty { network.tick(deliverAll: false) } else { network.deliver(1) }
        }
        try #require(network.replicas[2].store.hasFinalChanges(ofDepartedReplica: Self.origin))
        try network.restart(2)
        heal(&network)
        #expect(network.replicas.allSatisfy { $0.keyspace.string("late") == "v" })
    }

    @Test("a snapshot keeps a reopened seal, also one that covers no change", arguments: [0, 1] as [UInt64])
    func snapshot(agreed: UInt64) throws {
        var network: ModelNetwork = try history(.sealed, late: [.setString("late", "v")])
        let index: Int = try #require(network.replicas[2].store.replicas.position(of: Self.origin))
        let time: HybridTimestamp = network.replicas[0].store.lastSeal
        network.replicas[2].store.standings[index] = .sealed(
            by: CompactChangeID(0, 1), at: agreed, time: time)
        try network.restart(2)
        let store: ReplicatedStore = network.replicas[2].store
        let restored: Int = try #require(store.replicas.position(of: Self.origin))
        #expect(
            store.standings[restored].agreedLastCounterAndSealTime(seenCounter: store.seen[restored])?.counter
                == agreed)
        let digest = GossipMessage.digest(network.gossips[2].makeDigest(of: store))
        #expect(try GossipMessage(encoded: digest.encoded()) == digest)
    }

    @Test("the warning names ten keys, and counts the others", arguments: [10, 11])
    func warning(count: Int) throws {
        let late: [Mutation] = (0..<count).map { .setString(ByteString("k\(10 + $0)"), "v") }
        var network: ModelNetwork = try history(.forgotten, late: late)
        heal(&network)
        let text: String = try #require(network.doubtful.first).description
        #expect(text.contains("\(Self.origin)") && text.contains("check \(count) keys: \"k10\", "))
        #expect(text.hasSuffix(count == Limits.doubtfulKeysNamed ? "\"k19\"" : "\"k19\", …"))
    }

    @Test("an old disk of a replica that took part in the seal brings no deleted value back")
    func oldDisk() throws {
        var network = ModelNetwork(2)
        network.pass(seconds: 3)
        network.write(1, .setString("deleted", "v"))
        network.deliver()
        let disk: StateStreamDecoder = try network.snapshot(0)
        network.write(1, .delete("deleted"))
        try network.restart(1)
        network.replicas[1].store.retiredMaximum = 1
        network.pass(seconds: 10)
        try #require(network.replicas[1].store.hasRetiredAndDroppedReplica(Self.origin))
        try network.restart(0, from: disk)
        network.pass(seconds: 10)
        let isConverged: Bool = network.isConverged
        #expect(isConverged && network.doubtful == [])
        #expect(network.replicas[0].keyspace.string("deleted") == nil)
    }
}

extension ModelNetwork {
    fileprivate mutating func pass(seconds: Int) { for _ in 0..<seconds { tick() } }
}
