// Verbs that other tools have, and slips of the pen: what they are called here.

import ArgumentParser

enum WrongVerb {
    /// Nil where the words name a verb, or an option stands before one.
    static func complaint(_ words: some Sequence<String>) -> Complaint? {
        var command: any ParsableCommand.Type = Mesh.self
        var path = "mesh"
        for word in words {
            let known = command.configuration.subcommands
            guard !known.isEmpty, !word.hasPrefix("-"), word != "help" else { return nil }
            guard
                let next = known.first(where: {
                    $0._commandName == word || $0.configuration.aliases.contains(word)
                })
            else {
                let fix = (path == "mesh" ? elsewhere[word] : nil) ?? nearest(word, among: known, after: path)
                return Complaint("\"\(word)\" is no verb of \(path)", fix: fix, exitCode: 64)
            }
            command = next
            path += " " + word
        }
        return nil
    }

    private static func nearest(
        _ word: String, among known: [any ParsableCommand.Type], after path: String
    ) -> String {
        let names = known.map { $0._commandName }
        return Spelling.nearest(to: word, among: names).map { "did you mean \(path) \($0)?" }
            ?? "use one of: \(names.joined(separator: ", "))"
    }

    /// What docker, kubectl and systemctl call it.
    private static let elsewhere: [String: String] = {
        let answers: [([String], String)] = [
            (["ls", "list", "get", "info", "show"], "mesh status shows what runs, mesh ps what is kept"),
            (["inspect", "describe"], "use mesh status NAME"),
            (
                ["kill", "delete", "terminate"],
                "use mesh stop NAME for what mesh apply keeps, mesh shutdown NAME for all else"
            ),
            (["down"], "use mesh rm FILE, with the file that was applied"),
            (["compose", "stack"], "use mesh apply, mesh plan and mesh rm with the compose file"),
            (["up", "start", "create"], "use mesh apply FILE, or mesh-launch --name NAME -- COMMAND"),
            (
                ["launch"],
                "mesh-launch starts programs: mesh-launch --name NAME -- COMMAND"
            ),
            (["enter", "attach", "shell", "ssh"], "mesh exec -it NAME bash is a shell in a workload"),
            (["log", "output"], "use mesh logs NAME"),
            (
                ["events", "watch", "follow"],
                "use mesh tap NAME, or mesh flows --watch; mesh history has starts and ends"
            ),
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
