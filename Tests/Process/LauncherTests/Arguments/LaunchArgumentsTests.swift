import Identity
import Testing
import Workloads

@testable import Launcher

@Suite("The command line")
struct LaunchArgumentsTests {
    private func parse(_ line: String) throws -> LaunchArguments {
        try LaunchArguments(parsing: line.split(separator: " ").map(String.init))
    }

    @Test("every option sets its key")
    func options() throws {
        let arguments = try parse(
            """
            --config web.yaml --name shop/web --namespace shop --workload-version 1.4.2 --user keep \
            --serve 8080 --serve 53/udp --accept client:8080 --accept */* --call db --call queue:5672 \
            --egress api.example.com:443 --datapath slirp --consistency eventual --socket /run/x.sock \
            --records required --otlp http://127.0.0.1:4318 \
            --listen 0.0.0.0:7400 --advertise [2001:db8::7]:7400 --join --keep-changes --log-stderr -- nginx -g --help
            """)
        #expect(arguments.action == .launch)
        #expect(arguments.configurationFile == "web.yaml")
        let configuration = try arguments.overrides.effectiveConfiguration(
            overriding: nil, command: arguments.command, nameSuffix: "abc123")
        #expect(configuration.workload.description == "shop/web")
        #expect(configuration.version == "1.4.2")
        #expect(configuration.user == .keep)
        #expect(configuration.serves == [ServicePort(8080, .tcp), ServicePort(53, .udp)])
        #expect(configuration.accepts.map(\.from.description) == ["shop/client", "*/*"])
        #expect(configuration.accepts.map(\.ports) == [[8080], []])
        #expect(configuration.calls.map(\.target.description) == ["shop/db", "shop/queue"])
        #expect(configuration.calls.map(\.port) == [nil, 5672])
        #expect(configuration.egress.map(\.spelling) == ["api.example.com:443"])
        #expect(configuration.datapath == .slirp)
        #expect(configuration.consistency == .eventual)
        #expect(configuration.records == .required)
        #expect(configuration.telemetry?.description == "http://127.0.0.1:4318")
        #expect(configuration.sockets == ["/run/x.sock"])
        #expect(configuration.listen == ["0.0.0.0:7400"])
        #expect(configuration.advertise == ["[2001:db8::7]:7400"])
        #expect(arguments.joins && arguments.keepsChanges && arguments.logsToStandardError)
        #expect(arguments.command == ["nginx", "-g", "--help"])
    }

    @Test("a value may follow after an equals sign, and hold one")
    func equalsSign() throws {
        #expect(try parse("--name=web --config=a=b -- x").overrides.name == "web")
        #expect(try parse("--config=a=b").configurationFile == "a=b")
    }

    @Test("what follows -- is the command, as it is")
    func command() throws {
        let words = ["--", "sh", "-c", "", "--", "--name"]
        #expect(try LaunchArguments(parsing: words).command == Array(words.dropFirst()))
        #expect(try LaunchArguments(parsing: []).command.isEmpty)
    }

    @Test(
        "--help, --version, --dry-run and --print-config select their actions",
        arguments: [
            ("--help", LaunchArguments.Action.help), ("-h", .help), ("--version", .version),
            ("--dry-run", .dryRun), ("--print-config", .printConfiguration),
        ])
    func actions(word: String, action: LaunchArguments.Action) throws {
        #expect(try parse(word).action == action)
    }

    @Test(
        "bad input is refused, with the value and the fix",
        arguments: [
            (
                "web.yaml",
                "unexpected argument \"web.yaml\"; pass a config file with --config, as in: mesh-launch --config web.yaml"
            ),
            ("nginx", "unexpected argument \"nginx\"; put the command after --, as in: mesh-launch -- nginx"),
            ("--calls web", "unknown option --calls; did you mean --call?"),
            ("--accepts=web", "unknown option --accepts; did you mean --accept?"),
            ("--serves 80", "unknown option --serves; did you mean --serve?"),
            ("-p 80:80", "unknown option -p; did you mean --publish?"),
            ("--health none", "unknown option --health; health can only be set in a config file"),
            ("—name web", "\"—name\" starts with a typographic dash; type two hyphens: --name"),
            ("--bogus 1", "unknown option --bogus"),
            ("--version 2 -- x", "--workload-version to set a workload's version"),
            ("--name", "--name requires a value"), ("--name -- x", "--name requires a value"),
            ("--join=yes", "--join takes no value"), ("--serve 0", "--serve: \"0\" is not a port"),
            ("--serve 65536", "\"65536\" is not a port"),
            ("--serve 80/sctp", "unknown protocol \"sctp\""),
            ("--serve 80/tcp/x", "is not a port"), ("--datapath tun", "use auto, veth or slirp"),
            ("--consistency raft", "use strong, eventual, witness or none"),
            ("--egress 443", "or public, lan"),
            ("--records must", "use optional or required"),
            ("--otlp localhost:4318", "write http://HOST:PORT"),
            ("--egress web.mesh:80", "is inside the mesh"), ("--namespace A", "is not a DNS label"),
            ("--namespace v--x", "starts with v--"), ("--user -x", "is not the name of a Unix user"),
            ("--socket run/x", "is not the path of a unix socket"),
            ("--listen localhost:1", "is not an address"),
            ("--advertise 0.0.0.0:1", "not a connectable address"),
        ])
    func refused(line: String, message: String) throws {
        let failure = #expect(throws: LaunchFailure.self) { try parse(line) }
        #expect(failure?.description.contains(message) == true, "\(failure?.description ?? "")")
        #expect(failure?.exitCode == 125)
    }

    @Test("a word of the command that holds a zero byte is refused")
    func zeroByte() {
        #expect(throws: LaunchFailure.self) { try LaunchArguments(parsing: ["--", "a", "b\0c"]) }
    }

    @Test("every option is in the help, and taken")
    func help() throws {
        let keys = ConfigurationKey.all.compactMap(\.flag?.name)
        #expect(keys.count == 29)
        for name in keys + LaunchOption.all.map(\.name) {
            #expect(
                LauncherUsageText.text.contains("\n  \(name) ")
                    || LauncherUsageText.text.contains("\n  \(name)\n"), "\(name)")
            // Without a value, an option that wants one says so; it is never unknown.
            do throws(LaunchFailure) {
                _ = try LaunchArguments(parsing: [name])
            } catch {
                #expect(error.description == "\(name) requires a value; see mesh-launch --help")
            }
        }
        #expect(LauncherUsageText.text.split(separator: "\n").allSatisfy { $0.count <= 110 })
    }
}
