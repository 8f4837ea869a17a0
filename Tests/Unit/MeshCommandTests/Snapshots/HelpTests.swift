import ArgumentParser
import Foundation
import Testing

@testable import MeshCommand

@Suite struct HelpTests {
    private static var commands: [any ParsableCommand.Type] {
        CommandHelpListings.allCommands().map(\.command)
    }

    @Test("help is what its snapshot says; MESH_UPDATE_SNAPSHOTS=1 writes it again")
    func snapshot() throws {
        let lists = [["--help"], ["help", "all"]].map {
            "=== mesh \($0.joined(separator: " "))\n" + (CommandHelpListings.helpText(for: $0) ?? "")
        }
        let helps = HelpTests.commands.map { "=== \($0)\n" + Mesh.helpMessage(for: $0, columns: 100) + "\n" }
        let text = (lists + helps).joined(separator: "\n")
        let file = URL(fileURLWithPath: #filePath).deletingLastPathComponent().appending(path: "help.txt")
        if ProcessInfo.processInfo.environment["MESH_UPDATE_SNAPSHOTS"] != nil {
            try Data(text.utf8).write(to: file)
        }
        let expected = String(decoding: try Data(contentsOf: file), as: UTF8.self)
        #expect(
            text == expected, "the help has changed; look at it, and run this with MESH_UPDATE_SNAPSHOTS=1")
    }

    @Test("the first help fits a screen, and names at most 13 commands, all of which exist")
    func overview() {
        let lines = CommandHelpListings.overview.split(separator: "\n", omittingEmptySubsequences: false)
            .dropLast()
        #expect(lines.count <= 24 && lines.allSatisfy { $0.count < 80 })
        let named = lines.filter { $0.hasPrefix("  ") }.map { [String($0.split(separator: " ")[0])] }
        #expect((10...13).contains(named.count))
        #expect(Set(named).isSubset(of: CommandHelpListings.allCommands().map(\.words)))
    }

    @Test(
        "a command that has moved into a group is the same under its older spelling",
        arguments: [
            ("hosts", "cordon b"), ("hosts", "uncordon b"), ("hosts", "drain b --off --json"),
            ("hosts", "label b disk=ssd"), ("policy", "lock web --ttl 1h"), ("policy", "unlock web"),
            ("policy", "split web 1=95 2=5"),
        ])
    func olderSpelling(_ group: String, _ line: String) throws {
        let words = line.split(separator: " ").map(String.init)
        #expect("\(try Mesh.parseAsRoot(words))" == "\(try Mesh.parseAsRoot([group] + words))")
        #expect(UnknownCommandSuggester.errorWithSuggestion(for: words) == nil)
    }

    @Test("every command states its name, since deriving the names would double the time of a start")
    func statedNames() {
        for command in HelpTests.commands { #expect(command.configuration.commandName != nil, "\(command)") }
    }

    @Test("every command says its exit codes and offers JSON")
    func conventions() {
        for command in HelpTests.commands where command.configuration.subcommands.isEmpty {
            let help = Mesh.helpMessage(for: command, columns: 100)
            // The output of compile and print has a format already, and that of exec and run is their program's.
            if ["ConfigCompile", "ConfigCompileNode", "ConfigPrint", "Exec", "Run"].contains("\(command)") {
                continue
            }
            // cp writes nothing but a tar stream, and compose has docker's --format.
            #expect(help.contains("--json") || ["Cp", "ComposeCommand"].contains("\(command)"), "\(command)")
            if "\(command)" != "Version" { #expect(help.contains("Exit codes: "), "\(command)") }
        }
    }

    @Test("each shell's completion knows every command", arguments: [CompletionShell.bash, .zsh, .fish])
    func completion(_ shell: CompletionShell) {
        let script = Mesh.completionScript(for: shell)
        for command in HelpTests.commands {
            #expect(script.contains(command._commandName), "\(command._commandName)")
        }
    }
}
