/// The words of a command that a file has as one text, as docker compose splits it. Unlike a shell it takes a backslash
/// away in double quotes too, and reads `\n` and `\t` as a line end and a tab.
package struct CommandWords {
    package private(set) var words: [String] = []
    /// The first of a shell's operators that stands outside of quotes, such as `;`. It is kept as plain text.
    package private(set) var firstOperator: Unicode.Scalar?

    /// Nil where a quote is never closed.
    package static func split(_ text: String) -> [String]? { CommandWords(text)?.words }

    /// Nil where a quote is never closed.
    package init?(_ text: String) {
        var word: String?
        var quote: Unicode.Scalar?
        // The closing letter of `$(…)` or of backticks, which stay one word with all their letters.
        var closing: Unicode.Scalar?
        var isEscaped = false
        func add(_ letter: Unicode.Scalar) {
            if word == nil { word = "" }
            word?.unicodeScalars.append(letter)
        }
        for letter in text.unicodeScalars {
            if isEscaped {
                add(letter == "n" ? "\n" : letter == "t" ? "\t" : letter)
                isEscaped = false
            } else if letter == "\\", quote != "'" {
                isEscaped = true
            } else if let open = quote {
                if letter == open { quote = nil } else { add(letter) }
            } else if letter == "\"" || letter == "'", closing != ")" {
                quote = letter
                word = word ?? ""
            } else if closing != nil {
                if letter == closing { closing = nil }
                add(letter)
            } else if " \t\r\n".unicodeScalars.contains(letter) {
                if let done = word { words.append(done) }
                word = nil
            } else {
                if letter == "`" { closing = letter }
                if letter == "(", word?.utf8.last == UInt8(ascii: "$") { closing = ")" }
                if firstOperator == nil, ";&|<>".unicodeScalars.contains(letter) { firstOperator = letter }
                add(letter)
            }
        }
        guard quote == nil, !isEscaped else { return nil }
        if let word { words.append(word) }
    }
}
