import Testing

@testable import Primitives
@testable import ReplicatedState

@Suite("Reimported states")
struct RenewedStateTests {
    private static let name = [UInt8](repeating: 9, count: 16)

    private func contents(_ store: ReplicatedStore) throws -> StateLogContents {
        var contents = StateLogContents(group: try #require(StateGroupID([UInt8](repeating: 7, count: 16))))
        var export = StateStreamEncoder(store)
        while let chunk = export.nextChunk(maximumSize: 20) { contents.chunks.append(chunk) }
        return contents
    }

    /// As it is after its first start.
    private func replica(_ contents: StateLogContents, at now: Now) throws -> ModelReplica {
        let name = ReplicaID(naming: RenewedStateTests.name, epoch: 2)
        var replica = ModelReplica(name.hash, epoch: name.epoch)
        for record in contents.records where record.type == StateReplica.LogRecordType.delta {
            replica.keyspace.apply(try replica.store.mergeDelta(encoded: record.payload, at: now))
        }
        replica.store.finishRestoring()
        return replica
    }

    @Test(
        "a reimported state is accepted by replicas that refused the original, and has only its visible data")
    func startAtBoot() throws {
        var network = ModelNetwork(4)
        network.write(3, .setString("k", "v"))
        network.deliver()
        let old = network.replicas[3]
        network.write(0, .delete("k"))
        // The old replica is forgotten, with all that was known of it.
        for round in 0..<40 {
            let left = network.replicas[3].store.replica.hash
            network.replace(3, ModelReplica(UInt64(100 + round)))
            network.replicas[0].store.removeReplica(withHash: left)
            network.tick()
            network.write(3, .setString("x", ByteString("\(round)")))
            for _ in 0..<5 { network.tick() }
        }
        network.replace(3, old)
        network.write(3, .setString("own", "late"), .insertElements("l", index: 0, ["a", "b"]))
        network.write(3, .setScore("z", member: "m", 1.5), .addMember("s", "one"))
        network.write(3, .setExpiry("own", WallTime(milliseconds: 5_000_000_000_000)))
        for _ in 0..<5 { network.tick() }
        #expect(network.refusals.contains(.join(.gone(old.store.replica))))
        #expect(network.replicas[0].keyspace.string("own") == nil)

        let shown = network.replicas[3].store.mutationsToPopulateKeyspace()
        let renewed = try contents(network.replicas[3].store).rewrittenAsNewReplicaLog(
            named: RenewedStateTests.name, at: network.replicas[3].time, seed: 5)
        network.refusals = []
        network.replace(3, try replica(renewed, at: network.replicas[3].time))
        #expect(network.replicas[3].store.mutationsToPopulateKeyspace() == shown)
        for _ in 0..<8 { network.tick() }
        let isConverged = network.isConverged
        #expect(isConverged && network.refusals == [])
        for index in 0..<4 {
            #expect(network.replicas[index].keyspace.string("own") == "late")
            // Nobody could tell that this was removed.
            #expect(network.replicas[index].keyspace.string("k") == "v")
            #expect(network.replicas[index].keyspace.string("x") == "39")
            #expect(network.replicas[index].store.replicas.position(of: old.store.replica) == nil)
        }
    }

    @Test(
        "a reimported state neither duplicates nor overwrites data that the other replicas have",
        arguments: [true, false])
    func others(hasTheirLog: Bool) throws {
        var network = ModelNetwork(3)
        network.deliver()
        network.write(
            0, .addToString("n", 10), .insertElements("l", index: 0, ["x", "y"]), .setString("s", "old"))
        network.write(
            1, .addToField("h", field: "f", 10), .addToScore("z", member: "k", 2), .addMember("m", "a"))
        network.write(0, .setEntry("e", id: EntryID(milliseconds: 5, sequence: 1).bytes, "v"))
        network.deliver()
        network.parts = [0, 1, 0]
        network.write(
            1, .setString("own", "kept"), .addToString("n", 1), .insertElements("t", index: 0, ["u"]))
        let left = network.replicas[1].store
        network.replicas[0].store.removeReplica(withHash: left.replica.hash)
        for _ in 0..<6 { network.tick() }
        network.write(0, .setString("s", "new"), .addToString("n", 5))
        network.deliver()
        if !hasTheirLog { for index in [0, 2] { try network.restart(index) } }

        let renewed = try contents(left).rewrittenAsNewReplicaLog(
            named: RenewedStateTests.name, at: network.replicas[0].time, seed: 5)
        network.refusals = []
        network.parts = [0, 0, 0]
        network.replace(1, try replica(renewed, at: network.replicas[0].time))
        network.deliver()
        network.write(2, .addToString("n", 1))
        for _ in 0..<8 { network.tick() }
        let isConverged = network.isConverged
        #expect(isConverged && network.refusals == [])
        for replica in network.replicas {
            #expect(replica.keyspace.string("n") == "16")
            #expect(replica.keyspace.list("l") == ["x", "y"])
            #expect(replica.keyspace.hash("h") == ["f": "10"])
            #expect(replica.keyspace.score("z", "k") == 2)
            #expect(replica.keyspace.string("s") == "new")
            #expect(replica.keyspace.set("m") == ["a"])
            #expect(replica.keyspace.entries("e").count == 1)
            #expect(replica.keyspace.string("own") == "kept")
            #expect(replica.keyspace.list("t") == ["u"])
        }
    }

    @Test("reimporting a truncated state fails instead of giving a partial state")
    func unreadable() throws {
        var source = ModelReplica(1)
        _ = source.run([.setString("k", "v"), .setString("l", "w")])
        var broken = try contents(source.store)
        broken.chunks.removeLast()
        #expect(throws: UnreadableStateError.self) {
            try broken.rewrittenAsNewReplicaLog(named: RenewedStateTests.name, at: source.time, seed: 1)
        }
    }
}
