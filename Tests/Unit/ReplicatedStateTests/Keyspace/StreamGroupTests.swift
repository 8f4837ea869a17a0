import SeededInput
import Testing

@testable import ReplicatedState

/// Cases that the comparison with redis-server (Tests/Conformance/StateProbe) can't see: times, waiting clients and mutations.
@Suite("Consumer groups")
struct StreamGroupTests {
    /// A state of either kind with the stream `s` of three entries, and the group `g` before them.
    private func prepared(isEventual: Bool) -> (TestState, ClientID) {
        var configuration = StateConfiguration()
        configuration.keyspace.streamSequence = isEventual ? 7 : 0
        let state = TestState(configuration)
        let client = state.open()
        for number in 1...3 { state.call("xadd s \(number) n \(number)", client) }
        state.call("xgroup create s g 0", client)
        return (state, client)
    }

    @Test(
        "an entry is pending until it is acknowledged, and is claimed once it is idle",
        arguments: [false, true])
    func pending(isEventual: Bool) {
        let (state, client) = prepared(isEventual: isEventual)
        #expect(
            state.call("xreadgroup group g ann count 1 streams s >", client)
                == "*1 *2 $1 s *1 *2 $3 1-0 *2 $1 n $1 1")
        state.advance(milliseconds: 40)
        state.call("xreadgroup group g bob count 1 streams s >", client)
        state.advance(milliseconds: 10)
        #expect(state.call("xpending s g idle 50 - + 9", client) == "*1 *4 $3 1-0 $3 ann :50 :1")
        #expect(state.call("xclaim s g bob 51 1-0", client) == "*0")
        #expect(state.call("xautoclaim s g bob 50 - justid", client) == "*3 $3 0-0 *1 $3 1-0 *0")
        #expect(
            state.call("xpending s g - + 9 bob", client)
                == "*2 *4 $3 1-0 $3 bob :0 :1 *4 $3 2-0 $3 bob :10 :1")
        #expect(
            state.call("xinfo consumers s g", client).hasPrefix(
                "*2 *6 $4 name $3 ann $7 pending :0 $4 idle :50"))
        #expect(state.call("xack s g 1-0 2-0 3-0", client) == ":2")
        #expect(state.call("xinfo groups s", client).hasSuffix("$3 2-0 $12 entries-read :2 $3 lag :1"))
        #expect(
            state.call("xreadgroup group g ann streams s >", client) == "*1 *2 $1 s *1 *2 $3 3-0 *2 $1 n $1 3"
        )
    }

    @Test(
        "a waiting consumer is told that its stream or its group is gone",
        arguments: [
            ("del s", "-UNBLOCKED"), ("set s v", "-UNBLOCKED"), ("flushall", "-UNBLOCKED"),
            ("swapdb 0 1", "-UNBLOCKED"),
            ("pexpire s 5", "-UNBLOCKED"), ("rename s t", "-UNBLOCKED"), ("xgroup destroy s g", "-NOGROUP"),
            ("xgroup setid s g 2", "*1 *2 $1 s *1 *2 $3 3-0"),
        ])
    func waiting(command: String, answer: String) {
        let (state, client) = prepared(isEventual: false)
        let other = TestState()
        let waiter = state.open()
        let distant = other.open()
        state.call("xgroup setid s g $", client)
        other.apply(state.mutations())
        #expect(state.call("xreadgroup group g ann block 0 streams s >", waiter) == "")
        #expect(other.call("xreadgroup group g ann block 0 streams s >", distant) == "")
        state.call(command, client)
        state.advance(milliseconds: 6)
        #expect(state.take(waiter).hasPrefix(answer))
        guard answer.hasPrefix("-") else { return }
        other.apply(state.mutations())
        #expect(other.take(distant).hasPrefix(answer))
    }

    @Test("an entry goes to the longest waiting consumer of each group, and disturbs no WATCH")
    func turns() {
        let (state, client) = prepared(isEventual: false)
        state.call("xgroup setid s g $", client)
        state.call("xgroup create s h $", client)
        let waiters = ["g", "g", "h"].map { group in
            let waiter = state.open()
            state.call("xreadgroup group \(group) c\(waiter.number) block 0 streams s >", waiter)
            return waiter
        }
        state.call("xadd s 4 n 4", client)
        #expect(waiters.map { state.take($0).contains("4-0") } == [true, false, true])
        state.call("watch s", client)
        #expect(state.call("xack s g 4", waiters[0]) == ":1")
        state.call("multi", client)
        #expect(state.call("exec", client) == "*0")
    }

    @Test("what is trimmed leaves no record, and no memory")
    func trimmed() {
        let (state, client) = prepared(isEventual: true)
        func round(_ number: Int) -> String {
            state.call("xadd s maxlen 3 \(number) n 0", client)
            state.call("xreadgroup group g ann streams s >", client)
            state.call("xack s g \(number)", client)
            return state.call("memory usage s", client)
        }
        #expect(Set((4...200).map(round).dropFirst(3)).count == 1)
    }

    @Test("mutations, images, dumps and copies make the same groups, in any order", arguments: 0..<UInt64(8))
    func records(seed: UInt64) throws {
        let (state, client) = prepared(isEventual: seed % 2 == 0)
        var calls = RandomCalls(numbers: SeededNumbers(state: seed))
        let follower = TestState()
        for number in 4..<300 {
            let group = calls.pick(["g", "h"])
            let id = String(number - calls.numbers.below(min(number, 25)))
            let member = "\(group) \(calls.pick(["ann", "bob"]))"
            let read = "xreadgroup group \(member) count 2 \(calls.pick(["", "", "noack"])) streams s"
            let rare = calls.pick([
                "xgroup destroy s \(group)", "xgroup setid s \(group) \(id)",
                "xgroup delconsumer s \(member)",
                "xtrim s maxlen 9", "xdel s \(id)",
            ])
            state.call(
                calls.pick([
                    "xadd s \(number) n \(number)", "xadd s \(number) m 1", read + " >", read + " 0", rare,
                    "xack s \(group) \(id) \(number - 1)", "xclaim s \(member) 0 \(id) force",
                    "xautoclaim s \(member) 5 \(id) count 2", "xgroup create s \(group) \(id)",
                ]), client)
            state.advance(milliseconds: 1)
            var reader = CompactReader(Mutation.encoded(state.mutations()))
            follower.apply(try Mutation.decodeAll(from: &reader))
            #expect(follower.digest == state.digest)
        }
        let pending = state.call("xpending s g - + 999", client)
        state.call("copy s t", client)
        state.call("rename t u", client)
        #expect(state.call("xpending u g - + 999", client).replacing("'u'", with: "'s'") == pending)
        let whole = state.mutations().filter { $0.key == "u" }
        let forward = TestState()
        let backward = TestState()
        forward.apply(whole)
        backward.apply(whole.reversed())
        let described = [forward, backward].map { $0.call("xinfo stream u full count 0", $0.open()) }
        #expect(described[0] == described[1] && forward.digest == backward.digest)
        let dump = DumpPayload.encode(try #require(state.value("s")))
        #expect(state.call(["restore", "v", "0", dump], client) == "+OK")
        #expect(state.call("xpending v g - + 999", client).replacing("'v'", with: "'s'") == pending)
    }

    @Test(
        "a group that was eventual goes on with one writer, and the other way round",
        arguments: [false, true])
    func otherKind(wasEventual: Bool) {
        let (state, client) = prepared(isEventual: wasEventual)
        state.call("xreadgroup group g ann count 2 streams s >", client)
        state.call("xack s g 1", client)
        let (other, reader) = prepared(isEventual: !wasEventual)
        other.apply([.deleteAll] + state.mutations())
        #expect(
            other.call("xreadgroup group g bob streams s >", reader) == "*1 *2 $1 s *1 *2 $3 3-0 *2 $1 n $1 3"
        )
        #expect(other.call("xack s g 1 2 3", reader) == ":2")
        #expect(other.call("xreadgroup group g bob streams s >", reader) == "*-1")
    }
}
