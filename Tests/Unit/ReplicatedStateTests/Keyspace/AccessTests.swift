import Primitives
import SeededInput
import Testing

@testable import ReplicatedState

@Suite("Users of the state")
struct AccessTests {
    private let state = TestState()
    private let admin: ClientID

    init() {
        var hooks = StateServerCallbacks()
        hooks.scriptEngine = LineEngine()
        state.setHooks(hooks)
        admin = state.open()
    }

    private func signIn(_ rules: String, as name: String = "ann") -> ClientID {
        #expect(state.call("acl setuser \(name) reset on >word \(rules)", admin) == "+OK")
        let client = state.open()
        #expect(state.call("auth \(name) word", client) == "+OK")
        return client
    }

    @Test("the hashes are those of FIPS 180-4")
    func hashes() {
        #expect(SHA.sha1(Array("abc".utf8)).hex == "a9993e364706816aba3e25717850c26c9cd0d89d")
        #expect(
            SHA.sha256(Array("abcdbcdecdefdefgefghfghighijhijkijkljklmklmnlmnomnopnopq".utf8)).hex
                == "248d6a61d20638b8e5c026930c3e6039a33ce45964ff2167f6ecedd419db06c1")
    }

    @Test(
        "a call needs its command, each of its keys and each of its channels",
        arguments: [
            ("+get ~a*", "get ab", true), ("+get ~a*", "get b", false), ("+get ~a*", "set a 1", false),
            ("+@all %R~a", "set a 1", false), ("+@all %W~a", "set a 1", true),
            ("+@all %W~a", "set a 1 get", false),
            ("+@all %R~a %W~b", "copy a b", true), ("+@all %R~a %W~b", "copy b a", false),
            ("(+@all %R~a) (+@all %W~b)", "copy a b", false), ("+@all ~a", "mset a 1 b 2", false),
            ("+@all ~a", "zunionstore a 2 a b", false), ("+@all ~a", "sort a by b*", false),
            ("+@all ~a", "sort a get b*", false), ("+@all ~a", "sort a by nosort", true),
            ("+@all ~a ~alpha", "sort a store b by store alpha", false),
            ("+@all ~a", "xread streams a b 0 0", false),
            ("+@all ~a", "xread streams a 0", true), ("+@all ~a", "watch b", false),
            ("+@all -@dangerous ~*", "flushall", false), ("+config -config|set", "config get port", true),
            ("+config -config|set", "config set hz 1", false), ("+select|1", "select 1", true),
            ("+select|1", "select 2", false), ("+@all &n.*", "publish n.1 x", true),
            ("+@all &n.*", "publish m x", false),
            ("+@all &n.*", "psubscribe n.*", true), ("+@all &n.*", "psubscribe n.1*", false),
            ("+@all &n", "ssubscribe n m", false), ("+@all -shutdown -replicaof", "ping", true),
        ])
    func calls(rules: String, call: String, isAllowed: Bool) {
        let reply = state.call(call, signIn(rules))
        #expect(reply.hasPrefix("-") != isAllowed, "\(reply)")
        #expect(state.call("acl dryrun ann " + call, admin).hasPrefix("+OK") == isAllowed)
    }

    @Test("every command with keys says how it uses them, and is in categories that can be named")
    func table() {
        for command in CommandTable.standard.numbered where command.group != .pubsub {
            #expect(command.keys.first == 0 || !command.specs.isEmpty, "\(command.name)")
        }
        #expect(Set(ACLSelector.members.keys) == Set(ACLSelector.categories))
    }

    @Test("transactions, scripts and functions are held to the rules as they are when each command runs")
    func nested() {
        let client = signIn("+@all ~a")
        state.call(["function", "load", "#!lua name=l\nf - set b 1"], admin)
        #expect(
            state.call(["eval", "set b 1", "0"], client).hasPrefix("-ERR The user executing the script can't")
        )
        #expect(state.call("fcall f 0", client).hasPrefix("-ERR The user executing the script can't"))
        #expect(state.call(["eval", "redis.acl_check_cmd set b 1", "0"], client) == ":0")
        state.call("multi", client)
        #expect(state.call("set a 1", client) == "+QUEUED")
        state.call("acl setuser ann -set", admin)
        #expect(state.call("exec", client).hasPrefix("*1 -NOPERM"))
        #expect(state.call("dbsize", admin) == ":0")
        let log = state.call("acl log", admin)
        #expect(
            log.hasPrefix("*2 *14 $5 count :1 $6 reason $7 command $7 context $5 multi")
                && log.contains("count :2"))
    }

    @Test("a connection ends with its user, or with its right to what it hears")
    func revoked() {
        let first = signIn("+@all &a")
        let second = signIn("+@all", as: "bob")
        let third = signIn("+@all", as: "cy")
        state.call("subscribe a", first)
        state.call("monitor", second)
        state.call("acl setuser ann &b", admin)
        #expect(state.closed.isEmpty)
        for call in ["setuser ann resetchannels", "setuser bob -monitor", "deluser cy"] {
            state.call("acl " + call, admin)
        }
        #expect(state.closed == [first, second, third])
    }

    @Test("a replica that learns of a closed default user shuts out connections that gave no password")
    func replicated() {
        let other = TestState(seed: 2)
        let early = other.open()
        let hopeful = other.open()
        let listener = other.open()
        #expect(other.call("auth default guess", hopeful) == "+OK")
        other.call("subscribe a", listener)
        state.call("acl setuser default >word", admin)
        #expect(state.call("ping", admin) == "+PONG")
        let mutations = state.mutations()
        #expect(!"\(mutations)".contains("\(Array("word".utf8))".dropFirst().dropLast()))
        other.apply(mutations)
        for client in [early, hopeful, other.open()] {
            #expect(other.call("get a", client).hasPrefix("-NOAUTH"))
        }
        #expect(other.closed == [listener])
        #expect(other.call("auth word", early) == "+OK" && other.call("get a", early) == "$-1")
        #expect(other.digest == state.digest)
    }

    @Test(
        "no key is a user, and no flush removes one",
        arguments: [StateConfiguration.Consistency.eventual, .none])
    func apart(consistency: StateConfiguration.Consistency) {
        var configuration = StateConfiguration()
        configuration.consistency = consistency
        let state = TestState(configuration)
        let other = TestState(configuration)
        let client = state.open()
        state.call("acl setuser ann on", client)
        state.call("select 15", client)
        let forged = ByteString(Array(UserAndFunctionCatalog.entryKey(kind: .user, name: "eve").bytes[2...]))
        state.call(["set", forged, UserAndFunctionCatalog.encodeValue(ACLUser.unrestricted.rules)], client)
        for (call, keys) in [("ping", 1), ("flushdb", 0), ("flushall", 0)] {
            state.call(call, client)
            other.apply(state.mutations())
            #expect(other.call("acl users", other.open()) == "*2 $3 ann $7 default")
            #expect(other.keyCount == keys && other.digest == state.digest)
        }
    }

    @Test("a user's stored rules allow what the rules that were given allow")
    func stored() throws {
        var numbers = SeededNumbers(state: 1)
        let names = [
            "@all", "@read", "@admin", "@string", "get", "config", "config|get", "select", "select|1", "sync",
        ]
        let calls: [ContiguousArray<ByteString>] = [
            ["get", "k"], ["set", "k", "v"], ["config", "get", "x"], ["config", "set", "x", "y"],
            ["select", "1"],
            ["select", "2"], ["llen", "k"],
        ]
        for _ in 0..<60 {
            var user = ACLUser(stored: ["~*"])
            var expected = calls.map { _ in false }
            for _ in 0..<8 {
                let name = names[numbers.below(names.count)]
                let allows = name == "select|1" || numbers.below(2) == 0
                try user.applyRules([ByteString((allows ? "+" : "-") + name)])
                for (index, call) in calls.enumerated() {
                    let command = try #require(CommandTable.standard.command(forArguments: call))
                    let own = ["@all", call[0].text, call[0].text + "|" + call[1].text]
                    if (own + command.categories.split(separator: " ").map { "@" + $0 }).contains(name) {
                        expected[index] = allows
                    }
                }
            }
            for user in [user, ACLUser(stored: user.rules)] {
                let found = calls.map {
                    user.denial(of: CommandTable.standard.command(forArguments: $0)!, $0) == nil
                }
                #expect(found == expected, "\(user.rules.joinedWithSpaces.text)")
            }
        }
    }

    @Test("a refused rule changes nothing, and the limits hold at their values")
    func limits() {
        #expect(state.call("acl setuser ann on +nosuch", admin).contains("'+nosuch': Unknown command"))
        #expect(state.call("acl getuser ann", admin) == "$-1")
        let room = Limits.stateUserRulesBytesMaximum - "off ~ resetchannels -@all".utf8.count
        #expect(state.call("acl setuser ann ~" + String(repeating: "k", count: room), admin) == "+OK")
        #expect(
            state.call("acl setuser bob ~" + String(repeating: "k", count: room + 1), admin).contains(
                "cannot exceed"))
        state.apply(
            (2..<Limits.stateUsersMaximum).map {
                .setString(UserAndFunctionCatalog.entryKey(kind: .user, name: ByteString("u\($0)")), "")
            })
        #expect(state.call("acl setuser last", admin) == "+OK")
        #expect(state.call("acl setuser more", admin).hasPrefix("-ERR too many users (limit 4096)"))
    }
}
