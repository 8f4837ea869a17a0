import SeededInput
import Testing

@testable import ReplicatedState

@Suite("No bytes of a peer do harm to a whole state")
struct StateFuzzTests {
    @Test("a changed stream is refused, or merged like another's state", arguments: 0..<UInt64(4))
    func stream(seed: UInt64) throws {
        var history = RandomHistory(seed: seed, .everything)
        history.settles = false
        try history.run(steps: 120)
        var export = StateStreamEncoder(history.beforeSync[0].store)
        var bytes: [UInt8] = []
        while let piece = export.nextChunk(maximumSize: 1_000) { bytes += piece }
        var numbers = SeededNumbers(state: seed)
        var refused = 0
        var merged = 0
        for _ in 0..<1_500 {
            var other = history.beforeSync[1]
            do {
                var state = StateStreamDecoder()
                try state.append(numbers.below(3) == 0 ? numbers.mutated(bytes) : changed(bytes, &numbers))
                guard state.isComplete else { continue }
                _ = try other.store.mergeImportedState(state, at: ModelReplica.time(other.now))
                merged += 1
                // The store still works on its contents.
                _ = other.store.mutationsToPopulateKeyspace()
                _ = other.store.commitMutations([.deleteAll], at: ModelReplica.time(other.now))
                other.store.collectGarbage()
                _ = KeyRangeHashIndex(other.store).hash(of: .whole)
            } catch { refused += 1 }
        }
        #expect(refused > 100)
        #expect(merged > 100)
    }

    /// Changes a single byte, so that the lengths mostly stay right.
    private func changed(_ bytes: [UInt8], _ numbers: inout SeededNumbers) -> [UInt8] {
        var bytes = bytes
        bytes[numbers.below(bytes.count)] ^= UInt8(1 << numbers.below(8))
        return bytes
    }

    @Test("mutated messages of a state transfer cause refusals, and no crash", arguments: 0..<UInt64(4))
    func messages(seed: UInt64) {
        var network = ModelNetwork(3, seed: seed)
        network.deliver()
        var numbers = SeededNumbers(state: seed)
        var commands = RandomCommands(numbers: SeededNumbers(state: seed), subject: .everything)
        for index in 0..<3 { network.replicas[index].store.log.bytesMaximum = 300 }
        for round in 0..<60 {
            network.parts = [0, 1, 2]
            for step in 0..<12 { network.writeAny(step % 3, &commands) }
            network.parts = [0, 0, 0]
            for _ in 0..<3 {
                network.tick(deliverAll: false)
                for _ in 0..<8 {
                    let messages = network.messages
                    network.messages = []
                    for message in messages {
                        let isChanged = round % 2 == 0 && numbers.below(4) == 0
                        let bytes = isChanged ? numbers.mutated(message.bytes) : message.bytes
                        network.handle(message.to, .message(from: ModelNetwork.id(message.from), bytes))
                    }
                }
            }
        }
        #expect(!network.refusals.isEmpty)
    }

    @Test("every message has one encoding, and is what it was after it")
    func coding() throws {
        let replica = ReplicaID(hash: 7, epoch: 3)
        let other = ReplicaID(hash: 9, epoch: 1)
        var version = VersionVector()
        version[replica] = 12
        let digest = GossipMessage.Digest(
            group: StateGroupID([UInt8](repeating: 5, count: 16)), replica: replica, version: version,
            wantsAnswer: true, number: 4, birth: HybridTimestamp(raw: 1 << 40),
            lastSeal: HybridTimestamp(raw: 9),
            closed: [
                DepartedReplica(replica: replica, isRemoved: false),
                DepartedReplica(replica: other, isRemoved: true),
            ],
            seals: [DepartedReplicaSeal(replica: other, counter: 5, by: Dot(replica, 12))])
        let ranges = [
            RangeHashQuery(range: .whole, hash: nil),
            RangeHashQuery(range: KeyHashRange(depth: 3, prefix: 0xABC), hash: 8),
            RangeHashQuery(range: KeyHashRange(depth: 16, prefix: .max), hash: 0),
        ]
        let messages: [GossipMessage] = [
            .digest(digest), .rangesAsked(session: 1, round: 2, ranges),
            .rangesAnswered(session: 1, round: 2, [.equal, .split, .taken]),
            .stateWanted(session: 1, offset: 7), .truncated(other),
            .statePiece(.init(session: 1, offset: 3, bytes: [1, 2])), .acknowledgement(version, nil),
            .refused(other, isPermanent: true),
        ]
        var numbers = SeededNumbers(state: 1)
        for message in messages {
            let bytes = message.encoded()
            #expect(try GossipMessage(encoded: bytes) == message)
            for end in 0..<bytes.count { _ = try? GossipMessage(encoded: Array(bytes[..<end])) }
            for _ in 0..<500 {
                let changed = numbers.mutated(bytes)
                if let decoded = try? GossipMessage(encoded: changed) {
                    #expect(decoded.encoded() == changed)
                }
            }
        }
    }
}
