// A unit's `EnvironmentFile=`, as systemd reads it (systemd.exec(5)).
//
// A backslash at a line's end joins it to the next one, and quotes may span lines. Unlike in a shell, `$` is a plain letter,
// and so are quotes and `#` once a value has begun without quotes.

import Primitives

package struct EnvironmentFile {
    private var rest: Substring.UnicodeScalarView

    /// - Returns: `NAME=value`, in the order of the file.
    package static func read(_ text: String) -> [String] {
        var file = EnvironmentFile(rest: text.lines.joined(separator: "\n")[...].unicodeScalars)
        var variables: [String] = []
        while !file.rest.isEmpty {
            guard let name = file.name() else { continue }
            let value = file.value()
            if !name.isEmpty { variables.append("\(name)=\(value)") }
        }
        return variables
    }

    /// The name before the `=` of this line; nil where the line is a comment, or has none.
    private mutating func name() -> String? {
        let start = rest.prefix { $0 != "=" && $0 != "\n" }
        let words = Substring(start).split { $0 == " " || $0 == "\t" }
        rest = rest[start.endIndex...]
        guard rest.first == "=", words.first?.hasPrefix("#") != true, words.first?.hasPrefix(";") != true
        else {
            rest = rest.drop { $0 != "\n" }.dropFirst()
            return nil
        }
        rest = rest.dropFirst()
        // Files that a shell reads too have `export`.
        return (words.count > 1 && words[0] == "export" ? Array(words.dropFirst()) : words).joined()
    }

    private mutating func value() -> String {
        var value = ""
        while let letter = rest.first, letter != "\n" {
            if letter == " " || letter == "\t" {
                rest = rest.dropFirst()
            } else if letter == "\"" || letter == "'" {
                rest = rest.dropFirst()
                value += quoted(by: letter)
            } else {
                value += unquoted()
            }
        }
        return value
    }

    private mutating func quoted(by quote: Unicode.Scalar) -> String {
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

    /// Up to the line's end, without the blanks before that.
    private mutating func unquoted() -> String {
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
