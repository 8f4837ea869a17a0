/// Splits a command string into words, as docker compose does. Unlike a shell, the splitter removes backslashes inside double
/// quotes too, and reads `\n` and `\t` as newline and tab.
package struct ComposeCommandSplitter {
    package private(set) var words: [String] = []
    /// The first unquoted shell operator, such as `;`. Operators are treated as ordinary text.
    package private(set) var firstOperator: Unicode.Scalar?

    /// Splits `text` into words. Returns nil if a quote isn't closed or the text ends with an escaping backslash.
    package static func split(_ text: String) -> [String]? { ComposeCommandSplitter(text)?.words }

    /// Returns nil if a quote isn't closed or the text ends with an escaping backslash.
    package init?(_ text: String) {
        var word: String?
        var quote: Unicode.Scalar?
        // The character that closes the current `$(…)` or backtick expression, which stays within one word.
        var closing: Unicode.Scalar?
        var isEscaped = false
        func appendToWord(_ letter: Unicode.Scalar) {
            if word == nil { word = "" }
            word?.unicodeScalars.append(letter)
        }
        for letter in text.unicodeScalars {
            if isEscaped {
                appendToWord(letter == "n" ? "\n" : letter == "t" ? "\t" : letter)
                isEscaped = false
            } else if letter == "\\", quote != "'" {
                isEscaped = true
            } else if let open = quote {
                if letter == open { quote = nil } else { appendToWord(letter) }
            } else if letter == "\"" || letter == "'", closing != ")" {
                quote = letter
                word = word ?? ""
            } else if closing != nil {
                if letter == closing { closing = nil }
                appendToWord(letter)
            } else if " \t\r\n".unicodeScalars.contains(letter) {
                if let done = word { words.append(done) }
                word = nil
            } else {
                if letter == "`" { closing = letter }
                if letter == "(", word?.utf8.last == UInt8(ascii: "$") { closing = ")" }
                if firstOperator == nil, ";&|<>".unicodeScalars.contains(letter) { firstOperator = letter }
                appendToWord(letter)
            }
        }
        guard quote == nil, !isEscaped else { return nil }
        if let word { words.append(word) }
    }
}
