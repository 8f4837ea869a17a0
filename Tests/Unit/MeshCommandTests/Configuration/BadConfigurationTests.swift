import Identity
import Primitives
import Testing
import Workloads

@testable import ConfigFiles
@testable import HostSupport

/// A file that must be refused, the line that must be named, and a part of what must be said.
struct BadFile: CustomTestStringConvertible, Sendable {
    let text: String
    let line: Int
    let says: String
    var testDescription: String { says }

    init(_ text: String, _ line: Int, _ says: String) {
        self.text = text
        self.line = line
        self.says = says
    }

    /// With the two keys that every file has before these, which therefore begin on line 3.
    static func web(_ rest: String, _ line: Int, _ says: String) -> BadFile {
        BadFile("mesh: 1\nworkload: web\n" + rest, line, says)
    }
}

@Suite struct BadConfigurationTests {
    static let form: [BadFile] = [
        BadFile("", 1, "the file is empty; start with \"mesh: 1\""),
        BadFile("# nothing\n", 1, "the file is empty"),
        BadFile("- mesh: 1\n", 1, "must contain a mapping, but contains a list"),
        BadFile("mesh\n", 1, "must contain a mapping, but contains \"mesh\""),
        BadFile("workload: web\n", 1, "doesn't start with a schema version; make \"mesh: 1\" its first key"),
        BadFile("workload: web\nmesh: 1\n", 1, "doesn't start with a schema version"),
        BadFile("mesh: 2\nworkload: web\n", 1, "unknown schema version mesh: \"2\""),
        BadFile("mesh: 1\n", 1, "the workload has no name; add \"workload: NAME\""),
        BadFile("mesh: 1\nmesh: 1\nworkload: web\n", 1, "the key \"mesh\" appears more than once"),
        .web("calls: []\ncalls: [db]\n", 3, "the key \"calls\" appears more than once"),
        .web("---\nmesh: 1\n", 3, "more than one document; use a separate file for each workload"),
        .web("calls: &all [db]\n", 3, "anchors (&name) aren't supported; write each value out"),
        .web("calls: *all\n", 3, "aliases (*name) aren't supported"),
        .web("accepts: [*]\n", 3, "put a pattern that starts with * in \"quotes\""),
        .web("version: !!float 1\n", 3, "tags (tag:yaml.org,2002:float) aren't supported"),
        .web("calls: [[[[[[[[[[db]]]]]]]]]]\n", 3, "values are nested too deeply"),
        .web("calls: [db\n", 4, "invalid YAML"),
        .web("version: a: b\n", 3, "put a value that contains \": \" in \"quotes\""),
        .web("\tversion: 1\n", 3, "invalid YAML"),
        .web("version: a\u{1}b\n", 3, "the file contains a control character (0x01)"),
        .web("? [a, b]\n: c\n", 3, "a config file has no key a list"),
    ]

    static let values: [BadFile] = [
        .web("acepts: [client]\n", 3, "no key \"acepts\"; did you mean \"accepts\"?"),
        .web("bananas: 3\n", 3, "no key \"bananas\"; use mesh, workload, namespace"),
        BadFile("mesh: 1\nworkload:\n", 2, "workload has no value; add a value"),
        BadFile("mesh: 1\nworkload: Web\n", 2, "workload \"Web\" is not a DNS label"),
        BadFile("mesh: 1\nworkload: state\n", 2, "the workload name \"state\" is reserved"),
        BadFile("mesh: 1\nworkload: [web]\n", 2, "workload must be a string, not a list"),
        BadFile("mesh: 1\nworkload: \(String(repeating: "a", count: 64))\n", 2, "is not a DNS label"),
        .web("namespace: v--2\n", 3, "namespace \"v--2\" starts with v--"),
        .web("namespace: a.b\n", 3, "namespace \"a.b\" is not a DNS label"),
        .web("version: \"\"\n", 3, "version is an empty string"),
        .web("version: \(String(repeating: "1", count: 65))\n", 3, "the version has 65 bytes"),
        .web("version: \"a\\nb\"\n", 3, "the version contains a control character"),
        .web("version: {a: b}\n", 3, "version must be a string, not a mapping"),
        .web("command: nginx -g \"daemon off;\"\n", 3, "write the list [nginx, -g, \"daemon off;\"]"),
        .web("command:\n", 3, "command is nothing, not a list"),
        .web("command: [sh, [a]]\n", 3, "command must be a string, not a list"),
        .web("command: [sh, ~]\n", 3, "put \"~\" in quotes, or remove it"),
        .web("command: [\"\"]\n", 3, "command is an empty string"),
        .web("command: [\"a\\0b\"]\n", 3, "an argument of command contains a NUL byte"),
        .web("user: 33\n", 3, "user \"33\" is not the name of a Unix user"),
        .web("datapath: fast\n", 3, "unknown datapath value \"fast\"; use auto, veth or slirp"),
        .web("consistency: raft\n", 3, "use strong, eventual, witness or none"),
        .web("records: must\n", 3, "use optional or required"),
        .web("otlp: https://host\n", 3, "write http://HOST:PORT, such as http://127.0.0.1:4318, or none"),
        .web("otlp: http://\n", 3, "is not a host name or address"),
        .web("otlp: http://h:0\n", 3, "\"0\" is not a port"),
        .web("otlp: \"http://h/a b\"\n", 3, "is not a valid collector URL"),
        .web("consistency: strong\nreplicas: 12\n", 4, "use 3 if unsure"),
        .web("fsync: sometimes\n", 3, "use always, interval or none"),
        .web("conditional: maybe\n", 3, "use allow, warn or deny"),
        .web("memory: 12\n", 3, "use a size of at least 1MiB, such as 256MiB"),
        .web("consistency: null\n", 3, "consistency has no value; put \"null\" in quotes, or remove it"),
    ]

    static let lists: [BadFile] = [
        .web(
            "serves:\n  - {port: 80}\n  - {port: 0}\n", 5, "\"0\" is not a port; use a number from 1 to 65535"
        ),
        .web("serves: [{port: 70000}]\n", 3, "\"70000\" is not a port"),
        .web("serves: [{port: -1}]\n", 3, "\"-1\" is not a port"),
        .web("serves: [{protocol: tcp}]\n", 3, "an entry of serves has no port"),
        .web("serves: [{port: 80, protocol: sctp}]\n", 3, "unknown protocol \"sctp\"; use tcp or udp"),
        .web("serves: [{prot: 80}]\n", 3, "no key \"prot\"; did you mean \"port\"?"),
        .web("serves:\n  - {port: 80}\n  - {port: 80, protocol: tcp}\n", 5, "serves lists 80/tcp twice"),
        .web(
            "serves: [81]\naccepts: [{from: a, ports: [80]}]\n", 4,
            "port 80, which serves doesn't list; add it to serves"),
        .web("serves: [{port: 80}]\naccepts:\n - {from: a, ports: [80, 81]}\n", 5, "or use one of: 80"),
        .web("accepts: [{ports: [80]}]\n", 3, "an entry of accepts has no caller"),
        .web("accepts: [{from: a, ports: []}]\n", 3, "ports contains an empty list"),
        .web("serves: [{port: 80}]\naccepts: [{from: a, ports: [80, 80]}]\n", 4, "ports lists 80 twice"),
        .web("accepts:\n  - a\n  - default/a\n", 5, "accepts lists default/a twice"),
        .web("accepts: [a/b/c/d]\n", 3, "\"a/b/c/d\" is not a valid workload name"),
        .web("accepts: [a*]\n", 3, "or * for a whole part"),
        .web("accepts: [other.org/default/a]\n", 3, "is in the trust domain \"other.org\""),
        .web("accepts: [state]\n", 3, "the workload name \"state\" is reserved"),
        .web(
            "calls:\n", 3,
            "calls must be a list, but has no value; write calls: [db:5432], or calls: [] for none"),
        .web("calls: [\"*\"]\n", 3, "cannot call the pattern \"*\""),
        .web("calls: [db:0]\n", 3, "\"0\" is not a port"),
        .web("calls: [\"db:\"]\n", 3, "\"\" is not a port"),
        .web("calls: [v--1/db]\n", 3, "starts with v--"),
        .web("calls: [{db: 80}]\n", 3, "calls must be a string, not a mapping; write db:80, without a space"),
        .web("calls: [db, default/db]\n", 3, "calls lists default/db twice"),
        .web("egress:\n  - public\n  - public:1-65535\n", 5, "egress lists public twice"),
        .web("egress: [example.com:99999]\n", 3, "\"99999\" is not a port"),
        .web("egress: [\"*.example.com:443\"]\n", 3, "list each name"),
        .web("egress: [web.mesh:80]\n", 3, "inside the mesh"),
        .web("egress: [1.2.3:80]\n", 3, "\"1.2.3\" is not a host name or address"),
        .web("listen: [\"2001:db8::1:80\"]\n", 3, "put an IPv6 address in [brackets]"),
        .web("egress: [\"[2001:db8:::1]:80\"]\n", 3, "is not an IPv6 address"),
        .web("sockets: [run/x.sock]\n", 3, "is not the path of a unix socket"),
        .web("sockets: [/run/../x.sock]\n", 3, "is not the path of a unix socket"),
        .web("listen: [\"localhost:80\"]\n", 3, "\"localhost\" is not an address"),
        .web("listen: [\"192.0.2.7:0\"]\n", 3, "\"0\" is not a port"),
        .web("advertise: [\"0.0.0.0:80\"]\n", 3, "is not a connectable address"),
        .web("advertise: [\"[::]:80\"]\n", 3, "is not a connectable address"),
    ]

    @Test("a file of the wrong form is refused with its line and the fix", arguments: form)
    func refusesForms(bad: BadFile) { expect(bad) }

    @Test("an invalid value is refused with its line and the fix", arguments: values)
    func refusesValues(bad: BadFile) { expect(bad) }

    @Test("an entry of a list that can't be is refused with its line and the fix", arguments: lists)
    func refusesEntries(bad: BadFile) { expect(bad) }

    private func expect(_ bad: BadFile) {
        let failure = problems(Array(bad.text.utf8))
        let found = failure?.problems.contains {
            $0.line == bad.line && $0.error.description.contains(bad.says)
        }
        #expect(found == true, "\(failure?.description ?? "it was taken")")
    }

    @Test("all that is wrong is said at once, in the order of the lines")
    func saysEverything() throws {
        let text = "mesh: 1\nworkload: state\nversion: \"\"\nuser: 1\ncalls: [a b, c]\nserv: []\n"
        let failure = try #require(problems(Array(text.utf8)))
        #expect(failure.problems.map(\.line) == [2, 3, 4, 5, 6])
        #expect(failure.description.hasPrefix("web.yaml:2: the workload name \"state\" is reserved; choose"))
    }

    @Test("text that isn't UTF-8 is refused with its line")
    func refusesOtherEncodings() throws {
        let failure = try #require(problems(Array("mesh: 1\nworkload: w".utf8) + [0xFC, 0x0A]))
        #expect(failure.problems.map(\.line) == [2])
        #expect(failure.description.contains("save the file as UTF-8"))
    }

    @Test("a file may have as many bytes as the limit says, and no more")
    func size() {
        let start = "mesh: 1\nworkload: web\n#"
        let most = start + String(repeating: "x", count: Limits.configurationBytesMaximum - start.utf8.count)
        #expect(problems(Array(most.utf8)) == nil)
        #expect(problems(Array((most + "x").utf8))?.description.contains("larger than 65536 bytes") == true)
    }

    @Test("a list may have as many entries as the limit says, and no more")
    func entries() {
        func file(_ count: Int) -> [UInt8] {
            Array(
                "mesh: 1\nworkload: web\ncalls: [\((0..<count).map { "c\($0)" }.joined(separator: ","))]".utf8
            )
        }
        #expect(problems(file(Limits.configurationListMaximum)) == nil)
        let failure = problems(file(Limits.configurationListMaximum + 1))
        #expect(failure?.description == "web.yaml:3: calls has 257 entries; keep at most 256")
    }

    @Test("a version and a socket's path may be as long as the limits say")
    func lengths() throws {
        let version = String(repeating: "1", count: Limits.versionBytesMaximum)
        let path = "/" + String(repeating: "s", count: Limits.socketPathBytesMaximum - 1)
        #expect(problems(Array("mesh: 1\nworkload: w\nversion: \(version)\nsockets: [\(path)]".utf8)) == nil)
        #expect(problems(Array("mesh: 1\nworkload: w\nsockets: [\(path)s]".utf8)) != nil)
    }

    @Test(
        "YAML alias bombs are refused before they are expanded",
        arguments: [
            "? *a : &a x", "[&a x, *a]", "k: &a [x, *a]\n? *a\n: 1", "- &a {? *a : *a}",
            "&a1 a,*a1", "&a1: *a1,", "-&a1,*a1",
        ])
    func refusesBombs(part: String) {
        let numbered = (0..<3_000).map { part.replacing("a1", with: "a\($0)") }
        #expect(problems(Array(("mesh: 1\n" + numbered.joined(separator: "\n")).utf8)) != nil)
        #expect(problems(Array(("mesh: [" + numbered.joined(separator: ", ")).utf8)) != nil)
    }

    @Test(
        "no depth of nesting ends the process",
        arguments: ["[", "{a: ", "- ", "? ", "{? ", "[[", "a: [", "!a ["])
    func refusesDepth(part: String) {
        let count = (Limits.configurationBytesMaximum - 32) / part.utf8.count
        #expect(problems(Array(String(repeating: part, count: count).utf8)) != nil)
        #expect(problems(Array(("mesh: 1\ncalls: " + String(repeating: part, count: 400)).utf8)) != nil)
    }

    private func problems(_ bytes: [UInt8]) -> ConfigurationFailure? {
        do throws(ConfigurationFailure) {
            _ = try ConfigurationCompiler.compile(bytes, file: "web.yaml")
            return nil
        } catch {
            return error
        }
    }
}
