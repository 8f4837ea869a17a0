/// Words of a command that is printed for people to type.
package enum ShellWord {
    package static func quoted(_ word: String) -> String {
        !word.isEmpty && word.allSatisfy { $0.isLetter || $0.isNumber || "/._-".contains($0) }
            ? word : "'\(word.replacing("'", with: "'\\''"))'"
    }
}
