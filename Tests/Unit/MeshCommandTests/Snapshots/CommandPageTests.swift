import ArgumentParser
import Foundation
import Launcher
import Testing

@testable import MeshCommand

/// docs/reference/cli.md is the commands' own help, as written by MESH_WRITE_TABLES=1.
@Suite("The page of the command line")
struct CommandPageTests {
    private struct Help {
        var paragraphs: [String] = []
        var usage = ""
        var options: [(term: String, meaning: String)] = []

        init(_ command: any ParsableCommand.Type) {
            let sections = Mesh.helpMessage(for: command, columns: 10_000).components(separatedBy: "\n\n")
            for section in sections.map({ $0.trimmingCharacters(in: .newlines) }) {
                if section.hasPrefix("USAGE: ") {
                    usage = section.dropFirst(7).split(separator: "\n").map { $0.drop { $0 == " " } }
                        .joined(separator: "\n    ")
                } else if usage.isEmpty {
                    paragraphs.append(section.replacing("OVERVIEW: ", with: ""))
                } else if !section.hasPrefix("SUBCOMMANDS:") {
                    // A term's meaning begins in column 27, on the next line if the term is too long.
                    for row in section.components(separatedBy: "\n").dropFirst() where row.hasPrefix("  ") {
                        read(row)
                    }
                }
            }
        }

        private mutating func read(_ row: String) {
            let (head, rest) = (row.prefix(26).trimmingCharacters(in: .whitespaces), row.dropFirst(26))
            if head.isEmpty {
                options[options.count - 1].meaning +=
                    (options.last?.meaning.isEmpty == true ? "" : " ") + rest
            } else if row.prefix(26).hasSuffix(" ") && !rest.hasPrefix("<") {
                options.append((head, String(rest)))
            } else {
                options.append((row.trimmingCharacters(in: .whitespaces), ""))
            }
        }
    }

    private static let shared = ["--runtime-dir <runtime-dir>", "--state-dir <state-dir>", "--json"]

    /// Markdown would take a placeholder for a tag, and a bar for the end of a cell.
    private func plain(_ text: String) -> String {
        text.replacing(/[<*|_\\]/) { "\\" + $0.output }
    }

    private func table(_ rows: [(term: String, meaning: String)]) -> String {
        guard !rows.isEmpty else { return "" }
        return "| | |\n| --- | --- |\n"
            + rows.map { "| `\($0.term.replacing("|", with: "\\|"))` | \(plain($0.meaning)) |\n" }.joined()
            + "\n"
    }

    private func section(_ words: [String], _ help: Help, common: [String]) -> String {
        let paragraphs = help.paragraphs.map { $0.contains("\n  ") ? "```\n\($0)\n```" : plain($0) }
        let own = help.options.filter {
            !["--version", "-h, --help"].contains($0.term) && !common.contains($0.term + $0.meaning)
        }
        let taken = help.options.filter { common.contains($0.term + $0.meaning) }
            .map { "`\($0.term.prefix { $0 != " " })`" }
        return
            "\(words.count == 1 ? "##" : "###") mesh \(words.joined(separator: " "))\n\n    \(help.usage)\n\n"
            + paragraphs.map { $0 + "\n\n" }.joined() + table(own)
            + (taken.isEmpty ? "" : "Common options: \(taken.joined(separator: ", ")).\n\n")
    }

    private var text: String {
        let common = Help(Ps.self).options.filter { Self.shared.contains($0.term) }
        let opening = """
            # The command line

            This page is generated from the commands' help, as are the manual pages. `mesh help COMMAND` prints the same.

            ```
            \(CommandHelpListings.overview.trimmingCharacters(in: .newlines))
            ```

            \(Help(Mesh.self).paragraphs.dropFirst().map(plain).joined(separator: "\n\n"))

            Each command takes `--help` and `--version`, and most take these common options:


            """
        let sections = CommandHelpListings.allCommands().map {
            section($0.words, Help($0.command), common: common.map { $0.term + $0.meaning })
        }
        return opening + table(common) + sections.joined()
            + "## mesh-launch\n\n```\n\(LauncherUsageText.text)```\n"
    }

    @Test("docs/reference/cli.md says what the help says")
    func document() throws {
        let page = URL(filePath: #filePath).appending(path: "../../../../../docs/reference/cli.md")
            .standardized
        let text = text
        if ProcessInfo.processInfo.environment["MESH_WRITE_TABLES"] != nil {
            try text.write(to: page, atomically: true, encoding: .utf8)
        }
        #expect(
            try String(contentsOf: page, encoding: .utf8) == text,
            "run the tests once with MESH_WRITE_TABLES=1, and read what changed")
    }
}
