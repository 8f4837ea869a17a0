import Workloads

/// Suggestions for mistyped input.
package enum Spelling {
    /// Keys that other tools' files have, and what a config file calls the same.
    package static let foreign = [
        "name": "workload", "ports": "serves", "expose": "serves", "depends_on": "needs",
        "healthcheck": "health", "links": "calls",
        "cmd": "command", "args": "command", "entrypoint": "command", "exec": "command", "allow": "accepts",
        "mem_limit": "memory", "maxmemory": "memory", "volumes": "sockets", "peers": "seeds",
        "logging": "log", "logs": "log",
    ]

    /// The known word nearest to `word`, or nil where none is near.
    package static func nearest(to word: String, among known: [String]) -> String? {
        SpellingSuggestion.nearest(to: word, among: known)
    }

    /// The words of a command line, as a shell would see plain and quoted ones; only a suggestion.
    package static func words(_ text: String) -> [String] {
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
