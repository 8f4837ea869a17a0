import SeededInput
import Testing

@testable import Primitives
@testable import ReplicatedState

/// Replicas that gossip over a network that loses, doubles and reorders messages.
struct ModelNetwork {
    var replicas: [ModelReplica]
    var gossips: [StateGossip]
    var messages: [(from: Int, to: Int, bytes: [UInt8])] = []
    var numbers: SeededNumbers
    /// The percentage of lost messages.
    var lost = 0
    /// Replicas of different parts don't hear each other.
    var parts: [Int]
    /// Directed routes that lose every message: see `way`.
    var deaf: Set<Int> = []
    var refusals: [GossipRefusal] = []
    var doubtful: [PossiblyDeletedValues] = []
    var byteCount = 0
    var messageCount = 0
    var largest = 0
    /// Whether what the stores show is kept, and compared.
    var keepsKeyspaces = true

    init(_ count: Int, seed: UInt64 = 1, groups: [StateGroupID?] = []) {
        replicas = (1...count).map { ModelReplica(UInt64($0)) }
        gossips = replicas.indices.map { StateGossip(group: $0 < groups.count ? groups[$0] : nil) }
        numbers = SeededNumbers(state: seed)
        parts = replicas.map { _ in 0 }
        for one in 0..<count { for other in 0..<count where one != other { up(one, other) } }
    }

    func way(_ from: Int, _ to: Int) -> Int { from * replicas.count + to }

    static func id(_ index: Int) -> InstanceID {
        guard let id = InstanceID([UInt8](repeating: UInt8(index + 1), count: 16)) else { fatalError() }
        return id
    }

    mutating func up(_ one: Int, _ other: Int) { handle(one, .peerUp(ModelNetwork.id(other))) }

    mutating func handle(_ index: Int, _ input: StateGossip.Input) {
        var effects: [StateGossip.Effect] = []
        gossips[index].handle(
            input, store: &replicas[index].store, at: replicas[index].time, effects: &effects)
        for effect in effects {
            switch effect {
            case .send(let id, let bytes):
                let to = Int(id.bytes[0]) - 1
                largest = max(largest, bytes.count)
                guard parts[index] == parts[to], !deaf.contains(way(index, to)), numbers.below(100) >= lost
                else { continue }
                messages.append((index, to, bytes))
                if lost > 0, numbers.below(10) == 0 { messages.append((index, to, bytes)) }
            case .apply(let mutations): if keepsKeyspaces { replicas[index].keyspace.apply(mutations) }
            case .refused(_, let refusal): refusals.append(refusal)
            case .kept(let values): doubtful.append(values)
            case .joined, .reconciled, .acknowledged, .refusedBy: break
            }
        }
    }

    /// Another process in the place of a replica. What was on its way to it or from it is lost.
    mutating func replace(_ index: Int, _ replica: ModelReplica) {
        messages.removeAll { $0.from == index || $0.to == index }
        let now = replicas[index].now
        let wallOffset = replicas[index].wallOffset
        replicas[index] = replica
        replicas[index].now = now
        replicas[index].wallOffset = wallOffset
        gossips[index] = StateGossip()
        for other in replicas.indices where other != index {
            handle(other, .peerDown(ModelNetwork.id(index)))
            up(other, index)
            up(index, other)
        }
    }

    /// The current contents of a replica's disk.
    func snapshot(_ index: Int) throws -> StateStreamDecoder {
        var state = StateStreamDecoder()
        var export = StateStreamEncoder(replicas[index].store)
        while let piece = export.nextChunk(maximumSize: 10_000) { try state.append(piece) }
        return state
    }

    /// Ends without notice, and goes on from what it has on disk: all, unless `disk` says otherwise.
    mutating func restart(_ index: Int, from disk: StateStreamDecoder? = nil) throws {
        let state = try disk ?? snapshot(index)
        let old = replicas[index].store.replica
        let name = ReplicaID(hash: old.hash, epoch: old.epoch + 1)
        var replica = ModelReplica(name.hash, epoch: name.epoch)
        replica.store = try ReplicatedStore(replica: name, hash: ModelReplica.hash, restoring: state)
        replica.store.finishRestoring()
        if keepsKeyspaces { replica.keyspace.apply(replica.store.mutationsToPopulateKeyspace()) }
        replace(index, replica)
    }

    mutating func write(_ index: Int, _ mutations: Mutation...) { write(index, mutations) }

    mutating func write(_ index: Int, _ mutations: [Mutation]) {
        let isAny =
            keepsKeyspaces
            ? replicas[index].run(mutations) != nil
            : replicas[index].store.commitMutations(mutations[...], at: replicas[index].time)
        if isAny { handle(index, .committed) }
    }

    /// Until nothing is on its way, or so many messages have come.
    mutating func deliver(_ maximum: Int = .max) {
        var position = 0
        while position < messages.count, position < maximum {
            if lost > 0, position + 1 < messages.count {
                messages.swapAt(position, position + numbers.below(min(4, messages.count - position)))
            }
            let message = messages[position]
            position += 1
            messageCount += 1
            byteCount += message.bytes.count
            handle(message.to, .message(from: ModelNetwork.id(message.from), message.bytes))
        }
        messages.removeFirst(position)
    }

    /// A second goes by.
    mutating func tick(deliverAll: Bool = true) {
        for index in replicas.indices {
            replicas[index].now += 1_000
            handle(index, .deadline)
        }
        if deliverAll { deliver() }
    }

    var isConverged: Bool {
        replicas.allSatisfy {
            $0.store.version == replicas[0].store.version
                && $0.store.stateHash() == replicas[0].store.stateHash()
                && $0.keyspace == replicas[0].keyspace
        }
    }
}

@Suite("Gossip brings every delta to every replica")
struct StateGossipTests {
    @Test("a write is pushed to each peer once, and acknowledged")
    func push() {
        var network = ModelNetwork(3)
        network.deliver()
        let before = network.messageCount
        network.write(0, .setString("k", "v"))
        #expect(
            network.gossips[0].countPeersWithOwnChanges(through: 1, store: network.replicas[0].store) == 0)
        network.deliver()
        #expect(network.isConverged)
        #expect(network.messageCount - before == 4)
        #expect(
            network.gossips[0].countPeersWithOwnChanges(through: 1, store: network.replicas[0].store) == 2)
    }

    @Test("loss, doubling and reordering are made good", arguments: 0..<UInt64(5))
    func loss(seed: UInt64) {
        var network = ModelNetwork(4, seed: seed)
        network.lost = 30
        var commands = RandomCommands(numbers: SeededNumbers(state: seed), subject: .everything)
        for step in 0..<150 {
            let index = step % 4
            let mutations = commands.next(network.replicas[index].keyspace)
            if network.replicas[index].run(mutations) != nil { network.handle(index, .committed) }
            if step % 5 == 0 { network.deliver() }
            if step % 40 == 0 { network.tick() }
        }
        network.lost = 0
        for _ in 0..<6 { network.tick() }
        #expect(network.isConverged)
        #expect(network.refusals == [])
    }

    @Test("a value larger than a message comes in pieces, over a network that loses some")
    func pieces() {
        var network = ModelNetwork(2)
        network.deliver()
        network.lost = 10
        let value = ByteString([UInt8](repeating: 7, count: 3_000_000))
        network.write(0, .setString("k", value))
        network.write(0, .setString("after", "v"))
        network.deliver()
        for _ in 0..<4 { network.tick() }
        network.lost = 0
        for _ in 0..<4 { network.tick() }
        #expect(network.isConverged)
        #expect(network.largest <= Limits.gossipMessageBytesMaximum)
    }

    @Test("forty replicas become equal, and tell a bounded number of others each second")
    func many() {
        var network = ModelNetwork(40, seed: 7)
        network.deliver()
        network.lost = 20
        for index in network.replicas.indices {
            network.write(index, .setString(ByteString("k\(index)"), "v"))
        }
        network.deliver()
        network.lost = 0
        for _ in 0..<12 { network.tick() }
        #expect(network.isConverged)
        #expect(network.refusals == [])
        network.tick(deliverAll: false)
        #expect(network.messages.count == 40 * Limits.gossipDigestsMaximum)
    }

    @Test("what was written in both parts of a partition is in all replicas after it")
    func partition() {
        var network = ModelNetwork(3)
        network.deliver()
        network.parts = [0, 0, 1]
        for step in 0..<500 {
            network.write(0, .setString(ByteString("a\(step)"), "1"))
            network.write(2, .addMember("s", ByteString("m\(step)")))
        }
        network.deliver()
        network.tick()
        network.parts = [0, 0, 0]
        for _ in 0..<3 { network.tick() }
        #expect(network.isConverged)
    }

    @Test("a peer that knows nobody else gets their deltas by relay")
    func relay() {
        var network = ModelNetwork(3)
        network.deliver()
        // 0 and 2 never hear each other; 1 hears both.
        network.handle(0, .peerDown(ModelNetwork.id(2)))
        network.handle(2, .peerDown(ModelNetwork.id(0)))
        network.write(0, .setString("k", "v"))
        network.deliver()
        for _ in 0..<3 { network.tick() }
        #expect(network.isConverged)
    }

    /// A damaged message that still decodes is a write like any other, so the replicas may then differ. Each must stay sound.
    @Test("no bytes of a peer do harm", arguments: [false, true])
    func fuzz(includesDecodable: Bool) throws {
        var network = ModelNetwork(2)
        network.deliver()
        var numbers = SeededNumbers(state: 9)
        var commands = RandomCommands(numbers: SeededNumbers(state: 3), subject: .everything)
        var (malformed, decodable): (Int, Int) = (0, 0)
        for step in 0..<400 {
            network.write(step % 2, commands.next(network.replicas[step % 2].keyspace))
            if step % 20 == 0 { network.tick(deliverAll: false) }
            let messages: [(from: Int, to: Int, bytes: [UInt8])] = network.messages
            network.messages = []
            for (from, to, bytes) in messages {
                let mutated: [UInt8] = numbers.mutated(bytes)
                if (try? GossipMessage(encoded: mutated)) == nil {
                    malformed += 1
                    expectRefusal(of: mutated, from: from, to: to, &network)
                } else if includesDecodable, mutated != bytes {
                    decodable += 1
                    network.handle(to, .message(from: ModelNetwork.id(from), mutated))
                }
                // The original follows, so that later damage meets a state that has grown.
                network.handle(to, .message(from: ModelNetwork.id(from), bytes))
            }
        }
        #expect(malformed > 100 && (decodable > 100 || !includesDecodable), "\(malformed), \(decodable)")
        for _ in 0..<6 { network.tick() }
        #expect(network.isConverged || includesDecodable)
        for index in network.replicas.indices {
            network.write(index, .setString("after", "v"))
            let keyspace: ModelKeyspace = network.replicas[index].keyspace
            #expect(keyspace.mistakes == [] && keyspace.values["after"] == .string("v"))
            // A restart rebuilds the keyspace from the stored state.
            try network.restart(index)
            #expect(network.replicas[index].keyspace == keyspace)
        }
    }

    private func expectRefusal(of bytes: [UInt8], from: Int, to: Int, _ network: inout ModelNetwork) {
        let before: ModelReplica = network.replicas[to]
        let sent: Int = network.messages.count
        network.refusals = []
        network.handle(to, .message(from: ModelNetwork.id(from), bytes))
        if case .malformed? = network.refusals.first {} else { Issue.record("not refused: \(bytes)") }
        let after: ModelReplica = network.replicas[to]
        #expect(after.store.version == before.store.version && after.keyspace == before.keyspace)
        #expect(network.messages.count == sent)
    }

    @Test("a delta has one encoding, and is what it was after it")
    func coding() throws {
        var numbers = SeededNumbers(state: 4)
        var history = RandomHistory(seed: 11, .everything)
        try history.run(steps: 200)
        for delta in history.group.deltas.joined() {
            let bytes = delta.encoded()
            #expect(try Delta(encoded: bytes) == delta)
            let other = numbers.mutated(bytes)
            if let decoded = try? Delta(encoded: other) { #expect(decoded.encoded() == other) }
        }
    }
}
