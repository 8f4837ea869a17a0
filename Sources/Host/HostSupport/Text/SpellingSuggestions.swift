import Workloads

/// Suggestions for mistyped input.
package enum SpellingSuggestions {
    /// Maps keys from other tools' files to the equivalent keys of a mesh config file.
    package static let foreign = [
        "name": "workload", "ports": "serves", "expose": "serves", "depends_on": "needs",
        "healthcheck": "health", "links": "calls",
        "cmd": "command", "args": "command", "entrypoint": "command", "exec": "command", "allow": "accepts",
        "mem_limit": "memory", "maxmemory": "memory", "volumes": "sockets", "peers": "seeds",
        "logging": "log", "logs": "log",
    ]

    /// Returns the known word that is most similar to `word`, or nil if none is close.
    package static func closestMatch(to word: String, in known: [String]) -> String? {
        SpellingSuggestion.closestMatch(to: word, in: known)
    }

    /// Splits a command line into words, honouring simple quotes as a shell would. Backslashes and variables aren't interpreted.
    package static func splitCommandLine(_ text: String) -> [String] {
        var words: [String] = []
        var word: String?
        var quote: Character?
        for character in text {
            if let open = quote {
                if character == open { quote = nil } else { word = (word ?? "") + String(character) }
            } else if character == "\"" || character == "'" {
                quote = character
                word = word ?? ""
            } else if character.isWhitespace {
                if let word { words.append(word) }
                word = nil
            } else {
                word = (word ?? "") + String(character)
            }
        }
        return words + (word.map { [$0] } ?? [])
    }
}
