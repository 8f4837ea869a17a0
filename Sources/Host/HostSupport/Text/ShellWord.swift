/// Quotes the words of a shell command that is printed for users to type.
package enum ShellWord {
    package static func quoted(_ word: String) -> String {
        !word.isEmpty && word.allSatisfy { $0.isLetter || $0.isNumber || "/._-".contains($0) }
            ? word : "'\(word.replacing("'", with: "'\\''"))'"
    }
}
