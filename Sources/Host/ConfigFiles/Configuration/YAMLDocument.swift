// Parses a YAML document into plain values with their line numbers.
//
// Theory of operation
//
//   Yams composes nodes; this file decides which nodes a config may hold. Three YAML features are rejected,
//   because a human-readable config gains nothing from them: anchors and aliases (which let a small file
//   expand to a huge one), tags (which change a string's type), and multiple documents.
//
//   Anchors must be rejected before they can do harm. Yams shares the target of an alias, so composing
//   is cheap, but hashing a mapping's keys isn't. `rejectAliasBombs` therefore counts possible anchors and aliases
//   before Yams sees the text: eight anchors and 32 aliases expand to at most 4⁸ nodes.
//   Anchors below that limit are rejected after parsing, with their line number.
//
//   Scalars stay strings. Resolving `1.10` to a number would lose a digit of a version, and Yams resolves
//   types with regular expressions, which cost milliseconds at every workload start.

import HostSupport
import Identity
import Primitives
import Yams

/// A value of the document, with the line (from 1) where it begins. This is a class because the compiler may reject a recursive
/// struct as circular, depending on the order of the files.
package final class YAMLValue {
    package indirect enum Content {
        /// A scalar. `isPlain` is true if it was written without quotes, and not as a block (`|` or `>`).
        case text(String, isPlain: Bool)
        case list([YAMLValue])
        case mapping([(key: YAMLValue, value: YAMLValue)])
    }

    package let content: Content
    package let line: Int

    init(content: Content, line: Int) {
        self.content = content
        self.line = line
    }

    /// Whether the value is null: empty, or `~` or `null` without quotes.
    package var isNull: Bool {
        guard case .text(let text, isPlain: true) = content else { return false }
        return ["", "~", "null", "Null", "NULL"].contains(text)
    }

    package var text: String? {
        if case .text(let text, _) = content { return text }
        return nil
    }

    /// A description of the value for error messages: its kind, or the first 80 characters of a string.
    package var errorDescription: String {
        switch content {
        case .text where isNull: "nothing"
        case .text(let text, _): "\"\(text.prefix(80))\""
        case .list: "a list"
        case .mapping: "a mapping"
        }
    }
}

package enum YAMLDocument {
    /// Parses the single document in `bytes`, and returns its root.
    ///
    /// - Parameter beginning: the expected first line, which is suggested if the file is empty.
    package static func parse(
        _ bytes: [UInt8], atMost maximum: Int = Limits.configurationBytesMaximum,
        expectedFirstLine beginning: String = "mesh: 1"
    ) throws(ConfigurationProblem) -> YAMLValue {
        guard bytes.count <= maximum else {
            throw ConfigurationProblem(
                line: 1, "the file is larger than \(maximum) bytes", fix: "shorten it"
            )
        }
        let bytes = try TextFileNormalizer.convertToUTF8(bytes)
        let text = try decodeValidatedUTF8(bytes)
        try rejectAliasBombs(bytes)
        do {
            // Keep the parser alive, because it owns the anchors that the nodes reference weakly.
            let parser = try Parser(yaml: text, resolver: .basic, encoding: .utf8)
            return try withExtendedLifetime(parser) {
                guard let root = try parser.singleRoot() else {
                    throw ConfigurationProblem(
                        line: 1, "the file is empty", fix: "start with \"\(beginning)\"")
                }
                return try convertNode(root, parentLine: 1, depth: 0)
            }
        } catch let problem as ConfigurationProblem {
            throw problem
        } catch let error as YamlError {
            throw ConfigurationProblem(error, in: text)
        } catch {
            throw ConfigurationProblem(line: 1, "the file can't be read as YAML: \(error)", fix: "correct it")
        }
    }

    /// Decodes UTF-8. Rejects ASCII control characters other than tabs and line ends, because YAML forbids them and editors hide them.
    package static func decodeValidatedUTF8(_ bytes: [UInt8]) throws(ConfigurationProblem) -> String {
        guard let text = String(validating: bytes, as: UTF8.self) else {
            // Find the invalid line. Lines can be validated separately, because the newline byte is never part of another character.
            let lines = bytes.split(separator: UInt8(ascii: "\n"), omittingEmptySubsequences: false)
            let first = lines.firstIndex { String(validating: $0, as: UTF8.self) == nil } ?? 0
            throw ConfigurationProblem(
                line: first + 1, "the line is not valid UTF-8", fix: "save the file as UTF-8"
            )
        }
        let isControl = { (byte: UInt8) in byte < 0x20 && !"\t\n\r".utf8.contains(byte) || byte == 0x7F }
        if let index = bytes.firstIndex(where: isControl) {
            throw ConfigurationProblem(
                line: lineNumber(ofByteAt: index, in: bytes),
                "the file contains a control character (0x\([bytes[index]].hex))",
                fix: "remove it, or write it as an escape inside double quotes")
        }
        return text
    }

    package static func lineNumber(ofByteAt index: Int, in bytes: [UInt8]) -> Int {
        1 + bytes[..<min(index, bytes.count)].count { $0 == UInt8(ascii: "\n") }
    }

    private static func rejectAliasBombs(_ bytes: [UInt8]) throws(ConfigurationProblem) {
        var anchors = 0
        var aliases = 0
        for index in bytes.indices.dropLast() {
            let isStart = index == 0 || " \t\n\r[{,:?-".utf8.contains(bytes[index - 1])
            guard isStart, !" \t\n\r&*".utf8.contains(bytes[index + 1]) else { continue }
            if bytes[index] == UInt8(ascii: "&") { anchors += 1 }
            if bytes[index] == UInt8(ascii: "*") { aliases += 1 }
            guard anchors <= 8 || aliases == 0, aliases <= 32 || anchors == 0 else {
                throw ConfigurationProblem(
                    line: lineNumber(ofByteAt: index, in: bytes),
                    "the file appears to have too many anchors and aliases",
                    fix: "write each value out")
            }
        }
    }

    private static func convertNode(
        _ node: Node, parentLine line: Int, depth: Int
    ) throws(ConfigurationProblem) -> YAMLValue {
        let line = node.mark?.line ?? line
        guard depth < 8 else {
            throw ConfigurationProblem(line: line, "values are nested too deeply", fix: "reduce the nesting")
        }
        if node.anchor != nil {
            throw ConfigurationProblem(
                line: line, "anchors (&name) aren't supported", fix: "write each value out")
        }
        switch node {
        case .scalar(let scalar):
            try rejectExplicitTag(node, "str", line)
            let isPlain = scalar.style == .plain
            // Trim non-ASCII spaces from an unquoted string, because YAML trims only ASCII spaces and tabs.
            let text = isPlain ? TextFileNormalizer.trimmingNonASCIISpaces(scalar.string) : scalar.string
            return YAMLValue(content: .text(text, isPlain: isPlain), line: line)
        case .sequence(let sequence):
            try rejectExplicitTag(node, "seq", line)
            var values: [YAMLValue] = []
            for item in sequence { values.append(try convertNode(item, parentLine: line, depth: depth + 1)) }
            return YAMLValue(content: .list(values), line: line)
        case .mapping(let mapping):
            try rejectExplicitTag(node, "map", line)
            var pairs: [(key: YAMLValue, value: YAMLValue)] = []
            for (key, item) in mapping {
                let key = try convertNode(key, parentLine: line, depth: depth + 1)
                pairs.append((key, try convertNode(item, parentLine: key.line, depth: depth + 1)))
            }
            return YAMLValue(content: .mapping(pairs), line: line)
        case .alias:
            throw ConfigurationProblem(
                line: line, "aliases (*name) aren't supported", fix: "write each value out")
        }
    }

    private static func rejectExplicitTag(_ node: Node, _ wanted: String, _ line: Int)
        throws(ConfigurationProblem)
    {
        let name = node.tag.description
        guard name == "tag:yaml.org,2002:\(wanted)" else {
            throw ConfigurationProblem(line: line, "tags (\(name)) aren't supported", fix: "remove the tag")
        }
    }
}

extension ConfigurationProblem {
    /// Translates the YAML parser's error into the terms of a config file.
    package init(_ error: YamlError, in text: String) {
        let lines = text.lines
        if let fence = lines.firstIndex(where: { $0.drop { $0 == " " }.hasPrefix("```") }) {
            self.init(
                line: fence + 1,
                "the line contains a Markdown code fence (```)",
                fix: "remove the ``` lines")
            return
        }
        func isTabIndented(_ mark: Mark) -> Bool {
            lines.dropFirst(mark.line - 1).first?.first { $0 != " " } == "\t"
        }
        func isNearVariableReference(_ mark: Mark) -> Bool {
            lines.prefix(mark.line).suffix(2).contains { $0.contains("${") }
        }
        switch error {
        case .scanner(_, _, let mark, _) where isNearVariableReference(mark),
            .parser(_, _, let mark, _) where isNearVariableReference(mark):
            self.init(
                line: mark.line, "invalid YAML at ${…}, and variables aren't expanded here",
                fix: "use a literal value, or put the text in \"quotes\"")
        case .scanner(_, _, let mark, _) where isTabIndented(mark):
            self.init(
                line: mark.line, "invalid YAML: the line is indented with a tab", fix: "indent with spaces"
            )
        case .scanner(let context, let problem, let mark, _), .parser(let context, let problem, let mark, _):
            self.init(
                line: mark.line,
                "invalid YAML: \(context.map { $0.text + ", " } ?? "")\(problem)",
                fix: ConfigurationProblem.suggestedFix(problem: problem, context: context?.text ?? ""))
        case .composer(_, let problem, let mark, _) where problem.contains("another document"):
            self.init(
                line: mark.line, "the file has more than one document",
                fix: "use a separate file for each workload")
        case .composer(_, let problem, let mark, _) where problem.contains("alias"):
            self.init(
                line: mark.line, "aliases (*name) aren't supported",
                fix: "write each value out, and put a pattern that starts with * in \"quotes\"")
        case .composer(_, let problem, let mark, _):
            self.init(line: mark.line, "invalid YAML: \(problem)", fix: "correct the line")
        case .duplicatedKeysInMapping(let keys, let context):
            self.init(
                line: context.mark.line, "the key \"\(keys.first ?? "")\" appears more than once",
                fix: "keep one of them")
        case .reader(let problem, let offset, _, _):
            let before = text.prefix(offset ?? 0).count { $0.isLineEnd }
            self.init(line: before + 1, "invalid YAML: \(problem)", fix: "remove the character")
        case .memory:
            self.init(line: 1, "values are nested too deeply", fix: "reduce the nesting")
        case .no, .writer, .emitter, .representer, .dataCouldNotBeDecoded:
            self.init(line: 1, "invalid YAML: \(error)", fix: "correct it")
        }
    }

    private static func suggestedFix(problem: String, context: String) -> String {
        if problem.contains("nesting level") { return "reduce the nesting" }
        if context.contains("alias") { return "put a pattern that starts with * in \"quotes\"" }
        if context.contains("anchor") { return "put a string that starts with & in \"quotes\"" }
        if problem.contains("cannot start any token") {
            return "put the value in \"quotes\", and indent with spaces"
        }
        if problem.contains("mapping values are not allowed") {
            return "put a value that contains \": \" in \"quotes\", or correct the indentation"
        }
        return "correct the line, or the one before it"
    }
}
