import Primitives
import ReplicatedState
import Simulator
import Testing

/// How replicas merge concurrent commands, as their clients see it.
///
/// A table is read from left to right: `a`, `b` and `c` run commands, `wait` lets milliseconds go by, `part` and `meet`
/// cut all links and mend them. The replicas begin connected.
@Suite("Concurrent commands on different replicas")
struct ReplicaMeetingTests {
    struct Table: CustomTestStringConvertible, Sendable {
        let steps: String
        /// A command and its answer, on every replica.
        let found: [(String, String)]

        init(_ steps: String, _ found: (String, String)...) {
            self.steps = steps
            self.found = found
        }

        var testDescription: String { steps }
    }

    static let expiries = [
        // Data written to a key with a time to live expires with the key.
        Table("part; a INCR k; a PEXPIRE k 1000; b INCR k; wait 2000; meet", ("EXISTS k", "0")),
        Table("part; b INCR k; a INCR k; a PEXPIRE k 1000; c INCR k; wait 9000; meet", ("EXISTS k", "0")),
        Table(
            "part; a HSET k user 1; a PEXPIRE k 1000; b HSET k last 9; wait 2000; meet", ("EXISTS k", "0")),
        Table("a RPUSH k x; a PEXPIRE k 2500; part; b RPUSH k y; wait 2000; meet", ("EXISTS k", "0")),
        Table("part; a SADD k x; a EXPIRE k 50; b SADD k y; meet", ("SCARD k", "2"), ("TTL k", "49")),
        Table("a SET k 4 EX 50; part; a DEL k; b INCR k; meet", ("GET k", "1"), ("TTL k", "49")),
        // A key that is written after its expiry is a new key.
        Table("a SET k v PX 2500; part; wait 3000; b HSET k f 1; meet", ("HGET k f", "1"), ("TTL k", "-1")),
        Table(
            "a SET k v PX 2500; part; wait 3000; b SET k w; c SADD m x; meet", ("GET k", "w"), ("TTL k", "-1")
        ),
        // The longest time wins, PERSIST among them, for the whole key.
        Table(
            "a SET k v PX 2500; part; b EXPIRE k 50; wait 3000; meet", ("GET k", "v"), ("TTL k", "46")),
        Table("a SET k v PX 2500; part; b PERSIST k; wait 3000; meet", ("GET k", "v"), ("TTL k", "-1")),
        Table(
            "a HSET k user 1; a PEXPIRE k 2500; part; b HSET k last 9; b EXPIRE k 50; wait 3000; meet",
            ("HMGET k user last", "1 9"), ("TTL k", "46")),
        Table(
            "a RPUSH k x y; a PEXPIRE k 2500; part; b RPUSH k z; b EXPIRE k 50; wait 3000; meet",
            ("LRANGE k 0 -1", "x y z"), ("TTL k", "46")),
        Table(
            "a INCRBY k 5; b INCRBY k 2; a PEXPIRE k 3500; part; b INCR k; b EXPIRE k 50; wait 4000; meet",
            ("GET k", "8"), ("TTL k", "45")),
        Table(
            "a ZADD k 1 x; a XADD s 1-1 f v; a PEXPIRE k 3500; a PEXPIRE s 3500; part; b EXPIRE k 50; "
                + "b EXPIRE s 50; wait 4000; meet", ("ZSCORE k x", "1"), ("XLEN s", "1")),
        Table("a SET k v EX 50; part; a EXPIRE k 20; b EXPIRE k 90; meet", ("TTL k", "89")),
        Table("a SET k v EX 50; part; a EXPIRE k 20; b APPEND k x; meet", ("GET k", "vx"), ("TTL k", "19")),
        // A concurrent EXPIRE doesn't undo DEL.
        Table("a SET k v EX 50; part; b EXPIRE k 90; a DEL k; meet", ("EXISTS k", "0")),
        // A later SET says how long, or permanently; an earlier one doesn't.
        Table("a SET k v; part; a SET k w EX 50; wait 5; b SET k u; meet", ("GET k", "u"), ("TTL k", "-1")),
        Table("a SET k v; part; b SET k u; wait 5; a SET k w EX 50; meet", ("GET k", "w"), ("TTL k", "49")),
        Table(
            "a SET k v EX 9; part; a SET k w EX 50; wait 5; b SET k u; meet", ("GET k", "u"), ("TTL k", "-1")),
        Table(
            "a SET k v EX 9; part; b SET k u; wait 5; a SET k w EX 50; meet", ("GET k", "w"), ("TTL k", "49")),
        Table("a SET k v; part; a EXPIRE k 50; wait 5; b SET k u; meet", ("GET k", "u"), ("TTL k", "-1")),
        Table("a SET k v; part; a EXPIRE k 50; wait 5; b APPEND k u; meet", ("GET k", "vu"), ("TTL k", "49")),
        Table("a SET k v; part; b SET k u; wait 5; a SET k w PX 900; wait 2000; meet", ("EXISTS k", "0")),
    ]

    static let types = [
        Table("a SADD k m; part; a SREM k m; b SADD k m; meet", ("SMEMBERS k", "m")),
        Table("a ZADD k 1 m; part; a ZREM k m; b ZADD k 1 m; meet", ("ZSCORE k m", "1")),
        Table("part; a SET k x; wait 5; b SADD k y; meet", ("TYPE k", "set"), ("SMEMBERS k", "y")),
        Table("part; b SADD k y; wait 5; a SET k x; meet", ("TYPE k", "string")),
        Table(
            "part; a HSET k f 1; wait 5; b RPUSH k y z; b EXPIRE k 50; meet", ("LLEN k", "2"), ("TTL k", "49")
        ),
        Table(
            "part; a XADD k 300-1 f a; a DEL k; b XADD k 200-1 f b; meet", ("XLEN k", "1"),
            ("XADD k 100-1 f x", "small")),
        Table(
            "part; a XADD k 300-1 f a; a XDEL k 300-1; b XADD k 200-1 f b; b XDEL k 200-1; meet",
            ("XLEN k", "0"), ("XADD k 250-1 f x", "small")),
        Table(
            "part; a XADD k 100-1 f a; wait 5; b XADD k 100-1 f b; meet", ("XLEN k", "2"),
            ("XRANGE k 100-1 100-1", "100-1 f b"), ("XRANGE k 100-2 100-2", "100-2 f a")),
        Table("part; a XADD k 100-1 f a; b XADD k 100-1 f a; meet", ("XLEN k", "1")),
    ]

    @Test(
        "concurrent expiries and type changes converge to the expected results", arguments: expiries + types)
    func tables(table: Table) {
        let stage = ReplicaStage()
        stage.play(table.steps)
        stage.expectEqual()
        for (question, answer) in table.found {
            for replica in stage.replicas {
                #expect(stage.ask(replica, question) == answer, "\(question) at \(replica.name)")
            }
        }
    }

    @Test("a limiter of INCR and EXPIRE at three replicas leaves no counter without an end")
    func limiter() {
        for seed in 0..<UInt64(16) { #expect(counters(seed: seed) == ["0", "0", "0"], "seed \(seed)") }
        let isNoticed = (0..<UInt64(16)).contains { counters(seed: $0, .neverAmends) != ["0", "0", "0"] }
        #expect(isNoticed)
    }

    /// How many are left once all have ended.
    private func counters(seed: UInt64, _ mutant: ReplicatedStore.InjectedDefect = .none) -> [String] {
        let stage = ReplicaStage()
        for replica in stage.replicas { replica.mutant = mutant }
        var random = SeededRandom(seed: seed)
        var unfinished: [Int: String] = [:]
        for _ in 0..<300 {
            let index = Int(random.next() % 3)
            // The client has its answer, and goes on a little later.
            if let key = unfinished.removeValue(forKey: index) {
                _ = stage.ask(stage.replicas[index], "PEXPIRE \(key) 40")
            } else {
                let key = "k\(random.next() % 2)"
                if stage.ask(stage.replicas[index], "INCR \(key)") == "1" { unfinished[index] = key }
            }
            for _ in 0..<random.next() % 4 { stage.carryOne(&random) }
            if random.chance(perMille: 400) { stage.wait(Int(random.next() % 9)) }
        }
        for (index, key) in unfinished { _ = stage.ask(stage.replicas[index], "PEXPIRE \(key) 40") }
        stage.play("part; meet; meet")
        stage.expectEqual()
        return stage.replicas.map { stage.ask($0, "DBSIZE") }
    }

    @Test(
        "a replica that is killed while handling a peer's deltas still propagates an expiry after its restart"
    )
    func killed() {
        let stage = ReplicaStage()
        stage.play("part; a INCR k; a PEXPIRE k 1000; b INCR k; wait 2000")
        let one = stage.replicas[0]
        let two = stage.replicas[1]
        // The second replica dies with the first one's deltas in its log, before it has said anything about them.
        for effects in 0..<12 {
            one.meet(two.id)
            two.meet(one.id)
            two.effectsLeft = effects
            [one, two].carryMessages()
            two.restart()
            two.settle()
            one.part(two.id)
        }
        stage.play("meet")
        stage.expectEqual()
        for replica in stage.replicas { #expect(stage.ask(replica, "EXISTS k") == "0") }
    }
}

/// Three replicas that are connected or partitioned.
final class ReplicaStage {
    let replicas = (1...3).map { number in
        let replica = SimulatedReplica(UInt8(number), group: ReplicaLifeTests.group)
        replica.settle()
        return replica
    }

    init() { play("meet") }

    func play(_ steps: String) {
        for step in steps.split(separator: "; ") {
            let words = step.split(separator: " ", maxSplits: 1).map(String.init)
            switch words[0] {
            case "wait": wait(Int(words[1]) ?? 0)
            case "part": for one in replicas { for other in replicas { one.part(other.id) } }
            case "meet":
                for one in replicas { for other in replicas where one !== other { one.meet(other.id) } }
                replicas.carryMessages(seconds: 1)
                replicas.carryMessages()
            default:
                _ = ask(replicas[words[0] == "a" ? 0 : words[0] == "b" ? 1 : 2], words[1])
                // Connected replicas receive the change at once.
                replicas.carryMessages()
            }
        }
    }

    func wait(_ milliseconds: Int) {
        for replica in replicas { replica.pass(.milliseconds(UInt64(milliseconds))) }
    }

    /// The answer's words. An error is returned whole, except that "equal or smaller" becomes `small`.
    func ask(_ replica: SimulatedReplica, _ command: String) -> String {
        let client = replica.connect()
        replica.send(
            SimulatedReplica.request(command.split(separator: " ").map(String.init)), from: client)
        replica.settle()
        defer { replica.hangUp(client) }
        let answer = replica.takeReplies(client)
        if answer.hasPrefix("-") { return answer.contains("equal or smaller") ? "small" : answer }
        return answer.split(separator: "\r\n").filter { !"$*".contains($0.first ?? " ") }
            .map { $0.first == ":" || $0.first == "+" ? $0.dropFirst() : $0 }.joined(separator: " ")
    }

    /// Delivers the oldest message of a random replica.
    func carryOne(_ random: inout SeededRandom) {
        let from = replicas[Int(random.next() % 3)]
        guard !from.outbox.isEmpty else { return }
        let (to, message) = from.outbox.removeFirst()
        replicas.first { $0.id == to }?.receive(message, from: from.id)
        for replica in replicas { replica.settle() }
    }

    func expectEqual(_ location: SourceLocation = #_sourceLocation) {
        for replica in replicas.dropFirst() {
            let isSame = replica.version == replicas[0].version
            #expect(isSame, sourceLocation: location)
            #expect(replica.stateHash == replicas[0].stateHash, sourceLocation: location)
            #expect(replica.keyspaceDigest == replicas[0].keyspaceDigest, sourceLocation: location)
        }
    }
}
