// Suggests mesh's command for a typo, or for a command of another tool.

import ArgumentParser
import HostSupport

enum UnknownCommandSuggester {
    /// Returns an error with a suggestion for an unknown command. Returns nil if `words` names a command, or if an option precedes it.
    static func errorWithSuggestion(for words: some Sequence<String>) -> CommandError? {
        var command: any ParsableCommand.Type = Mesh.self
        var path: [String] = []
        for word in words {
            let known = command.configuration.subcommands
            guard !known.isEmpty, !word.hasPrefix("-"), word != "help" else { return nil }
            guard
                let next = known.first(where: {
                    $0._commandName == word || $0.configuration.aliases.contains(word)
                })
            else {
                let fix = (path.isEmpty ? elsewhere[word] : nil) ?? suggestion(for: word, inGroup: path)
                return CommandError(
                    "\"\(word)\" is not a \(commandName(path)) command", fix: fix, exitCode: 64)
            }
            command = next
            path.append(word)
        }
        return nil
    }

    private static func commandName(_ words: [String]) -> String { (["mesh"] + words).joined(separator: " ") }

    /// Suggests the intended command: a synonym in this group, the same command in another group, or a correction of a typo.
    private static func suggestion(for word: String, inGroup path: [String]) -> String {
        let commands: [[String]] = CommandHelpListings.allCommands().map(\.words)
        let siblings = commands.filter { $0.dropLast() == path[...] }.compactMap(\.last)
        let others = commands.filter { $0.last == word }
        if let synonym = synonyms[word]?.first(where: siblings.contains) {
            return "did you mean \(commandName(path + [synonym]))?"
        }
        if !others.isEmpty, path.isEmpty || others.contains([word]) {
            return "did you mean \(others.map(commandName).joined(separator: ", or "))?"
        }
        let moved = path.isEmpty ? CommandHelpListings.olderSpellings.map { $0._commandName } : []
        if let near = SpellingSuggestions.closestMatch(to: word, in: siblings + moved) {
            let words = moved.contains(near) ? commands.first { $0.last == near } : nil
            return "did you mean \(commandName(words ?? path + [near]))?"
        }
        return path.isEmpty ? "see mesh --help" : "use one of: \(siblings.joined(separator: ", "))"
    }

    /// Maps a word to the subcommands that it may mean, most likely first.
    private static let synonyms: [String: [String]] = [
        "ls": ["list", "show", "status"], "get": ["list", "show", "status"], "list": ["show", "status"],
        "show": ["list", "status"], "status": ["list", "show", "verify"], "inspect": ["list", "show"],
        "rm": ["remove"], "rmi": ["remove"], "delete": ["remove"], "load": ["import"], "mv": ["move"],
        "cp": ["copy"], "backup": ["export"], "restore": ["import"], "export": ["backup"],
        "import": ["restore"], "check": ["test", "verify"], "validate": ["test", "check", "verify"],
    ]

    /// Advice for the command names of docker, kubectl and systemctl.
    private static let elsewhere: [String: String] = {
        let answers: [([String], String)] = [
            (
                ["ls", "list", "get", "info", "show"],
                "mesh status shows running workloads, mesh ps the managed ones"
            ),
            (["inspect", "describe"], "use mesh status NAME"),
            (
                ["kill", "delete", "terminate"],
                "use mesh stop NAME for managed workloads, mesh shutdown NAME for all others"
            ),
            (
                ["remove"],
                "use mesh rm NAME for a workload, or mesh hosts remove, mesh image remove or mesh volume "
                    + "remove"
            ),
            (["migrate", "uninstall"], "use mesh eject to move a compose project and its volumes to docker"),
            (["images"], "use mesh image list"),
            (["rmi"], "use mesh image remove NAME"),
            (["load"], "use mesh image import FILE"),
            (["login"], "use mesh image pull --login USER NAME; docker and podman logins also work"),
            (["volumes"], "use mesh volume list"),
            (["nodes", "machines"], "use mesh hosts"),
            (["policies"], "use mesh policy show"),
            (["services", "pods", "containers"], "use mesh ps"),
            (["scale"], "use mesh compose scale, or change replicas in the file and apply it"),
            (["undo", "rollout"], "use mesh apply to deploy a version, and mesh rollback NAME to undo it"),
            (
                ["validate", "diff"],
                "use mesh plan to check a file, or mesh apply --diff to preview changes"
            ),
            (["stack"], "use mesh compose, or mesh apply FILE"),
            (["create", "deploy"], "use mesh apply FILE, or mesh-launch --name NAME -- COMMAND"),
            (
                ["launch"],
                "use mesh-launch --name NAME -- COMMAND"
            ),
            (
                ["enter", "attach", "shell", "ssh"],
                "use mesh exec -it NAME bash to open a shell in a workload"
            ),
            (["log", "output"], "use mesh logs NAME"),
            (
                ["events", "watch", "follow"],
                "use mesh tap NAME, or mesh flows --watch; mesh history shows starts and exits"
            ),
            (["wait"], "use mesh compose wait"),
            (["stats"], "use mesh top"),
            (["port-forward", "portforward", "tunnel", "proxy", "port"], "use mesh forward NAME:PORT"),
            (["revoke", "renew"], "use mesh identity revoke, or mesh identity renew"),
            (["connections", "conns", "netstat", "ss"], "use mesh flows"),
            (["doctor", "diagnose"], "use mesh check"),
        ]
        return Dictionary(
            uniqueKeysWithValues: answers.flatMap { words, answer in words.map { ($0, answer) } })
    }()
}
