import Testing

@testable import ReplicatedState

/// The server's handling of scripts; the engine here runs each line of a script as a command.
@Suite("Scripts at the state")
struct StateScriptTests {
    private func state() -> (TestState, ClientID) {
        let state = TestState()
        var hooks = StateServerCallbacks()
        hooks.scriptEngine = LineEngine()
        state.setHooks(hooks)
        return (state, state.open())
    }

    private func eval(
        _ script: String, _ state: TestState, _ client: ClientID, _ action: ByteString = "eval"
    ) -> String {
        state.call([action, ByteString(script), "0"], client)
    }

    @Test("SELECT in a script is the script's alone, also after others were served")
    func select() {
        let (state, client) = state()
        let other = state.open()
        state.call("set k own", client)
        #expect(eval("select 9\nset k 9", state, client) == "+OK")
        state.call("ping", other)
        #expect(state.call("get k", client) == "$3 own")
    }

    @Test("a script is answered in the version that it chose, its client in its own")
    func version() {
        let (state, client) = state()
        state.call("hset h f 1", client)
        #expect(eval("hgetall h", state, client) == "*2 $1 f $1 1")
        #expect(eval("setresp 3\nhgetall h", state, client) == "%1 $1 f $1 1")
        #expect(eval("setresp 3\nget nosuch", state, client) == "_")
        #expect(state.call("get nosuch", client) == "$-1")
        state.call("hello 3", client)
        #expect(eval("get nosuch", state, client) == "$-1" && state.call("get nosuch", client) == "_")
    }

    @Test("no command of a script waits, and XREAD says so")
    func blocking() {
        let (state, client) = state()
        #expect(
            eval("xread BLOCK 0 streams s $", state, client)
                == "-ERR xread command is not allowed with BLOCK option from scripts")
        #expect(
            eval("blpop l 0", state, client) == "-ERR This Redis command is not allowed from script")
    }

    @Test(
        "the line that names the engine is read as Redis reads it",
        arguments: [
            ("#!lua\nping", "+PONG"), ("#!lua flags=\nping", "+PONG"),
            ("#!lua flags=no-writes,allow-oom,allow-stale,no-cluster,allow-cross-slot-keys\nping", "+PONG"),
            ("#!lua", "-ERR Invalid script shebang"),
            ("#!not-lua\nping", "-ERR Unexpected engine in script shebang: #!not-lua"),
            ("#!\nping", "-ERR Unexpected engine in script shebang: #!"),
            ("#!lua badger=data\nping", "-ERR Unknown lua shebang option: badger=data"),
            ("#!lua flags=allow-oom,what?\nping", "-ERR Unexpected flag in script shebang: what?"),
            ("#!lua flags=no-writes\nset k v", "-ERR Write commands are not allowed from read-only scripts."),
            (
                "#!lua flags=no-writes\npublish c m",
                "-ERR Write commands are not allowed from read-only scripts."
            ),
        ])
    func header(script: String, reply: String) {
        let (state, client) = state()
        #expect(eval(script, state, client) == reply)
    }

    @Test("EVAL_RO takes a script that says it writes nothing, or says nothing")
    func readOnly() {
        let (state, client) = state()
        #expect(eval("get k", state, client, "eval_ro") == "$-1")
        #expect(eval("#!lua flags=no-writes\nget k", state, client, "eval_ro") == "$-1")
        let refusal = "-ERR Can not execute a script with write flag using *_ro command."
        #expect(eval("#!lua\nget k", state, client, "eval_ro") == refusal)
    }

    @Test("out of memory, a script may read, and may continue once it has written")
    func memory() {
        let (state, client) = state()
        state.call("set k v", client)
        state.call("config set maxmemory 1", client)
        let refusal = "-OOM command not allowed when used memory > 'maxmemory'."
        #expect(eval("set k w", state, client) == refusal)
        #expect(eval("get k", state, client) == "$1 v")
        #expect(eval("del nosuch\nset k w", state, client) == refusal)
        #expect(eval("#!lua\nget k", state, client).hasPrefix("-OOM allow-oom flag is not set"))
        #expect(eval("#!lua flags=no-writes\nget k", state, client) == "$1 v")
        #expect(eval("#!lua flags=allow-oom\nset k w", state, client) == "+OK")
        #expect(eval("del k\nset k x\nset l x", state, client) == "+OK")
    }

    @Test("where writes are refused, scripts' and transactions' are too")
    func refusal() {
        let (state, client) = state()
        state.call("set k v", client)
        state.call("multi", client)
        state.call("set k w", client)
        state.setWriteRefusal("MISCONF full")
        #expect(state.call("exec", client) == "-EXECABORT Transaction discarded because of: MISCONF full")
        #expect(eval("set k w", state, client) == "-MISCONF full")
        #expect(eval("#!lua\nget k", state, client) == "-MISCONF full")
        #expect(eval("get k", state, client) == "$1 v")
        state.call("multi", client)
        #expect(state.call("set k w", client) == "-MISCONF full")
        state.call("discard", client)
        state.call("multi", client)
        state.call("get k", client)
        #expect(state.call("exec", client) == "*1 $1 v")
        state.setWriteRefusal(nil)
        #expect(state.call("set k w", client) == "+OK")
    }
}

/// Runs each line of a script as a command. A library's lines are `function flags command…`, with `-` for no flags.
final class LineEngine: ScriptEngine {
    func validationError(of script: ByteString) -> String? { nil }

    private func lines(_ code: ByteString) -> [[ByteString]] {
        code.bytes.split(separator: 10).filter { $0.first != UInt8(ascii: "#") }
            .map { $0.split(separator: 32).map { ByteString(Array($0)) } }
    }

    func loadLibrary(_ library: ByteString, code: ByteString) -> LibraryLoadResult {
        .registered(lines(code).flatMap { [$0[0], "", $0[1] == "-" ? "" : $0[1]] })
    }

    func runScript(
        _ script: ScriptSource, keys: [ByteString], arguments: [ByteString], version: UInt8,
        call: (ContiguousArray<ByteString>, _ version: UInt8) -> [UInt8]
    ) -> [UInt8] {
        let calls: [[ByteString]] =
            switch script {
            case .text(let text): lines(text)
            case .function(let name, _, let code):
                lines(code).filter { $0[0] == name }.map { Array($0[2...]) }
            }
        var last: [UInt8] = []
        var chosen: UInt8 = 2
        for words in calls where last.first != UInt8(ascii: "-") {
            if words == ["setresp", "3"] { chosen = 3 } else { last = call(ContiguousArray(words), chosen) }
        }
        return last
    }
}
