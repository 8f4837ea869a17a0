// The two lists of commands: the one screen of `mesh --help`, and the whole list of `mesh help all`.

import ArgumentParser

enum CommandHelpListings {
    /// The commands that belong to a group, but can also be run without the group's name, as in release 0.1.0.
    static let olderSpellings: [any ParsableCommand.Type] = [
        Cordon.self, Uncordon.self, Drain.self, Label.self, Lock.self, Unlock.self, Split.self,
    ]

    /// The text of `mesh --help`, which must fit in 24 lines of 80 columns.
    static let overview = """
        mesh runs compose files and other programs on one or more machines.

        COMMON COMMANDS:
          plan       Check how a compose file would run.
          apply      Run a compose file, and keep it running.
          compose    Run docker compose's commands, such as up -d and down.
          ps         List services and their health.
          logs       Show the output of services.
          exec       Run a command in a service.
          rollback   Undo the last apply.
          why        Explain why a connection was refused or a service is waiting.
          check      Check this machine and your data's protection.
          invite     Create a token with which another machine can join.
          join       Add this machine, using that token.
          hosts      List, drain and remove machines.
          volume     List, move, back up and restore volumes.

        Run mesh help COMMAND for details, or mesh help all to list all commands.

        """

    /// Returns every command under its current name, with each group before its members.
    static func allCommands(below group: any ParsableCommand.Type = Mesh.self, named path: [String] = [])
        -> [(words: [String], command: any ParsableCommand.Type)]
    {
        var found: [(words: [String], command: any ParsableCommand.Type)] = []
        for command in group.configuration.subcommands {
            if path.isEmpty, olderSpellings.contains(where: { $0 == command }) { continue }
            let words = path + [command._commandName]
            found += [(words, command)] + allCommands(below: command, named: words)
        }
        return found
    }

    /// Returns the overview or the full command list if `words` requests one, and otherwise nil.
    static func helpText(for words: [String]) -> String? {
        switch words {
        case [], ["help"], ["--help"], ["-h"]: overview
        case ["help", "all"], ["help", "--all"], ["help", "-a"]: wholeList
        default: nil
        }
    }

    /// The text of `mesh help all`. It uses the same headings and columns as all other help texts, because `Deploy/manual` parses it.
    private static var wholeList: String {
        let commands = allCommands()
        var text = """
            OVERVIEW: \(Mesh.configuration.abstract)

            \(Mesh.configuration.discussion)

            USAGE: mesh <subcommand>

            OPTIONS:
            \(helpRow("--version", "Show the version."))\(helpRow("-h, --help", "Show the most common commands."))
            SUBCOMMANDS:

            """
        for (words, command) in commands {
            text += helpRow(words.joined(separator: " "), command.configuration.abstract)
        }
        text += "\nOLDER SPELLINGS:\n"
        for (words, command) in commands where olderSpellings.contains(where: { $0 == command }) {
            text += helpRow(command._commandName, "The same as mesh \(words.joined(separator: " ")).")
        }
        return text
    }

    static func helpRow(_ term: String, _ meaning: String) -> String {
        var (text, line) = ("", "  " + term + String(repeating: " ", count: max(1, 23 - term.count)))
        for word in meaning.split(separator: " ") {
            if line.count + word.count >= 80 {
                text = text + line + "\n"
                line = String(repeating: " ", count: 25)
            }
            line += " " + word
        }
        return text + line + "\n"
    }
}
