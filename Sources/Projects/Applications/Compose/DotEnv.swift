// Parses `.env` and `env_file` files as docker compose does.

import Primitives
import Workloads

package enum DotEnv {
    package struct Variable: Hashable, Sendable {
        package let name: String
        /// The value, or nil if the line has only a name, in which case the value comes from the environment.
        package let value: String?
    }

    /// Parses the variables in `text`.
    ///
    /// - Parameters:
    ///   - isRaw: whether quotes and `$` are ordinary characters.
    ///   - outer: looks up the variables that values may refer to. These take precedence over the file's own.
    ///   - earlier: the variables of previous files, which this file's variables override.
    ///   - missed: called for each referenced variable that isn't set and has no default.
    package static func parse(
        _ text: String, isRaw: Bool = false, outer: @escaping (String) -> String?,
        earlier: [String: String] = [:],
        missed: (FileLineDiagnostic) -> Void = { _ in }
    ) throws(FileLineDiagnostic) -> [Variable] {
        var scanner = Scanner(text)
        var found: [Variable] = []
        var own = earlier
        while let (name, hasValue) = try scanner.readName(isRaw: isRaw) {
            guard hasValue else {
                found.append(Variable(name: name, value: nil))
                continue
            }
            let line = scanner.line
            var value =
                isRaw
                ? (text: String(decoding: scanner.readRestOfLine(), as: UTF8.self), isLiteral: true)
                : try scanner.readValue()
            if !value.isLiteral {
                var unset: [String] = []
                let interpolation = VariableInterpolator(
                    value: { outer($0) ?? own[$0] }, missed: { unset.append($0) }, isLenient: true)
                do throws(ConfigurationError) {
                    value.text = try interpolation.expand(value.text)
                } catch {
                    throw FileLineDiagnostic(line, error)
                }
                for word in unset {
                    missed(
                        FileLineDiagnostic(
                            line,
                            "\(name) uses the variable \(word), which isn't set and has no default",
                            fix: "write $$ for a literal $"))
                }
            }
            own[name] = value.text
            found.append(Variable(name: name, value: value.text))
        }
        return found
    }

    /// Returns a `NAME="value"` line, escaped so that it parses to exactly `value`.
    package static func assignmentLine(_ name: String, _ value: String) -> String {
        let escaped: [UInt8] = value.utf8.flatMap {
            "\\\"$".utf8.contains($0) ? [UInt8(ascii: "\\"), $0] : [$0]
        }
        return "\(name)=\"\(String(decoding: escaped, as: UTF8.self))\"\n"
    }

    private struct Scanner {
        private let bytes: [UInt8]
        private var position = 0
        private(set) var line = 1
        /// The line of the last closing quote.
        private var quoteLine = 0

        init(_ text: String) { bytes = Array(text.utf8) }

        private var next: UInt8? { position < bytes.count ? bytes[position] : nil }

        private mutating func advance() {
            if next == UInt8(ascii: "\n") { line += 1 }
            position += 1
        }

        private mutating func skipCharacters(_ letters: String) {
            while let byte = next, letters.utf8.contains(byte) { advance() }
        }

        /// Returns the rest of the line verbatim, and advances to the next line.
        mutating func readRestOfLine() -> ArraySlice<UInt8> {
            let start = position
            while let byte = next, byte != UInt8(ascii: "\n") { position += 1 }
            defer { if next != nil { advance() } }
            let line = bytes[start..<position]
            return line.last == UInt8(ascii: "\r") ? line.dropLast() : line
        }

        private static func trimmed(_ bytes: ArraySlice<UInt8>) -> String {
            let end = bytes.lastIndex { !" \t\r".utf8.contains($0) }.map { $0 + 1 } ?? bytes.startIndex
            return String(decoding: bytes[..<end], as: UTF8.self)
        }

        /// Reads the next variable's name. Returns nil at the end of the input.
        mutating func readName(isRaw: Bool) throws(FileLineDiagnostic) -> (name: String, hasValue: Bool)? {
            while true {
                skipCharacters(" \t\r\n")
                guard next == UInt8(ascii: "#") else { break }
                _ = readRestOfLine()
            }
            guard next != nil else { return nil }
            let start = position
            let ends = Array((isRaw ? "=\n" : "=:\n").utf8)
            while let byte = next, !ends.contains(byte) { position += 1 }
            var name = Scanner.trimmed(bytes[start..<position])
            if name.hasPrefix("export ") || name.hasPrefix("export\t") {
                name = String(name.dropFirst(7).drop { $0 == " " || $0 == "\t" })
            }
            let isName =
                !name.isEmpty
                && name.utf8.allSatisfy { $0 > 0x20 && $0 != 0x7F && !"\"'#$`\\".utf8.contains($0) }
            guard isName else {
                guard line != quoteLine else {
                    throw FileLineDiagnostic(
                        line, "unexpected \(name.prefix(80)) after a closing quote",
                        fix:
                            "quote the whole value, and escape quotes inside it with a backslash"
                    )
                }
                throw FileLineDiagnostic(
                    line, "\"\(name.prefix(80))\" is not a valid variable name", fix: "write NAME=value")
            }
            let hasValue = next == UInt8(ascii: "=") || next == UInt8(ascii: ":")
            if hasValue { position += 1 }
            return (name, hasValue)
        }

        /// Reads the value after a name, up to the end of the line or the closing quote. Another variable may follow a closing quote.
        mutating func readValue() throws(FileLineDiagnostic) -> (text: String, isLiteral: Bool) {
            let start = position
            skipCharacters(" \t")
            guard let quote = next, quote == UInt8(ascii: "\"") || quote == UInt8(ascii: "'") else {
                let isComment = position > start && next == UInt8(ascii: "#")
                let text = readRestOfLine()
                guard !isComment else { return ("", true) }
                // Once an unquoted value has begun, a `#` starts a comment only if a space precedes it.
                let end = text.indices.dropLast().first {
                    text[$0] == UInt8(ascii: " ") && text[$0 + 1] == UInt8(ascii: "#")
                }
                return (Scanner.trimmed(text[..<(end ?? text.endIndex)]), false)
            }
            let begin = line
            let isLiteral = quote == UInt8(ascii: "'")
            advance()
            var text: [UInt8] = []
            while let byte = next, byte != quote {
                advance()
                guard byte == UInt8(ascii: "\\"), let escaped = next else {
                    text.append(byte)
                    continue
                }
                advance()
                text += escaped == quote ? [quote] : isLiteral ? [byte, escaped] : unescaped(escaped)
            }
            guard next == quote else {
                throw FileLineDiagnostic(begin, "unterminated quote", fix: "close or remove the quote")
            }
            advance()
            quoteLine = line
            return (String(decoding: text, as: UTF8.self), isLiteral)
        }

        /// Returns the bytes for the escape sequence that consists of a backslash and `byte`, inside double quotes.
        private mutating func unescaped(_ byte: UInt8) -> [UInt8] {
            if let index = Array("abtnvfr".utf8).firstIndex(of: byte) { return [7 + UInt8(index)] }
            switch byte {
            // Double the `$`, so that variable substitution yields a single literal `$`.
            case UInt8(ascii: "$"): return Array("$$".utf8)
            case UInt8(ascii: "\\"): return [byte]
            case UInt8(ascii: "0"):
                let digits = String(decoding: bytes[position...].prefix(3), as: UTF8.self)
                guard digits.utf8.count == 3, digits.first?.isNumber == true,
                    let code = UInt8(digits, radix: 8)
                else { return [UInt8(ascii: "\\")] }
                position += 3
                return Array(String(Unicode.Scalar(code)).utf8)
            default: return [UInt8(ascii: "\\"), byte]
            }
        }
    }
}

extension [String] {
    /// The last `NAME=value` entry for each name. A bare `NAME` entry unsets the variable.
    var lastOfEachName: [String] {
        var seen: Set<Substring> = []
        let equals = UInt8(ascii: "=")
        return reversed().filter {
            seen.insert(Substring($0.utf8.prefix { $0 != equals })).inserted && $0.utf8.contains(equals)
        }
        .reversed()
    }
}
