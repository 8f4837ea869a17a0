import Applications
import HostSupport
import Identity
import Orders
import Primitives
import SidecarProtocol
import Testing
import Workloads

@testable import ConfigFiles

@Suite("HTTP ports in a configuration")
struct HTTPPortTests {
    private static let serves = "serves: [{port: 80, to: 8080, protocol: http}, 8080, 5432]"
    private let web = ServicePort(80, .tcp)

    private func compile(_ lines: String...) throws -> WorkloadConfiguration {
        try compile(file: (["mesh: 1", "namespace: shop", "workload: api"] + lines).joined(separator: "\n"))
    }

    private func compile(file: String) throws -> WorkloadConfiguration {
        try ConfigurationCompiler.compile(Array(file.utf8), file: "api.yaml", trustDomain: nil).configuration
    }

    private func plan(_ lines: String...) throws -> ComposePlan {
        try ComposeFiles.plan(
            "services:\n  api:\n    image: a\n    x-mesh:\n" + lines.map { "      \($0)\n" }.joined())
    }

    private func name(_ text: String) throws -> WorkloadName {
        try WorkloadName(namespace: "shop", name: text)
    }

    @Test("a file, a flag's form, x-mesh, the printed config and the canonical form agree")
    func forms() throws {
        let accepts =
            #"accepts: [admin, {from: client, ports: [80], requests: ["GET /a,", "* /é,b=c/*", "PUT /d,"]}]"#
        let configuration = try compile(Self.serves, accepts)
        #expect(configuration.httpProgramPorts == [8080] && configuration.accepts[1].requests.count == 3)
        #expect(
            try compile(
                "serves: ['80:8080/HTTP', 8080, 5432]",
                "accepts: [admin, 'client:80=get /a,, * /é,b=c/*, PUT /d,']") == configuration)
        #expect(try compile(file: ConfigYAMLWriter.configFileText(configuration)) == configuration)
        #expect(try WorkloadConfiguration(canonical: configuration.encoded()) == configuration)
        let service = try #require(try plan(Self.serves, accepts).configuration("api"))
        #expect(service.accepts == configuration.accepts && service.httpProgramPorts == [8080])
    }

    @Test("balancing by connection has one meaning in all forms, and earlier releases must decline it")
    func balancing() throws {
        let configuration = try compile("serves: [{port: 80, protocol: http, balance: connection}]")
        #expect(configuration.balancesByConnection(web) && configuration.needsExtendedHTTPSyntax)
        #expect(try compile("serves: ['80/http,balance=connection']") == configuration)
        #expect(try compile(file: ConfigYAMLWriter.configFileText(configuration)) == configuration)
        #expect(try WorkloadConfiguration(canonical: configuration.encoded()) == configuration)
        #expect(try compile("serves: ['80/http,balance=request']") == compile("serves: [80/http]"))
        for (rule, isWide) in [("GET /a/*", false), ("GET /*/a", true), ("LIST /a", true)] {
            #expect(try compile(Self.serves, "accepts: ['client=\(rule)']").needsExtendedHTTPSyntax == isWide)
        }
    }

    @Test(
        "a mistake is refused with its cause, and never widens access",
        arguments: [
            ("requests: []", "empty"), ("requests: ", "requests"), ("request: ['GET /']", "no key"),
            ("requests: [/items]", "one method and one path"), ("requests: ['GTE /']", "unsupported method"),
            ("requests: ['GET /a*']", "wildcard"), ("requests: ['GET /a*/b']", "wildcard"),
            ("requests: ['GET /*/%2A']", "wildcard"),
            ("requests: ['GET /{id}']", "wildcard"),
            ("requests: ['GET /a?b']", "query"), ("requests: ['GET /a/../b']", "never match"),
            ("ports: [5432], requests: ['GET /']", "5432 is not declared as http"),
            ("requests: ['GET /\(String(repeating: "a", count: 1_020))']", "1025 bytes"),
            ("requests: [\(String(repeating: "GET /,", count: 257))]", "257 rules"),
        ])
    func mistakes(_ fields: String, _ cause: String) throws {
        let accepts = "accepts: [{from: client, \(fields)}]"
        let error = #expect(throws: (any Error).self) { try compile(Self.serves, accepts) }
        #expect(String(describing: error).contains(cause))
        #expect(try plan(Self.serves, accepts).refusals.joined().contains(cause))
    }

    @Test(
        "settings that can't be enforced are refused",
        arguments: [
            "accepts: ['client=GET /']", "serves: [80-90/http]", "serves: [any/http]",
            "serves: [53/udp/http]", "serves: [{port: 80, balance: connection}]",
            "serves: [{port: 80, protocol: http, balance: sticky}]",
            "serves: [{port: 80, protocol: https}]", "serves: [80/http]\npublish: ['81:80,proxy=v2']",
            "serves: [80/http]\naccepts: ['client=']",
        ])
    func unenforceable(_ lines: String) { #expect(throws: ConfigurationFailure.self) { try compile(lines) } }

    @Test("request rules cover every way to the program's port, and open no other port")
    func ports() throws {
        let configuration = try compile(Self.serves, "accepts: ['*=GET /', 'job:5432', 'job=PUT /a', admin]")
        let authorizer = Authorizer(configuration: configuration, gate: DecisionEpochCounter())
        #expect(
            configuration.isHTTP(ServicePort(8080, .tcp)) && !configuration.isHTTP(ServicePort(8080, .udp)))
        #expect(
            try !authorizer.authorizeInboundByConfig(
                from: PeerName(name("client")), port: ServicePort(5432, .tcp)
            )
            .isAllowed)
        #expect(
            try authorizer.authorizeInboundByConfig(
                from: PeerName(name("job")), port: ServicePort(5432, .tcp)
            )
            .isAllowed)
        #expect(
            try configuration.requestRules(for: PeerName(name("job")), at: web)?.map(\.description) == [
                "GET /", "PUT /a",
            ])
        #expect(try configuration.requestRules(for: PeerName(name("admin")), at: web) == nil)
        #expect(
            try configuration.requestRules(
                for: PeerName(WorkloadName(namespace: "other", name: "job")), at: web) == [])
    }

    @Test(
        "the entries that apply adds for outside clients don't lift their rules",
        arguments: ["outside/clients:80", "*/*", "mesh/*"])
    func outside(_ caller: String) throws {
        var configuration = try compile(Self.serves, "accepts: ['\(caller)=GET /', 'mesh/gateway=GET /']")
        for opener in [WorkloadName.gateway, .sites, configuration.workload.portRelay] {
            configuration.allowCallsToPublishedPorts(
                from: opener,
                publications: [try PortPublication(parsing: "81:8080"), try PortPublication(parsing: "82:9")])
            let grant = HTTPRequestPermissions(
                for: PeerName(opener), at: ServicePort(8080, .tcp), of: configuration)
            #expect(
                grant.caller == "outside/clients"
                    && grant.authorizeRequest(method: "PUT", target: [0x2F]) == .refused(.noRule))
            #expect(grant.authorizeRequest(method: "GET", target: [0x2F]) == .allowed(rule: "GET /"))
        }
        #expect(configuration.contradictions().isEmpty)
    }

    @Test(
        "rules that restrict less than they appear to get a warning",
        arguments: [
            ("'*'", "", 1), ("admin", "", 0), ("admin", "publish: ['81:8080']", 1),
            ("admin", "site: a.example.com", 1),
            ("admin", "publish: ['81:5432']", 0), ("outside/clients", "publish: ['81:8080']", 0),
        ])
    func warnings(_ other: String, _ line: String, _ count: Int) throws {
        #expect(
            try compile(Self.serves, "accepts: [\(other), 'client=GET /']", line).httpWarnings().count
                == count)
    }

    @Test("repeated flags add up, and replace the file's entry")
    func flags() throws {
        var configuration = try compile(Self.serves, "accepts: [client]")
        let flags = try compile(Self.serves, "accepts: ['client=GET /a', 'client=PUT /b']")
        try #require(ConfigurationKey.named("accepts")).extend(flags, &configuration)
        #expect(Set(configuration.accepts) == Set(flags.accepts))
    }

    @Test("rules change while the program runs, but the set of HTTP ports doesn't")
    func changes() throws {
        let all = try [
            compile("serves: [80]"), compile("serves: [80/http]"),
            compile("serves: [80/http]", "accepts: ['a=GET /']"),
        ]
        #expect(
            !all[0].changedKeysNeedingRestart(in: all[1]).isEmpty
                && all[1].changedKeysNeedingRestart(in: all[2]).isEmpty)
        let specs = all.map {
            WorkloadSpec(settingsOf: $0, source: "s", directory: "/").embeddingConfiguration(
                $0, runningSpec: nil)
        }
        #expect(
            specs[0].launchVersion != specs[1].launchVersion
                && specs[1].launchVersion == specs[2].launchVersion)
        #expect(specs.map(\.hasHTTPPorts) == [false, true, true])
    }
}
