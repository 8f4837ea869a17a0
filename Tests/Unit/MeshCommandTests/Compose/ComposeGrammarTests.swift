import Applications
import ArgumentParser
import Deployments
import HostSupport
import SeededInput
import Testing

@testable import MeshCommand

@Suite struct ComposeGrammarTests {
    private func parse(_ line: String) throws -> ComposeArguments {
        try ComposeArguments(line.split(separator: " ").map(String.init))
    }

    private func request(_ line: String) throws -> ParsedProjectCommand {
        let arguments = try parse(line)
        return try ComposeCommandTranslator(try #require(arguments.verb), arguments).request
    }

    @Test("letters combine, values attach, flags take =false, and options may follow a service")
    func forms() throws {
        let up = try parse("-fa.yaml -f=b.yaml --profile x up web -dVt5 --build=false --scale web=2 -- -db")
        #expect(
            up.options == [
                .file: ["a.yaml", "b.yaml"], .profile: ["x"], .detach: [], .renewAnonVolumes: [],
                .timeout: ["5"],
                .scale: ["web=2"],
            ])
        #expect(up.verb == .up && up.operands == ["web", "-db"])
        #expect(
            try parse("exec --interactive=false -t=false web ls").options == [.noInput: [], .noTerminal: []])
    }

    @Test("the words after the service of run and exec belong to the program")
    func programs() throws {
        let run = try request("run --rm -e A=1 web pytest -p no:cacheprovider --help")
        #expect(run.services == ["web"] && run.command == ["pytest", "-p", "no:cacheprovider", "--help"])
        #expect(run.has(.deps) && run.selectionWithOverrides.overrides.run?.environment == ["A=1"])
        #expect(try !request("run --no-deps web").has(.deps))
    }

    @Test("create and scale are forms of up")
    func formsOfUp() throws {
        let scale = try request("scale web=2 worker=0")
        #expect(scale.verb == .apply && !scale.followsOutput && scale.services == ["web", "worker"])
        #expect(scale.selectionWithOverrides.overrides.counts == ["web": 2, "worker": 0])
        #expect(try request("create").has(.noStart) && request("up").followsOutput)
    }

    @Test(
        "a wrong line names its cause",
        arguments: [
            ("up -f a.yaml", "before the subcommand"), ("up --watch", "--watch isn't supported"),
            ("run -P web", "-P isn't supported"),
            ("pause", "use mesh compose stop"), ("stop -t", "-t needs a value"), ("stop -t soon", "soon"),
            ("scale web", "SERVICE=COUNT"),
            ("up -d --exit-code-from web", "can't be combined"), ("exec web", "SERVICE COMMAND"),
            ("-f - up", "-f -"),
            ("down --rmi some", "local, all"), ("up --detach=maybe", "neither true nor false"),
        ])
    func refusals(_ line: String, _ cause: String) {
        let failure = #expect(throws: (any Error).self) { try request(line) }
        #expect(failure.map { "\($0)".contains(cause) } == true, "\(String(describing: failure))")
    }

    @Test("a plain verb takes each option that mesh compose takes")
    func plainVerbs() throws {
        let values: [ProjectRequestOption: String] = [
            .policy: "always", .rmi: "all", .scale: "a=1", .status: "running", .since: "1m", .until: "1m",
        ]
        let operands: [ComposeSubcommand: [String]] = [
            .up: [], .down: [], .start: [], .stop: [], .restart: [], .ps: [], .logs: [], .pull: [],
            .build: [], .rm: ["a"],
            .run: ["a"], .exec: ["a", "ls"], .cp: ["a:/b", "c"],
        ]
        for (verb, operands) in operands {
            for option in verb.options
            where option.unsupportedOptionError(as: "") == nil && option.names != ["dry-run"] {
                let value = if case .value(let meant) = option.effect { values[meant] ?? "1" } else { "1" }
                for name in option.names where (verb, name) != (.down, "volume") {
                    let words =
                        [verb.rawValue, (name.count == 1 ? "-" : "--") + name]
                        + (option.takesValue ? [value] : []) + operands
                    let parsed = try? Mesh.parseAsRoot(words)
                    #expect(parsed != nil && (parsed as? Run)?.command.isEmpty != false, "\(words)")
                    #expect((parsed as? Exec)?.command ?? ["ls"] == ["ls"], "\(words)")
                }
            }
        }
    }

    @Test("a request arrives by ssh with its options")
    func travels() throws {
        let sent = try request("--project-directory x run -e A=1 -e B= -T web ls")
        let received = try ParsedProjectCommand(canonical: sent.encoded())
        #expect(received.options == sent.options && received.command == ["ls"])
        #expect(received.selection.projectDirectory == ".")
    }

    @Test("a template has plain fields, and anything else is refused")
    func templates() throws {
        let records: [JSON] = [.object(["Name": .text("a {{.Name}}"), "Code": .number(3)])]
        let format = try ListOutputFormat("{{ .Name }}\\t{{.Code}}!", fields: ["Name", "Code"])
        #expect(format.formatRecords(records, defaultColumns: [:]) == "a {{.Name}}\t3!\n")
        let table = try ListOutputFormat("table {{.Code}}\t{{json .Name}}", fields: ["Name", "Code"])
        #expect(table.formatRecords(records, defaultColumns: [:]) == "CODE  NAME\n3     \"a {{.Name}}\"\n")
        for text in ["{{.Other}}", "{{upper .Name}}", "{{json}}", "{{.Name", "yaml"] {
            #expect(throws: CommandError.self) { try ListOutputFormat(text, fields: ["Name"]) }
        }
    }

    @Test("no command line crashes the parser")
    func mutations() throws {
        let check: @Sendable ([UInt8]) -> Void = { bytes in
            let text = String(decoding: bytes, as: UTF8.self)
            _ = try? ListOutputFormat(text, fields: ["Name"])
            guard let arguments = try? ComposeArguments(text.split(separator: " ").map(String.init)),
                let verb = arguments.verb
            else { return }
            _ = (try? ComposeCommandTranslator(verb, arguments))?.request.selectionWithOverrides
        }
        let lines = [
            "-fa -p=b up -dVt5 --scale a=2 -- b", "run --rm -eA=1 -T=false a -- b", "scale a=1", "cp a:/b -",
            "{{.Name}} x",
        ]
        try Mutations.check(
            "compose-words", of: [("compose-words", check)], from: lines.map { Array($0.utf8) }, rounds: 500)
    }
}
