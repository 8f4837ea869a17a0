import Testing

@testable import Primitives
@testable import ReplicatedState

/// The limits on data that clients pile up at the state, and the conditions that end a connection.
@Suite("The state's memory for its clients")
struct StateServerMemoryTests {
    private static func state(memory: Int) -> TestState {
        var configuration = StateConfiguration()
        configuration.memoryMaximum = memory
        return TestState(configuration)
    }

    @Test("requests that wait are read up to a part of `memory`, for all clients together")
    func unreadInput() {
        let share = 4 * Limits.stateUnreadInputBytesMaximum
        let state = Self.state(memory: share * Limits.stateUnreadInputPart)
        let first = state.open()
        let second = state.open()
        for client in [first, second] { state.call("blpop l 0", client) }
        let piece = [UInt8](repeating: 120, count: Limits.stateUnreadInputBytesMaximum)
        for _ in 0..<3 { state.send(piece, first) }
        #expect(state.wantsInput(first))
        state.send(piece, first)
        #expect(!state.wantsInput(first) && state.wantsInput(second))
        state.send(piece, second)
        #expect(!state.wantsInput(second))
        // A closed client's memory is available to the others again.
        state.close(first)
        #expect(state.wantsInput(second))
    }

    @Test("a reply that is longer than may be is an error, and the next request is answered")
    func longReply() {
        let state = Self.state(memory: 1 << 20)
        let client = state.open()
        let length = 1 << 19
        state.call(["set", "k", ByteString([UInt8](repeating: 120, count: length))], client)
        let count = Limits.stateReplyBytesMinimum / length + 1
        let words = ["mget"] + [ByteString](repeating: "k", count: count)
        #expect(state.call(words, client).hasPrefix("-ERR the reply is longer than 67108864 bytes"))
        #expect(state.call("strlen k", client) == ":\(length)")
    }

    @Test(
        "a client that sends HTTP is disconnected, and its remaining input isn't run",
        arguments: ["POST / HTTP/1.1\r\n", "GET / HTTP/1.1\r\nHost: state.mesh\r\n", "host: x\r\n"])
    func crossProtocol(head: String) {
        let state = TestState()
        let client = state.open()
        let other = state.open()
        state.send(Array((head + "\r\nset k 1\r\n").utf8), client)
        #expect(state.closed.contains(client))
        #expect(!state.take(client).contains("unknown command"))
        #expect(state.call("get k", other) == "$-1")
        #expect(state.notices().count == 1)
    }

    @Test("a request of more than a million words is one request")
    func manyWords() {
        let state = TestState()
        let client = state.open()
        state.call("set k 1", client)
        let words = ["exists"] + [ByteString](repeating: "k", count: Limits.stateArgumentsMinimum + 1)
        #expect(state.call(words, client) == ":\(Limits.stateArgumentsMinimum + 1)")
    }
}
