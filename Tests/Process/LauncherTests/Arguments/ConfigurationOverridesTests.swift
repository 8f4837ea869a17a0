import Identity
import Primitives
import Testing
import Workloads

@testable import Launcher

@Suite("Flags over a config file")
struct ConfigurationOverridesTests {
    private func file(
        _ change: (inout WorkloadConfiguration) -> Void = { _ in }
    ) throws -> WorkloadConfiguration {
        var file = WorkloadConfiguration(workload: try WorkloadName(namespace: "shop", name: "web"))
        file.command = ["nginx"]
        change(&file)
        return file
    }

    private func overrides(_ flags: String...) throws -> ConfigurationOverrides {
        try LaunchArguments(parsing: flags).overrides
    }

    private func named(_ name: String?, _ namespace: String?) throws -> ConfigurationOverrides {
        let flags = [name.map { "--name=\($0)" }, namespace.map { "--namespace=\($0)" }]
        return try LaunchArguments(parsing: flags.compactMap { $0 }).overrides
    }

    @Test("without flags the config file is used unchanged")
    func fileAlone() throws {
        let file = try file { $0.serves = [ServicePort(80, .tcp)] }
        #expect(
            try overrides().effectiveConfiguration(overriding: file, command: [], nameSuffix: "abc123")
                == file)
    }

    @Test("single values override, lists extend without repeating")
    func merge() throws {
        let file = try file {
            $0.version = "1"
            $0.datapath = .veth
            $0.serves = [ServicePort(80, .tcp)]
            $0.sockets = ["/run/a"]
        }
        let overrides = try overrides(
            "--workload-version=2", "--serve=80", "--serve=81", "--socket=/run/b", "--call=db",
            "--call=other/db:5432")
        let merged = try overrides.effectiveConfiguration(
            overriding: file, command: ["caddy", "run"], nameSuffix: "abc123")
        #expect(merged.version == "2")
        #expect(merged.datapath == .veth)
        #expect(merged.command == ["caddy", "run"])
        #expect(merged.serves == [ServicePort(80, .tcp), ServicePort(81, .tcp)])
        #expect(merged.sockets == ["/run/a", "/run/b"])
        #expect(merged.calls.map(\.target.description) == ["shop/db", "other/db"])
        #expect(merged.calls.map(\.port) == [nil, 5432])
    }

    @Test("--accept replaces the file's entry for the same caller")
    func acceptReplaces() throws {
        let from = IdentityPattern(namespace: .exactly("shop"), name: .exactly("client"))
        let file = try file {
            $0.serves = [ServicePort(80, .tcp), ServicePort(81, .tcp)]
            $0.accepts = [WorkloadConfiguration.InboundAccessRule(from: from, ports: [80])]
        }
        let merged = try overrides("--accept=client:81")
            .effectiveConfiguration(overriding: file, command: [], nameSuffix: "abc123")
        #expect(merged.accepts == [WorkloadConfiguration.InboundAccessRule(from: from, ports: [81])])
    }

    @Test(
        "a name is found in flags, then in the file, and else made up",
        arguments: [
            (nil, nil, true, "shop/web", true), ("api", nil, true, "shop/api", true),
            ("other/api", nil, true, "other/api", true), ("api", "other", true, "other/api", true),
            (nil, "other", true, "other/web", true), (nil, nil, false, "default/nginx-abc123", false),
            ("api", nil, false, "default/api", true), (nil, "other", false, "other/nginx-abc123", false),
        ] as [(String?, String?, Bool, String, Bool)])
    func names(name: String?, namespace: String?, hasFile: Bool, expected: String, isNamed: Bool) throws {
        let merged = try named(name, namespace).effectiveConfiguration(
            overriding: hasFile ? file() : nil, command: ["/usr/sbin/nginx"], nameSuffix: "abc123")
        #expect(merged.workload.description == expected)
        #expect(merged.isNamed == isNamed)
    }

    @Test(
        "a made-up name is a DNS label, whatever the program is called",
        arguments: [
            ("nginx", "nginx-abc123"), ("/opt/My_App.sh", "my-app-sh-abc123"), ("--", "workload-abc123"),
            ("ünïcode", "n--code-abc123"),
            (String(repeating: "a", count: 80), String(repeating: "a", count: 56) + "-abc123"),
            ("a" + String(repeating: "-", count: 80), "a-abc123"),
        ])
    func madeUp(program: String, expected: String) {
        let name = ConfigurationOverrides.generateWorkloadName(program: program, suffix: "abc123")
        #expect(name == expected)
        #expect(WorkloadName.isDNSLabel(name))
    }

    @Test(
        "contradictions are refused",
        arguments: [
            ("a/b/c", nil, ["x"], "has 3 parts"), ("a/b", "c", ["x"], "conflicts with --namespace"),
            ("state", nil, ["x"], "is reserved"), ("UPPER", nil, ["x"], "is not a DNS label"),
            ("web", nil, [], "no command specified"), ("web", nil, [""], "no command specified"),
        ] as [(String, String?, [String], String)])
    func refused(name: String, namespace: String?, command: [String], message: String) {
        let failure = #expect(throws: LaunchFailure.self) {
            try named(name, namespace).effectiveConfiguration(
                overriding: nil, command: command, nameSuffix: "abc123")
        }
        #expect(failure?.description.contains(message) == true, "\(failure?.description ?? "")")
    }

    @Test("a made-up name may not serve")
    func unnamedServer() {
        let failure = #expect(throws: LaunchFailure.self) {
            try overrides("--serve=80")
                .effectiveConfiguration(overriding: nil, command: ["x"], nameSuffix: "abc123")
        }
        #expect(failure?.description == "serving 80/tcp requires a workload name; add --name NAME")
    }

    @Test("an accept needs a port that is served")
    func acceptWithoutServe() {
        let failure = #expect(throws: LaunchFailure.self) {
            try overrides("--name=web", "--serve=80", "--accept=client:81").effectiveConfiguration(
                overriding: nil, command: ["x"], nameSuffix: "abc123")
        }
        #expect(failure?.description.contains("81") == true)
    }

    @Test("a configuration that is only printed needs no command")
    func printed() throws {
        let flags = try overrides("--name=web", "--serve=80")
        let printed = try flags.effectiveConfiguration(
            overriding: nil, command: [], nameSuffix: "abc123", requiresCommand: false)
        #expect(printed.workload.description == "default/web")
        #expect(printed.command.isEmpty && printed.serves == [ServicePort(80, .tcp)])
        #expect(throws: LaunchFailure.self) {
            try flags.effectiveConfiguration(overriding: nil, command: [], nameSuffix: "abc123")
        }
        let unnamed = try overrides().effectiveConfiguration(
            overriding: nil, command: [], nameSuffix: "abc123", requiresCommand: false)
        #expect(unnamed.workload.description == "default/workload-abc123" && !unnamed.isNamed)
    }

    @Test("a flag may spell out one's own trust domain, as mesh status does")
    func identities() throws {
        let flags = try overrides(
            "--name=web", "--serve=80", "--accept=spiffe://example.org/ns/shop/w/client:80",
            "--call=spiffe://example.org/ns/shop/w/db:5432")
        #expect(flags.includesTrustDomain)
        let merged = try flags.effectiveConfiguration(
            overriding: nil, command: ["x"], nameSuffix: "abc123", trustDomain: "example.org")
        #expect(merged.accepts.map(\.from.description) == ["shop/client"])
        #expect(merged.accepts.map(\.ports) == [[80]])
        #expect(merged.calls.map(\.target.description) == ["shop/db"])
        let failure = #expect(throws: LaunchFailure.self) {
            try flags.effectiveConfiguration(
                overriding: nil, command: ["x"], nameSuffix: "abc123", trustDomain: "else")
        }
        #expect(failure?.description.contains("is in the trust domain \"example.org\"") == true)
        #expect(try !overrides("--call=shop/db").includesTrustDomain)
    }

    @Test("a canonical form at the limit is accepted, one byte more refused")
    func sizeLimit() throws {
        func size(_ argument: String) throws -> Int {
            var made = WorkloadConfiguration(workload: try WorkloadName(namespace: "default", name: "web"))
            made.command = ["x", argument]
            return made.encoded().count
        }
        let probe = String(repeating: "a", count: 60_000)
        let room = Limits.configurationBytesMaximum - (try size(probe))
        let fitting = probe + String(repeating: "a", count: room)
        #expect(try size(fitting) == Limits.configurationBytesMaximum)
        let overrides = try overrides("--name=web")
        _ = try overrides.effectiveConfiguration(
            overriding: nil, command: ["x", fitting], nameSuffix: "abc123")
        #expect(throws: LaunchFailure.self) {
            try overrides.effectiveConfiguration(
                overriding: nil, command: ["x", fitting + "a"], nameSuffix: "abc123")
        }
    }
}
