// Parses a unit's `EnvironmentFile=` as systemd does (systemd.exec(5)).
//
// A trailing backslash continues a line, and quotes may span lines. Unlike in a shell, `$` is an ordinary character, and so are
// quotes and `#` within a value that begins unquoted.

import Primitives

package struct SystemdEnvironmentFile {
    private var rest: Substring.UnicodeScalarView

    /// Returns the variables as `NAME=value`, in file order.
    package static func parseVariables(_ text: String) -> [String] {
        var file = SystemdEnvironmentFile(rest: text.lines.joined(separator: "\n")[...].unicodeScalars)
        var variables: [String] = []
        while !file.rest.isEmpty {
            guard let name = file.readName() else { continue }
            let value = file.readValue()
            if !name.isEmpty { variables.append("\(name)=\(value)") }
        }
        return variables
    }

    /// Reads the name before the line's `=`. Returns nil, and skips the line, if it is a comment or has no `=`.
    private mutating func readName() -> String? {
        let start = rest.prefix { $0 != "=" && $0 != "\n" }
        let words = Substring(start).split { $0 == " " || $0 == "\t" }
        rest = rest[start.endIndex...]
        guard rest.first == "=", words.first?.hasPrefix("#") != true, words.first?.hasPrefix(";") != true
        else {
            rest = rest.drop { $0 != "\n" }.dropFirst()
            return nil
        }
        rest = rest.dropFirst()
        // Drop a leading `export`, which appears in files that a shell also reads.
        return (words.count > 1 && words[0] == "export" ? Array(words.dropFirst()) : words).joined()
    }

    private mutating func readValue() -> String {
        var value = ""
        while let letter = rest.first, letter != "\n" {
            if letter == " " || letter == "\t" {
                rest = rest.dropFirst()
            } else if letter == "\"" || letter == "'" {
                rest = rest.dropFirst()
                value += readQuoted(by: letter)
            } else {
                value += readUnquoted()
            }
        }
        return value
    }

    private mutating func readQuoted(by quote: Unicode.Scalar) -> String {
        var text = String.UnicodeScalarView()
        while let letter = rest.popFirst(), letter != quote {
            guard quote == "\"", letter == "\\", let escaped = rest.popFirst() else {
                text.append(letter)
                continue
            }
            if escaped == "\n" { continue }
            if !"\"\\`$".unicodeScalars.contains(escaped) { text.append(letter) }
            text.append(escaped)
        }
        return String(text)
    }

    /// Reads an unquoted value up to the end of the line, without trailing whitespace.
    private mutating func readUnquoted() -> String {
        var text = String.UnicodeScalarView()
        var blanks = String.UnicodeScalarView()
        while let letter = rest.first, letter != "\n" {
            rest = rest.dropFirst()
            if letter == " " || letter == "\t" {
                blanks.append(letter)
                continue
            }
            text += blanks
            blanks.removeAll()
            if letter != "\\" {
                text.append(letter)
            } else if let escaped = rest.popFirst(), escaped != "\n" {
                text.append(escaped)
            }
        }
        return String(text)
    }
}
