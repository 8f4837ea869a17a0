import Primitives
import Testing

@testable import ReplicatedState

@Suite("Functions, pauses, and what watches commands")
struct AdministrationTests {
    private let state = AdministrationTests.state()
    private let client: ClientID
    private let other: ClientID

    init() {
        client = state.open()
        other = state.open()
    }

    private static func state() -> TestState {
        let state = TestState()
        var hooks = StateServerCallbacks()
        hooks.scriptEngine = LineEngine()
        state.setHooks(hooks)
        return state
    }

    @discardableResult
    private func load(_ name: String, _ lines: String, at state: TestState? = nil) -> String {
        let state = state ?? self.state
        return state.call(["function", "load", ByteString("#!lua name=\(name)\n\(lines)")], state.open())
    }

    @Test("a library is called at another replica, outlives FLUSHALL, and goes with FUNCTION DELETE")
    func functions() {
        #expect(load("lib", "put - set k v\nlook no-writes get k") == "$3 lib")
        #expect(load("second", "PUT - ping") == "-ERR Function PUT already exists")
        state.call("flushall", client)
        let replica = Self.state()
        let caller = replica.open()
        replica.apply(state.mutations())
        #expect(
            replica.call("fcall_ro put 0", caller).hasPrefix("-ERR Can not execute a script with write flag"))
        #expect(
            replica.call("fcall put 0", caller) == "+OK" && replica.call("fcall_ro look 0", caller) == "$1 v")
        state.call("function delete lib", client)
        replica.apply(state.mutations())
        #expect(replica.call("fcall put 0", caller) == "-ERR Function not found")
    }

    @Test("replicas that each took a library with the same function call the same one")
    func collision() {
        let replica = Self.state()
        load("b", "f - echo b")
        load("a", "f - echo a", at: replica)
        let own = state.mutations()
        let theirs = replica.mutations()
        state.apply(theirs)
        replica.apply(own)
        #expect(
            state.call("fcall f 0", client) == "$1 a" && replica.call("fcall f 0", replica.open()) == "$1 a")
    }

    @Test("a payload is restored whole or not at all, up to the limit of libraries")
    func restore() {
        func payload(_ range: Range<Int>) -> ByteString {
            DumpPayload.encode(libraries: range.map { ByteString("#!lua name=l\($0)\nf\($0) - ping") })
        }
        load("own", "f1 - ping")
        #expect(
            state.call(["function", "restore", payload(0..<2)], client) == "-ERR Function f1 already exists")
        #expect(state.call("fcall f0 0", client) == "-ERR Function not found")
        let most = Limits.stateLibrariesMaximum
        #expect(state.call(["function", "restore", payload(0..<most), "flush"], client) == "+OK")
        #expect(load("more", "g - ping").hasPrefix("-ERR too many libraries (limit 1024)"))
    }

    @Test("a pause holds writes, with what follows them, until its time is over")
    func pause() {
        state.call("client pause 100 write", client)
        state.send(Array("get k\r\nclient reply skip\r\nset k v\r\nget k\r\n".utf8), other)
        #expect(state.take(other) == "$-1" && state.call("get k", client) == "$-1")
        #expect(state.deadline == state.time.monotonic + .milliseconds(100))
        state.advance(milliseconds: 99)
        #expect(state.take(other) == "")
        state.advance(milliseconds: 1)
        #expect(state.take(other) == "$1 v" && state.deadline == nil)
        state.call("client pause 100", client)
        #expect(state.call("ping", other) == "")
        state.close(other)
        state.advance(milliseconds: 100)
        #expect(state.call("ping", client) == "+PONG")
    }

    @Test("a monitor and the slow log see commands without their passwords")
    func observed() {
        state.call("monitor", other)
        state.call("config set slowlog-log-slower-than 0", client)
        for call in [
            "acl setuser ann >secret", "auth ann secret", "hello 2 auth ann secret", "multi", "get k", "exec",
        ] {
            state.call(call, client)
        }
        state.call(["eval", "echo \"\t", "0"], client)
        let seen = state.take(other).replacing("+1700000000.000000 ", with: "").replacing(
            "[0 a:1] ", with: "")
        #expect(
            seen
                == #""auth" "(redacted)" "(redacted)" "hello" "2" "auth" "(redacted)" "(redacted)" "multi" "get" "k" "#
                + #""exec" "eval" "echo \"\t" "0" [0 lua] "echo" "\"\t""#)
        let log = state.call("slowlog get -1", client)
        #expect(log.contains("setuser") && !log.contains("secret"))
    }

    @Test("INFO counts calls, refusals and errors, and one of a script once")
    func statistics() {
        for call in ["set k v", "set k", "incr k", "nosuch"] { state.call(call, client) }
        state.call(["eval", "lpop k", "0"], client)
        let info = state.call("info commandstats errorstats", client)
        for line in [
            "cmdstat_set:calls=1,usec=0,usec_per_call=0.00,rejected_calls=1,failed_calls=0",
            "cmdstat_eval:calls=1,usec=0,usec_per_call=0.00,rejected_calls=0,failed_calls=1",
            "errorstat_ERR:count=3",
            "errorstat_WRONGTYPE:count=1",
        ] { #expect(info.contains(line), "\(info)") }
        #expect(!state.call("info", client).contains("cmdstat"))
    }

    @Test("`timeout` closes idle connections, but no subscriber")
    func idle() {
        state.call("subscribe c", other)
        state.call("config set timeout 2", client)
        state.advance(milliseconds: 2_000)
        #expect(state.closed.isEmpty)
        state.advance(milliseconds: 1_000)
        #expect(state.closed == [client])
    }

    @Test("shard channels and ordinary ones don't hear each other")
    func shards() {
        #expect(state.call("psubscribe *", other) == "*3 $10 psubscribe $1 * :1")
        #expect(state.call("ssubscribe c", other) == "*3 $10 ssubscribe $1 c :1")
        #expect(state.call("spublish c m", client) == ":1" && state.take(other) == "*3 $8 smessage $1 c $1 m")
        #expect(
            state.call("pubsub channels", client) == "*0"
                && state.call("pubsub shardchannels", client) == "*1 $1 c")
    }
}
