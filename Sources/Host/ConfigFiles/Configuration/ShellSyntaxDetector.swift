import Applications
import HostSupport
import Orders

/// Detects syntax that a shell would expand, but that mesh passes on literally.
enum ShellSyntaxDetector {
    /// Programs that interpret `$` and `~` themselves.
    private static let interpreters: Set<String> = [
        "sh", "bash", "dash", "ash", "zsh", "ksh", "fish", "busybox", "awk", "gawk", "mawk", "perl", "php",
        "ruby", "envsubst", "make",
    ]

    /// Returns the first variable or home directory reference in `text`: `${HOME}`, `$HOME` or `~`.
    static func firstVariableReference(in text: String) -> String? {
        if text == "~" || text.hasPrefix("~/") { return "~" }
        let parts = text.split(separator: "$", omittingEmptySubsequences: false).dropFirst()
        for part in parts {
            let isBraced = part.hasPrefix("{")
            let name = part.dropFirst(isBraced ? 1 : 0).prefix {
                $0.isASCII && ($0.isLetter || $0.isNumber || $0 == "_")
            }
            guard let first = name.first, !first.isNumber else { continue }
            if isBraced, let end = part.firstIndex(of: "}") { return "$\(part[...end])" }
            // Ignore an unbraced name with lowercase letters, which is more likely a variable of the program's own language.
            if !isBraced, name.allSatisfy({ !$0.isLowercase }) { return "$\(name)" }
        }
        return nil
    }

    /// Returns warnings about shell syntax and unusual characters in a command's words.
    static func warnings(command: [(word: String, line: Int)]) -> [ConfigurationProblem] {
        guard let first = command.first else { return [] }
        let program = first.word.split(separator: "/").last.map(String.init) ?? ""
        var notes: [ConfigurationProblem] = []
        if first.word.contains(" "), command.count == 1 {
            let words = SpellingSuggestions.splitCommandLine(first.word).map(ConfigYAMLWriter.scalarText)
                .joined(
                    separator: ", ")
            notes.append(
                ConfigurationProblem(
                    line: first.line,
                    "command is a single argument that contains spaces: \"\(first.word.prefix(80))\"",
                    fix: "write [\(words)], unless that is the program's name"))
        }
        for (word, line) in command {
            if let what = unexpandedShellSyntax(in: word, program: program) {
                notes.append(
                    ConfigurationProblem(
                        line: line, "command contains \(what), which is passed to the program literally",
                        fix: "use a literal value, or run a shell: [sh, -c, \"exec …\"]"))
            } else if let what = TextFileNormalizer.unusualCharacterDescription(in: word) {
                notes.append(
                    ConfigurationProblem(
                        line: line, "command contains \(what) in \"\(word.prefix(80))\"",
                        fix: "use the ASCII character, unless this is intended"))
            }
        }
        return notes
    }

    /// Returns the part of a word that only a shell would interpret, if any.
    private static func unexpandedShellSyntax(in word: String, program: String) -> String? {
        if interpreters.contains(program) { return nil }
        if ["|", "||", "&&", ";", "&", ">", ">>", "<", "2>&1", "2>"].contains(word) { return word }
        if program.contains("="), word.hasSuffix(program) { return "the assignment \(word)" }
        return firstVariableReference(in: word) ?? (word.contains("$(") ? "$(…)" : nil)
    }
}
