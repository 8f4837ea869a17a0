import Testing

@testable import Primitives
@testable import ReplicatedState

/// CLIENT TRACKING, as a cache on the client's side uses it.
@Suite("Tracking")
struct TrackingTests {
    private let state = TestState()

    private func reader(_ options: String = "") -> ClientID {
        let client = state.open()
        state.call("hello 3", client)
        #expect(state.call("client tracking on \(options)", client) == "+OK")
        return client
    }

    @Test("a client that has read a key gets one invalidation, whatever changes the key")
    func changes() {
        let reader = reader()
        let writer = state.open()
        let told = ">2 $10 invalidate *1 $1 k"
        for change in ["set k 1", "append k 1", "expire k 100", "del k", "setrange k 0 x", "rename k l"] {
            state.call("get k", reader)
            state.call(change, writer)
            #expect(state.take(reader) == told, "\(change)")
            state.call("set k again", writer)
            #expect(state.take(reader) == "", "told twice after \(change)")
        }
        state.call("mget k l", reader)
        state.apply([.setString("l", "other")])
        #expect(state.take(reader) == ">2 $10 invalidate *1 $1 l")
        state.call("flushall", writer)
        #expect(state.take(reader) == ">2 $10 invalidate _")
    }

    @Test("a key that expires is told, also to those who don't want to hear of their own changes")
    func expiry() {
        let reader = reader("noloop")
        state.call("set k 1 px 100", reader)
        state.call("get k", reader)
        state.advance(milliseconds: 101)
        #expect(state.take(reader) == ">2 $10 invalidate *1 $1 k")
        state.call("get k", reader)
        #expect(state.call("set k 2", reader) == "+OK")
    }

    @Test("own changes are told after the answer, a transaction's after all of it")
    func own() {
        let reader = reader()
        state.call("get k", reader)
        #expect(state.call("set k 1", reader) == "+OK >2 $10 invalidate *1 $1 k")
        for line in ["multi", "get k", "set k 2"] { state.call(line, reader) }
        #expect(state.call("exec", reader) == "*2 $1 1 +OK >2 $10 invalidate *1 $1 k")
    }

    @Test("with OPTIN only what CLIENT CACHING YES precedes is remembered, with OPTOUT all but after NO")
    func choice() {
        let optIn = reader("optin")
        let optOut = reader("optout")
        let writer = state.open()
        for key in ["a", "b"] {
            state.call("get \(key)", optIn)
            state.call("get \(key)", optOut)
        }
        state.call("client caching yes", optIn)
        state.call("get b", optIn)
        state.call("get a", optIn)
        state.call("client caching no", optOut)
        state.call("get c", optOut)
        state.call("mset a 1 b 1 c 1", writer)
        #expect(state.take(optIn) == ">2 $10 invalidate *1 $1 b")
        #expect(state.take(optOut) == ">2 $10 invalidate *1 $1 a >2 $10 invalidate *1 $1 b")
        #expect(
            state.call("client caching no", optIn).contains("only valid when tracking is enabled in OPTOUT"))
        state.call("client caching yes", optIn)
        for line in ["multi", "get a", "exec"] { state.call(line, optIn) }
        state.call("set a 2", writer)
        #expect(state.take(optIn) == ">2 $10 invalidate *1 $1 a")
    }

    @Test("in broadcasting mode prefixes count, and the keys of a command come together for each")
    func broadcast() {
        let some = reader("bcast prefix user: prefix x")
        let all = reader("bcast noloop")
        let writer = state.open()
        state.call("mset user:1 a other b xy c", writer)
        #expect(state.take(some) == ">2 $10 invalidate *1 $6 user:1 >2 $10 invalidate *1 $2 xy")
        #expect(state.take(all) == ">2 $10 invalidate *3 $6 user:1 $5 other $2 xy")
        #expect(state.call("set k 1", all) == "+OK")
        #expect(
            state.call("client tracking on bcast prefix us", some)
                == "-ERR Prefix 'us' overlaps with an existing prefix 'user:'. Prefixes for a single client must "
                + "not overlap.")
        #expect(
            state.call("client trackinginfo", some)
                == "%3 $5 flags ~2 $2 on $5 bcast $8 redirect :0 $8 prefixes *2 $5 user: $1 x")
        state.call("client tracking off", some)
        state.call("set user:1 b", writer)
        #expect(state.take(some) == "")
    }

    @Test("in RESP2 another connection is told, which subscribes; its end is told too")
    func redirection() {
        let client = state.open()
        let listener = state.open()
        let writer = state.open()
        state.call("subscribe __redis__:invalidate", listener)
        let number = listener.number
        #expect(state.call("client tracking on redirect \(number)", client) == "+OK")
        #expect(state.call("client getredir", client) == ":\(number)")
        state.call("get k", client)
        state.call("set k 1", writer)
        #expect(state.take(client) == "")
        #expect(state.take(listener) == "*3 $7 message $20 __redis__:invalidate *1 $1 k")
        state.call("hello 3", client)
        state.call("get k", client)
        state.close(listener)
        state.call("set k 2", writer)
        #expect(state.take(client) == ">2 $21 tracking-redir-broken :\(number)")
        #expect(state.call("client trackinginfo", client).contains("broken_redirect"))
        #expect(state.call("client tracking on redirect 999", client).contains("does not exist"))
    }

    @Test("incompatible tracking options are refused with Redis's messages")
    func refusals() {
        let client = state.open()
        for (options, words) in [
            ("prefix a", "PREFIX option requires BCAST"), ("bcast optin", "not compatible with BCAST"),
            ("optin optout", "can't specify both"), ("nonsense", "syntax error"),
            ("bcast prefix ab prefix a", "overlaps with another provided prefix"),
        ] {
            #expect(state.call("client tracking on \(options)", client).contains(words), "\(options)")
        }
        #expect(state.call("client caching yes", client).contains("only when the client is in tracking mode"))
        state.call("client tracking on optin", client)
        #expect(state.call("client tracking on bcast", client).contains("switch BCAST mode"))
        #expect(state.call("client tracking on optout", client).contains("switch OPTIN/OPTOUT mode"))
    }

    @Test("the table is bounded: what has to leave it is told as changed")
    func bounds() {
        var configuration = StateConfiguration()
        configuration.memoryMaximum = 1 << 20
        let state = TestState(configuration)
        let client = state.open()
        state.call("hello 3", client)
        state.call("client tracking on", client)
        let most = (1 << 20) / Limits.trackedKeysPart / Limits.trackedKeyBytes
        var told = 0
        for number in 0..<2 * most
        where state.call("get key\(100_000 + number)", client).contains("invalidate") {
            told += 1
        }
        #expect(told >= most && told < 2 * most)
        let kept = state.call("info stats", client).split(separator: " ").first {
            $0.hasPrefix("tracking_total_keys")
        }
        #expect(kept == "tracking_total_keys:\(2 * most - told)")
        state.call("client tracking off", client)
        #expect(state.call("info stats", client).contains("tracking_total_keys:0"))
    }
}
