import Primitives
import ReplicatedState
import Simulator
import Testing

/// Jobs are held back here, as if they never ended: whatever is answered meanwhile hasn't waited for them.
@Suite("Large changes of an eventual state, in the background")
struct LargeChangeTests {
    static let commands: [[String]] = [
        ["RENAME", "hash", "new"], ["COPY", "zset", "new"], ["MOVE", "set", "1"], ["RENAME", "list", "set"],
        ["DEL", "hash"], ["UNLINK", "zset"], ["SET", "list", "text"], ["LTRIM", "list", "-10", "-1"],
        ["FLUSHALL"], ["FLUSHDB"], ["SPOP", "set", "590"], ["SPOP", "set", "1000"], ["RPOP", "list", "590"],
        ["ZREMRANGEBYRANK", "zset", "5", "-5"], ["ZPOPMIN", "zset", "500"], ["SUNIONSTORE", "new", "set"],
        ["ZUNIONSTORE", "zset", "2", "zset", "set"], ["LREM", "list", "600", "m7"],
    ]

    /// Requests for 600 elements of each type, as many plain keys, and a key in another database.
    static let filling: [[String]] = {
        let members = (0..<600).map { "m\($0)" }
        let pairs = members.enumerated().flatMap { [String($0), $1] }
        return [
            ["HSET", "hash"] + pairs, ["ZADD", "zset"] + pairs, ["SADD", "set"] + members,
            ["RPUSH", "list"] + members, ["MSET"] + pairs, ["COPY", "0", "kept", "DB", "2"],
            ["PEXPIRE", "hash", "5000000"],
        ]
    }()

    private func replicas(_ count: UInt8, _ fsync: StateLogConfiguration.FsyncPolicy = .none)
        -> [SimulatedReplica]
    {
        let replicas = (1...count).map {
            SimulatedReplica($0, group: ReplicaLifeTests.group, fsync: fsync, segmentBytes: 1 << 20)
        }
        for replica in replicas {
            replica.settings.server.largeElements = 16
            replica.restart()
            replica.settle()
        }
        for one in replicas { for other in replicas where one !== other { one.meet(other.id) } }
        replicas.carryMessages(seconds: 2)
        let client = replicas[0].connect()
        replicas[0].send(Self.filling.flatMap(SimulatedReplica.request), from: client)
        replicas[0].settle()
        replicas.carryMessages(seconds: 2)
        return replicas
    }

    private func begin(_ words: [String], at replica: SimulatedReplica) -> ClientID {
        let client = replica.connect()
        replica.holdsJobs = true
        replica.send(SimulatedReplica.request(words), from: client)
        return client
    }

    private func release(_ replica: SimulatedReplica) {
        replica.holdsJobs = false
        replica.settle()
    }

    @Test(
        "others read and write meanwhile; the caller waits; the log and a replica get all",
        arguments: commands)
    func othersGoOn(_ words: [String]) {
        let both = replicas(2)
        let replica = both[0]
        let before = both[0].version
        let caller = begin(words, at: replica)
        #expect(replica.ask("PING") == "+PONG\r\n" && replica.ask("INCR", "other") == ":1\r\n")
        #expect(replica.ask("GET", "other") == "$1\r\n1\r\n")
        #expect(replica.takeReplies(caller).isEmpty)
        // The state's thread has committed none of the elements.
        #expect(replica.version[replica.name] <= before[replica.name] + 1)
        release(replica)
        #expect(!replica.takeReplies(caller).isEmpty)
        both.carryMessages(seconds: 2)
        let digest = replica.keyspaceDigest
        #expect(both[1].keyspaceDigest == digest && both[1].stateHash == replica.stateHash)
        replica.restart()
        replica.settle()
        #expect(replica.keyspaceDigest == digest)
    }

    @Test("the result and the answer are those without jobs", arguments: commands.filter { $0[0] != "SPOP" })
    func sameResult(_ words: [String]) {
        let plain = SimulatedReplica(1, group: ReplicaLifeTests.group, segmentBytes: 1 << 20)
        plain.settle()
        plain.pass(.seconds(2))
        plain.send(Self.filling.flatMap(SimulatedReplica.request), from: plain.connect())
        let pair = [plain, replicas(1)[0]]
        let answers = pair.map { replica in
            let client = begin(words, at: replica)
            release(replica)
            return replica.takeReplies(client)
        }
        #expect(answers[0] == answers[1] && pair[0].keyspaceDigest == pair[1].keyspaceDigest)
    }

    @Test("a key is read as it was while its command runs, and writes to it follow the command")
    func atomicCommand() {
        let replica = replicas(1)[0]
        let caller = begin(["ZREMRANGEBYRANK", "zset", "0", "-2"], at: replica)
        let writer = begin(["ZADD", "zset", "-1", "late"], at: replica)
        let flusher = replica.connect()
        replica.send(
            [["MULTI"], ["ZADD", "zset", "-2", "later"], ["EXEC"]].flatMap(SimulatedReplica.request),
            from: flusher)
        #expect(replica.ask("ZCARD", "zset") == ":600\r\n" && replica.takeReplies(writer).isEmpty)
        release(replica)
        #expect(replica.takeReplies(caller) == ":599\r\n" && replica.takeReplies(writer) == ":1\r\n")
        #expect(
            replica.ask("ZRANGE", "zset", "0", "-1") == "*3\r\n$5\r\nlater\r\n$4\r\nlate\r\n$4\r\nm599\r\n")
    }

    @Test("another replica's change is seen whole or not at all, and other keys are served at every step")
    func atomicJoin() {
        let both = replicas(2)
        let replica = both[1]
        let waiter = both[1].connect()
        let reader = both[1].connect()
        replica.send("BRPOP", "new", "0", from: waiter)
        _ = both[0].ask("RENAME", "list", "new")
        for (_, message) in both[0].outbox { replica.receive(message, from: both[0].id) }
        let other = replica.connect()
        let sizes = [["MULTI"], ["LLEN", "list"], ["LLEN", "new"], ["EXEC"]]
        var steps = 0
        while replica.isWorking, steps < 1_000 {
            if !replica.step() { replica.wake() }
            steps += 1
            replica.send("INCR", "other", from: other)
            #expect(replica.takeReplies(other) == ":\(steps)\r\n")
            replica.send(sizes.flatMap(SimulatedReplica.request), from: reader)
        }
        replica.settle()
        let seen = Set(replica.takeReplies(reader).split(separator: "+OK\r\n+QUEUED\r\n+QUEUED\r\n*2\r\n"))
        #expect(steps > 10 && seen == [":600\r\n:0\r\n", ":0\r\n:599\r\n"])
        #expect(replica.takeReplies(waiter).hasSuffix("m599\r\n"))
    }

    @Test(
        "under `fsync: always` nothing of a change is shown before the disk has it, and other keys are read")
    func always() {
        let replica = replicas(1, .always)[0]
        let waiting = [
            ["RENAME", "hash", "new"], ["EXISTS", "hash"], ["HLEN", "new"], ["SET", "other", "1"],
        ]
        .map { begin($0, at: replica) }
        #expect(
            replica.ask("SCARD", "set") == ":600\r\n"
                && waiting.allSatisfy { replica.takeReplies($0).isEmpty })
        replica.holdsJobs = false
        var answer = ""
        while answer.isEmpty, replica.step() { answer = waiting.map(replica.takeReplies).joined() }
        #expect(answer.hasPrefix("+OK\r\n:0\r\n:600\r\n"))
        var random = SeededRandom(seed: 1)
        replica.losePower(random: &random)
        replica.settle()
        #expect(replica.ask("HLEN", "new") == ":600\r\n" && replica.ask("EXISTS", "hash") == ":0\r\n")
    }

    @Test("an orderly end waits for the job, and keeps what was written meanwhile")
    func closing() {
        let replica = replicas(1)[0]
        _ = begin(["RENAME", "hash", "new"], at: replica)
        _ = replica.ask("SET", "other", "1")
        replica.close()
        #expect(!replica.isClosed)
        release(replica)
        #expect(replica.isClosed)
        replica.restart()
        replica.settle()
        #expect(replica.ask("EXISTS", "new", "other") == ":2\r\n")
    }

    @Test("a long record is written in pieces that read as one, and a long reply leaves in pieces")
    func longBytes() {
        let replica = replicas(1)[0]
        let values = (0..<40).map { String(repeating: "v", count: 70_000) + String($0) }
        replica.send(SimulatedReplica.request(["RPUSH", "long"] + values), from: replica.connect())
        #expect(replica.ask("RENAME", "long", "new") == "+OK\r\n")
        let reader = begin(["LRANGE", "new", "0", "-1"], at: replica)
        replica.send("PING", from: reader)
        let first = replica.takeReplyBytes(reader)
        release(replica)
        #expect(first.count == 2 << 20)
        #expect(
            first + replica.takeReplyBytes(reader) == SimulatedReplica.request(values)
                + Array("+PONG\r\n".utf8))
        replica.restart()
        replica.settle()
        #expect(replica.ask("LLEN", "new") == ":40\r\n")
    }

    @Test("`memory` counts what the store keeps beside the keys, and all of it is given back")
    func memory() {
        let replica = replicas(1)[0]
        func bytes(_ name: String) -> Int {
            let lines = replica.ask("INFO", "memory").split(separator: "\r\n")
            return lines.first { $0.hasPrefix(name + ":") }.flatMap { Int($0.dropFirst(name.count + 1)) }
                ?? -1
        }
        let keys = bytes("used_memory_dataset")
        let store = bytes("mem_replication_metadata")
        #expect(store > 3_000 * 40 && bytes("used_memory") > keys + store)
        _ = replica.ask("CONFIG", "SET", "maxmemory", String(keys + store / 2))
        #expect(replica.ask("SET", "other", "1").hasPrefix("-OOM"))
        _ = replica.ask("FLUSHALL")
        #expect(bytes("used_memory_dataset") == 0 && bytes("mem_replication_metadata") == 0)
    }
}
