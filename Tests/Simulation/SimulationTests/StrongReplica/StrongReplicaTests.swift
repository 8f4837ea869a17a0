import Primitives
import Testing

@testable import ReplicatedState
@testable import Simulator

@Suite("A replica of a strong state")
struct StrongReplicaTests {
    /// Lets the disk finish its jobs, and one second pass.
    private func settle(_ replica: SimulatedStrong, _ time: inout MonotonicTime) {
        for _ in 0..<20 {
            while !replica.queue.isIdle { replica.stepDisk(at: time) }
            time = time + .milliseconds(50)
            replica.turn(at: time) { _, _, _ in }
        }
    }

    /// Lets so many seconds pass.
    private func wait(_ seconds: Int, _ replica: SimulatedStrong, _ time: inout MonotonicTime) {
        for _ in 0..<seconds * 2 {
            time = time + .milliseconds(500)
            replica.turn(at: time) { _, _, _ in }
            while !replica.queue.isIdle { replica.stepDisk(at: time) }
        }
    }

    @Test("a replica whose directory was copied refuses its clients, and names the command that mends it")
    func copiedDirectory() throws {
        var time = MonotonicTime(nanoseconds: 1_000_000_000)
        let first = SimulatedStrong(0, voters: 3, isWitness: false)
        first.start(at: time)
        settle(first, &time)
        first.send([["SET", "key", "value"]], from: first.connect(at: time)!, at: time)
        settle(first, &time)

        // Under the name that a copied directory gets.
        let copy = SimulatedStrong(1, voters: 3, isWitness: false)
        copy.disk = first.disk
        copy.start(at: time)
        settle(copy, &time)
        let early = copy.connect(at: time)!
        let late = copy.connect(at: time)!
        copy.send([["GET", "key"], ["SET", "key", "other"]], from: early, at: time)
        wait(5, copy, &time)
        #expect(copy.trouble?.kind == .copied && copy.replies[early] == nil)
        wait(6, copy, &time)
        copy.send([["GET", "key"]], from: late, at: time)
        settle(copy, &time)
        for (client, count) in [(early, 2), (late, 1)] {
            let lines = String(decoding: copy.replies[client] ?? [], as: UTF8.self).split(separator: "\r\n")
            #expect(lines.count == count, "\(lines)")
            for line in lines {
                #expect(line.hasPrefix("-NOREPLICAS ") && line.contains("`mesh state recover "), "\(line)")
            }
        }
        #expect(copy.told.count == 1)
    }

    @Test("a witness alone says that nobody has the state")
    func loneWitness() {
        var time = MonotonicTime(nanoseconds: 1_000_000_000)
        let witness = SimulatedStrong(2, voters: 3, isWitness: true)
        witness.start(at: time)
        settle(witness, &time)
        wait(5, witness, &time)
        #expect(witness.trouble?.kind == .alone)
    }

    @Test("CLIENT REPLY SKIP silences the next command, whoever runs it")
    func skippedReply() throws {
        var time = MonotonicTime(nanoseconds: 1_000_000_000)
        let replica = SimulatedStrong(0, voters: 3, isWitness: false)
        replica.start(at: time)
        settle(replica, &time)
        let client = replica.connect(at: time)!
        let skip = ["CLIENT", "REPLY", "SKIP"]
        replica.send(
            [["GET", "k"], skip, ["SET", "k", "1"], ["INCR", "k"], skip, ["GET", "k"], ["PING"]],
            from: client,
            at: time)
        settle(replica, &time)
        #expect(replica.replies[client] == Array("$-1\r\n:2\r\n+PONG\r\n".utf8))
    }

    @Test("a read that waits in vain, or is served, lets the client's next requests run")
    func blockingRead() throws {
        var time = MonotonicTime(nanoseconds: 1_000_000_000)
        let replica = SimulatedStrong(0, voters: 3, isWitness: false)
        replica.start(at: time)
        settle(replica, &time)
        let reader = replica.connect(at: time)!
        let writer = replica.connect(at: time)!
        let read = ["XREAD", "BLOCK", "100", "STREAMS", "stream", "$"]
        replica.send([read, ["GET", "key"]], from: reader, at: time)
        settle(replica, &time)
        #expect(replica.replies[reader] == Array("*-1\r\n$-1\r\n".utf8))
        replica.forgetReplies(reader)
        replica.send([read, ["PING"]], from: reader, at: time)
        replica.send([["XADD", "stream", "1-1", "field", "word"]], from: writer, at: time)
        settle(replica, &time)
        let answer = String(decoding: replica.replies[reader] ?? [], as: UTF8.self)
        #expect(answer.contains("word") && answer.hasSuffix("+PONG\r\n"), "\(answer)")
    }
}
