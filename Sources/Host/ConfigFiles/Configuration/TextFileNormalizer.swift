// Handles text encodings and the invisible characters that editors and web pages add to a file.
//
// Theory of operation
//
//   The encoding is detected as in YAML 1.2 §5.2, from the byte-order mark or the zero bytes around the first
//   character. A file with neither must be UTF-8.
//
//   A no-break space looks like a space, but YAML doesn't treat it as one. It may be intended inside a string, so a
//   file is first parsed unchanged. Only if that fails is it parsed again, with plain spaces wherever the syntax,
//   as opposed to the content, needs them.

import HostSupport
import Primitives

package enum TextFileNormalizer {
    /// Returns the text converted to UTF-8, without its byte-order mark.
    package static func convertToUTF8(_ bytes: [UInt8]) throws(ConfigurationProblem) -> [UInt8] {
        if bytes.starts(with: mark) { return Array(bytes.dropFirst(mark.count)) }
        guard let encoding = detectWideEncoding(bytes) else { return bytes }
        let units = stride(from: 0, to: bytes.count - encoding.width + 1, by: encoding.width).map { index in
            let unit = bytes[index..<index + encoding.width]
            return (encoding.isBigEndian ? Array(unit) : unit.reversed()).reduce(UInt32(0)) {
                $0 << 8 | UInt32($1)
            }
        }
        let text =
            encoding.width == 4
            ? String(validating: units, as: UTF32.self)
            : String(validating: units.map { UInt16(truncatingIfNeeded: $0) }, as: UTF16.self)
        guard let text, bytes.count.isMultiple(of: encoding.width) else {
            throw ConfigurationProblem(
                line: 1, "the file starts as \(encoding.name), but is not valid in that encoding",
                fix: "save the file as UTF-8")
        }
        let utf8 = Array(text.utf8)
        return utf8.starts(with: mark) ? Array(utf8.dropFirst(mark.count)) : utf8
    }

    /// Decodes a line-oriented file, and normalizes all line endings to `\n`. Invalid UTF-8 is tolerated only in `#` comments.
    package static func decodeText(_ bytes: [UInt8], atMost limit: Int) throws(ConfigurationProblem) -> String
    {
        guard bytes.count <= limit else {
            throw ConfigurationProblem(
                line: 1, "the file is longer than \(limit) bytes", fix: "split it, or use another file")
        }
        let plain = normalizingLineEndings(try convertToUTF8(bytes))
        if let text = String(validating: plain, as: UTF8.self) { return text }
        for (index, line) in plain.split(separator: 10, omittingEmptySubsequences: false).enumerated() {
            let comment = line.indices.first {
                line[$0] == UInt8(ascii: "#") && ($0 == line.startIndex || " \t".utf8.contains(line[$0 - 1]))
            }
            guard String(validating: line[..<(comment ?? line.endIndex)], as: UTF8.self) == nil else {
                continue
            }
            throw ConfigurationProblem(
                line: index + 1, "the line is not valid UTF-8", fix: "save the file as UTF-8"
            )
        }
        return String(decoding: plain, as: UTF8.self)
    }

    private static func normalizingLineEndings(_ bytes: [UInt8]) -> [UInt8] {
        guard bytes.contains(13) else { return bytes }
        return bytes.indices.compactMap { index in
            bytes[index] != 13 ? bytes[index] : index + 1 < bytes.count && bytes[index + 1] == 10 ? nil : 10
        }
    }

    /// The byte-order mark in UTF-8.
    private static let mark: [UInt8] = [0xEF, 0xBB, 0xBF]

    /// Detects an encoding with multi-byte code units; nil for UTF-8.
    private static func detectWideEncoding(_ bytes: [UInt8]) -> (name: String, width: Int, isBigEndian: Bool)?
    {
        let zeros = bytes.prefix(4).map { $0 == 0 }
        if bytes.starts(with: [0xFF, 0xFE, 0, 0]) || zeros == [false, true, true, true] {
            return ("UTF-32", 4, false)
        }
        if bytes.starts(with: [0, 0, 0xFE, 0xFF]) || zeros == [true, true, true, false] {
            return ("UTF-32", 4, true)
        }
        if bytes.starts(with: [0xFF, 0xFE]) || zeros.starts(with: [false, true]) {
            return ("UTF-16", 2, false)
        }
        if bytes.starts(with: [0xFE, 0xFF]) || zeros.starts(with: [true, false]) {
            return ("UTF-16", 2, true)
        }
        return nil
    }

    /// Runs `body` on a file's bytes. If that fails and the file has non-ASCII spaces next to YAML syntax, retries with plain spaces.
    package static func parseRetryingWithASCIISpaces<Compiled>(
        _ bytes: [UInt8], _ body: ([UInt8]) throws(ConfigurationFailure) -> Compiled
    ) throws(ConfigurationFailure) -> Compiled {
        do {
            return try body(bytes)
        } catch {
            guard let plain = replacingNonASCIISpaces(bytes) else { throw error }
            return try body(plain)
        }
    }

    /// Replaces non-ASCII spaces next to YAML syntax with plain spaces, and removes zero-width ones. Returns nil if nothing
    /// changes or the text can't be decoded.
    package static func replacingNonASCIISpaces(_ bytes: [UInt8]) -> [UInt8]? {
        guard let utf8 = try? convertToUTF8(bytes), let text = String(validating: utf8, as: UTF8.self) else {
            return nil
        }
        let scalars = Array(text.unicodeScalars)
        var plain = String.UnicodeScalarView()
        var isChanged = false
        for (index, scalar) in scalars.enumerated() {
            guard isNonASCIISpace(scalar), isNextToYAMLSyntax(index, scalars) else {
                plain.append(scalar)
                continue
            }
            isChanged = true
            if !isZeroWidth(scalar) { plain.append(" ") }
        }
        return isChanged ? Array(String(plain).utf8) : nil
    }

    /// Returns whether the character is a non-ASCII or zero-width space, which YAML treats as an ordinary character.
    static func isNonASCIISpace(_ scalar: Unicode.Scalar) -> Bool {
        switch scalar.value {
        case 0xA0, 0x2000...0x200A, 0x202F, 0x205F, 0x3000: true
        default: isZeroWidth(scalar)
        }
    }

    /// Describes a non-ASCII space or a leading typographic quote in `text`, as word processors and web pages insert. Returns nil
    /// if there is neither.
    static func unusualCharacterDescription(in text: String) -> String? {
        if text.unicodeScalars.contains(where: isNonASCIISpace) { return "a non-ASCII space" }
        let quotes = "\u{201C}\u{201D}\u{201E}\u{2018}\u{2019}\u{201A}"
        if let first = text.first, quotes.contains(first) { return "a typographic quote" }
        return nil
    }

    /// Returns `text` without leading and trailing non-ASCII spaces.
    package static func trimmingNonASCIISpaces(_ text: String) -> String {
        guard let first = text.unicodeScalars.first, let last = text.unicodeScalars.last,
            isNonASCIISpace(first) || isNonASCIISpace(last)
        else { return text }
        let start = text.unicodeScalars.drop(while: isNonASCIISpace)
        let end = start.lastIndex { !isNonASCIISpace($0) }
        return end.map { String(start[...$0]) } ?? ""
    }

    /// Whether the character has zero width.
    private static func isZeroWidth(_ scalar: Unicode.Scalar) -> Bool {
        [0x200B, 0x2060, 0xFEFF].contains(scalar.value)
    }

    private static func isNextToYAMLSyntax(_ index: Int, _ scalars: [Unicode.Scalar]) -> Bool {
        let isSpace = { (scalar: Unicode.Scalar) in scalar == " " || scalar == "\t" || isNonASCIISpace(scalar)
        }
        let before = scalars[..<index].last { !isSpace($0) }
        let after = scalars[(index + 1)...].first { !isSpace($0) }
        return before.map { "\n\r:,-?[{".unicodeScalars.contains($0) } ?? true
            || after.map { "\n\r:,#]}".unicodeScalars.contains($0) } ?? true
    }
}
