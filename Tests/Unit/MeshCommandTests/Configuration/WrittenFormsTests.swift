import Identity
import Primitives
import SidecarProtocol
import Testing
import Workloads

@testable import ConfigFiles
@testable import HostSupport
@testable import MeshCommand

/// The same value, in the forms that people know from other tools.
@Suite struct WrittenFormsTests {
    private func compile(_ line: String) throws -> CompiledConfiguration {
        try ConfigurationCompiler.compile(
            Array("mesh: \"1\"\nworkload: web\n\(line)\n".utf8), file: "web.yaml", trustDomain: "example.org")
    }

    @Test(
        "serves accepts ports in each common spelling",
        arguments: [
            ("serves: [8080]", [ServicePort(8080, .tcp)]), ("serves: 8080", [ServicePort(8080, .tcp)]),
            ("serves: [\"8080\"]", [ServicePort(8080, .tcp)]),
            ("serves: [8080/tcp, 53/UDP]", [ServicePort(8080, .tcp), ServicePort(53, .udp)]),
            ("serves: [{port: \"8080\"}]", [ServicePort(8080, .tcp)]),
            ("serves: [{port: 53/udp}]", [ServicePort(53, .udp)]),
            ("serves: [{port: 53, protocol: UDP}]", [ServicePort(53, .udp)]),
            ("serves: {port: 53, protocol: udp}", [ServicePort(53, .udp)]),
            ("serves:\n- port: 8080\n  protocol: TCP", [ServicePort(8080, .tcp)]),
            ("serves: auto", []), ("serves: [Auto]", []), ("serves: Any", [.any]),
            ("serves: [any, 53/udp]", [.any, ServicePort(53, .udp)]),
        ])
    func ports(_ line: String, _ ports: [ServicePort]) throws {
        #expect(try compile(line).configuration.serves == ports)
    }

    @Test(
        "accepts takes callers in each common spelling",
        arguments: [
            ("accepts: [\"client:8080\"]", "default/client", [8080]),
            ("accepts: client", "default/client", []),
            ("accepts: [client:8080]", "default/client", [8080]),
            ("accepts: [{from: shop/client, ports: 8080}]", "shop/client", [8080]),
            ("accepts: [{from: client, ports: [\"8080\"]}]", "default/client", [8080]),
            ("accepts: [spiffe://example.org/ns/shop/w/client]", "shop/client", []),
            ("accepts: [\"spiffe://example.org/ns/shop/w/client:8080\"]", "shop/client", [8080]),
            ("accepts: [{from: spiffe://example.org/ns/shop/w/client}]", "shop/client", []),
        ] as [(String, String, [UInt16])])
    func callers(_ line: String, _ from: String, _ ports: [UInt16]) throws {
        let accepts = try compile("serves: [8080]\n\(line)").configuration.accepts
        #expect(accepts.map(\.from.description) == [from])
        #expect(accepts.map(\.ports) == [ports])
    }

    @Test(
        "calls accepts callees in each common spelling",
        arguments: [
            ("calls: db", "default/db"), ("calls: [db:5432]", "default/db:5432"),
            ("calls: [db.mesh]", "default/db"), ("calls: [db.shop.mesh:5432]", "shop/db:5432"),
            ("calls: [\"http://db.mesh:8080/\"]", "default/db:8080"),
            ("calls: [\"http://db:8080\"]", "default/db:8080"),
            ("calls: [spiffe://example.org/ns/shop/w/db]", "shop/db"), ("calls: [my_db]", "default/my-db"),
            ("calls: [my_shop/my_db:5432]", "my-shop/my-db:5432"), ("calls: [my_db.mesh]", "default/my-db"),
        ])
    func callees(_ line: String, _ callee: String) throws {
        #expect(try compile(line).configuration.calls.map(\.spelling) == [callee])
    }

    @Test("a _ in one's own name and namespace is a -")
    func underscores() throws {
        let text = "mesh: 1\nworkload: my_db\nnamespace: my_shop\naccepts: [my_app]\n"
        let read = try ConfigurationCompiler.compile(Array(text.utf8), file: "db.yaml").configuration
        #expect(read.workload.description == "my-shop/my-db")
        #expect(read.accepts.map(\.from.description) == ["my-shop/my-app"])
    }

    @Test(
        "egress accepts hosts, URLs, networks and port ranges",
        arguments: [
            ("egress: api.example.com:443", "api.example.com:443"),
            ("egress: [\"https://API.example.com\"]", "api.example.com:443"),
            ("egress: [\"http://api.example.com/\"]", "api.example.com:80"),
            ("egress: [\"https://api.example.com:8443/\"]", "api.example.com:8443"),
            ("egress: [\"postgres://db.example.com:5432\"]", "db.example.com:5432"),
            ("egress: [\"api.example.com.:443\"]", "api.example.com:443"),
            ("egress: [10.1.2.3:5432]", "10.1.2.3:5432"),
            ("egress: example.com", "example.com"),
            ("egress: [example.com:8000-8100]", "example.com:8000-8100"),
            ("egress: [\"example.com:*\"]", "example.com"), ("egress: [example.com:1-65535]", "example.com"),
            ("egress: public", "public"), ("egress: [Public:443]", "public:443"), ("egress: lan", "lan"),
            ("egress: [lan:80-90]", "lan:80-90"), ("egress: 10.0.0.0/8", "10.0.0.0/8"),
            ("egress: [10.0.0.0/8:5432]", "10.0.0.0/8:5432"), ("egress: [0.0.0.0/0:443]", "0.0.0.0/0:443"),
            ("egress: [10.1.2.3/32:80]", "10.1.2.3:80"),
            ("egress: [169.254.169.254:80]", "169.254.169.254:80"),
        ])
    func hosts(_ line: String, _ host: String) throws {
        #expect(try compile(line).configuration.egress.map(\.spelling) == [host])
    }

    @Test("a socket path may have a unix:// prefix or a trailing slash")
    func sockets() throws {
        let read = try compile("sockets: [\"unix:///run/x.sock\", /run/postgresql/]").configuration
        #expect(read.sockets == ["/run/x.sock", "/run/postgresql"])
    }

    @Test("keyword values are case-insensitive")
    func words() throws {
        let read = try compile(
            "consistency: Eventual\ndatapath: SLIRP\nfsync: Always\nconditional: Deny\nrecords: REQUIRED\notlp: None"
        ).configuration
        #expect(read.consistency == .eventual && read.datapath == .slirp && read.records == .required)
        #expect(read.state.fsync == .always && read.state.conditional == .deny && read.telemetry == nil)
        let policy =
            "mesh-policy: \"1\"\nmode: Audit\nunmatched: Configs\nrules: [{deny: {ports: \"80\", protocol: TCP}}]"
        let compiled = try PolicyCompiler.compile(Array(policy.utf8), file: "p", at: PolicyCompilerTests.now)
        #expect(compiled.mode == .audit && compiled.unmatched == .configs)
        #expect(compiled.rules.first?.ports == [80] && compiled.rules.first?.protocol == .tcp)
    }

    @Test(
        "a value that can't work is refused with the reason and a fix",
        arguments: [
            ("egress: [localhost]", "is the workload itself", "run the server as a workload"),
            ("egress: [\"2001:db8::7\"]", "supports only IPv4", "write the host's name"),
            ("egress: [\"https://example.com/v1\"]", "has more than a host", "write example.com:443"),
            ("egress: [\"*\"]", "contains a wildcard", "or write public for all public hosts"),
            ("egress: [\"*:443\"]", "contains a wildcard", "or write public for all public hosts"),
            (
                "egress: [10.1.2.3/8:5432]", "host bits set beyond its /8 prefix",
                "write 10.0.0.0/8 for the network"
            ),
            ("egress: [127.0.0.0/8]", "no address that an egress network can allow", "such as 10.0.0.0/8"),
            (
                "egress: [169.254.0.0/16:80]", "no address that an egress network can allow",
                "such as 10.0.0.0/8"
            ),
            ("egress: [\"2001:db8::/32\"]", "supports only IPv4", "write the host's name"),
            ("egress: [\"[::]/0\"]", "has no port after its address", "or public, lan"),
            ("egress: [\"localhost:1-9\"]", "is the workload itself", "run the server as a workload"),
            ("egress: [example.com:90-80]", "is reversed", "write 80-90"),
            ("egress: [example.com:80-]", "is not a port", "use a number"),
            ("egress: [example.com:443/tcp]", "is not a port", "write only 443"),
            ("egress: [\"postgres://example.com\"]", "has no port", "as in example.com:443"),
            ("egress: [443]", "is not a host name or address", "or public"),
            ("egress: [web.mesh]", "is inside the mesh", "list the workload in calls"),
            ("calls: [state.mesh]", "is the workload's own state", "remove it"),
            ("calls: [\"http://web:8080/v1\"]", "has more than a host", "write web:8080"),
            ("accepts: [spiffe://else/ns/a/w/b]", "is in the trust domain \"else\"", "namespace/name"),
            ("accepts: [spiffe://example.org/b]", "is not a valid workload identity", "/ns/NAMESPACE/w/NAME"),
            ("serves: [8010-8000]", "\"8010-8000\" is reversed", "write 8000-8010"),
            ("accepts: [{from: a, ports: [80/tcp]}]", "\"80/tcp\" is not a port", "write only 80"),
            ("serves: [{port: 80/tcp, protocol: udp}]", "has both 80/tcp and protocol udp", "keep one"),
            ("workload2: ${NAME}", "no key \"workload2\"", "did you mean \"workload\"?"),
            ("namespace: ${SPACE}", "is not a DNS label", "because ${SPACE} isn't expanded here"),
            ("sockets: [~/x.sock]", "is not the path", "because ~ isn't expanded here"),
            ("command: [echo, ${HOME}]", "variables aren't expanded here", "put the text in \"quotes\""),
            ("memory: 2000000TiB", "is too much memory", "write at most 1048576TiB"),
            ("calls: db, cache", "not the string \"db, cache\"", "write the list [db, cache]"),
            ("serves: 8080 9090", "must be a list, not the string", "write the list [8080, 9090]"),
            ("accepts:\n  - client: 8080", "not a mapping", "write client:8080, without a space"),
            ("accepts: [{form: client}]", "no key \"form\"", "did you mean \"from\"?"),
            ("egress: [{host: example.com, port: 443}]", "not a mapping", "write example.com:443"),
            ("ports: [8080]", "no key \"ports\"", "did you mean \"serves\"?"),
            ("calls: [My_DB]", "is not a valid workload name", "write my-db, because"),
            ("calls: [_db]", "is not a valid workload name", "write name or namespace/name"),
            ("calls: [my_db, my-db]", "calls lists default/my-db twice", "keep one"),
            ("namespace: v__2", "starts with v--", "choose another"),
            ("calls: [“db”]", "is not a valid workload name", "a typographic quote"),
            ("listen: [\":7500\"]", "is not an address", "write 0.0.0.0:7500 for all addresses"),
            ("listen: 7500", "has no port", "write 0.0.0.0:7500 for all addresses"),
            ("listen: [\"localhost:7500\"]", "is not an address", "write 127.0.0.1:7500"),
            ("calls:\n\t- db", "indented with a tab", "indent with spaces"),
            ("seeds: [a:1]", "has no key \"seeds\"", "use mesh"),
        ])
    func refused(_ line: String, _ what: String, _ fix: String) {
        let failure = #expect(throws: ConfigurationFailure.self) { try compile(line) }
        let found = failure?.problems.contains { $0.error.what.contains(what) && $0.error.fix.contains(fix) }
        #expect(found == true, "\(failure.map { "\($0)" } ?? "it was taken")")
    }

    @Test(
        "a valid but probably mistaken value gets a note",
        arguments: [
            ("command: [\"python3 app.py\"]", "\"python3 app.py\""), ("command: [ls, \"|\", wc]", "|"),
            ("command: [A=1, ls]", "the assignment A=1"), ("command: [echo, $(date)]", "$(…)"),
            ("accepts: all", "all"), ("egress: internet", "internet"),
            ("version: “1.2”", "a typographic quote"),
            ("otlp: \"http://127.0.0.1:4318/v1/traces\"", "/v1/traces/v1/traces"),
            ("command: [ls, \"${HOME}/x\"]", "${HOME}"), ("command: [ls, $HOME]", "$HOME"),
            ("command: [ls, \"~\"]", "~"), ("command: [ls, ~/x]", "~"), ("version: $VERSION", "$VERSION"),
            ("command: [sh, -c, \"ls $HOME\"]", nil), ("command: [echo, $remote_addr, $1, a~b, $]", nil),
            ("command: [/usr/bin/awk, \"{print $NF}\"]", nil),
            ("image: small\nentrypoint: [bash, -c]\ncommand: [\"echo $HOME; exit\"]", nil),
        ] as [(String, String?)])
    func notes(_ line: String, _ variable: String?) throws {
        let notes = try compile(line).notes
        #expect(notes.count == (variable == nil ? 0 : 1), "\(notes)")
        if let variable { #expect(notes.first?.error.what.contains(" \(variable)") == true, "\(notes)") }
        #expect(notes.allSatisfy { $0.line == 3 })
    }
}
