// Parses the bytes of a compose file into the `ComposeValue` trees that the compose reader consumes.
//
// Theory of operation
//
//   Real compose files use many YAML anchors, so anchors and merge keys (`<<`) are resolved here. Yams shares the node that
//   an alias refers to. The expanded values are counted and limited, so that a small file can't expand to a huge one.
//   However, Yams hashes a mapping's keys before they can be counted, and that work is unbounded if a key is an alias or a
//   collection. A file with many anchors therefore must not have such keys.

import Applications
import ConfigFiles
import HostSupport
import Primitives
import Workloads
import Yams

struct ComposeYAMLParser {
    private let source: ComposeSourceFile
    private var count = 0

    /// Returns the non-empty YAML documents of a compose file. The result has at least one element.
    ///
    /// - Throws: `FileLineDiagnostic` with the file's path.
    static func parseNonEmptyDocuments(_ bytes: [UInt8], _ source: ComposeSourceFile)
        throws(FileLineDiagnostic)
        -> [ComposeValue]
    {
        let found = try parseAllDocuments(bytes, source).filter {
            if case .null = $0.content { false } else { true }
        }
        guard !found.isEmpty else {
            throw FileLineDiagnostic(
                1, ConfigurationError("the file is empty", fix: "start the file with \"services:\""),
                file: source.path
            )
        }
        return found
    }

    /// Returns all YAML documents of a file. Kubernetes manifests often contain several.
    static func parseAllDocuments(_ bytes: [UInt8], _ source: ComposeSourceFile) throws(FileLineDiagnostic)
        -> [ComposeValue]
    {
        do throws(ConfigurationProblem) {
            return try parseYAML(bytes, source)
        } catch {
            // Retry with plain spaces, in case unusual space characters caused the error.
            if let plain = TextFileNormalizer.replacingNonASCIISpaces(bytes),
                let values = try? parseYAML(plain, source)
            {
                return values
            }
            throw FileLineDiagnostic(error.line, error.error, file: source.path)
        }
    }

    private static func parseYAML(
        _ bytes: [UInt8], _ source: ComposeSourceFile
    ) throws(ConfigurationProblem) -> [ComposeValue] {
        guard bytes.count <= Limits.composeFileBytesMaximum else {
            throw ConfigurationProblem(
                line: 1, "the file has more than \(Limits.composeFileBytesMaximum) bytes",
                fix: "split it, or specify another file")
        }
        let bytes = try TextFileNormalizer.convertToUTF8(bytes)
        let text = try YAMLDocument.decodeValidatedUTF8(bytes)
        try rejectYAMLBombs(bytes)
        do {
            let parser = try Parser(yaml: text, resolver: .basic, encoding: .utf8)
            return try withExtendedLifetime(parser) {
                var document = ComposeYAMLParser(source: source)
                var values: [ComposeValue] = []
                while let root = try parser.nextRoot() {
                    values.append(try document.convertNode(root, fallbackLine: 1, depth: 0))
                }
                return values
            }
        } catch let problem as ConfigurationProblem {
            throw problem
        } catch let error as YamlError {
            throw configurationProblem(error, in: text)
        } catch {
            throw ConfigurationProblem(line: 1, "invalid YAML: \(error)", fix: "correct the syntax")
        }
    }

    private static func configurationProblem(_ error: YamlError, in text: String) -> ConfigurationProblem {
        switch error {
        case .composer(_, let problem, let mark, _) where problem.contains("alias"):
            ConfigurationProblem(
                line: mark.line, "an alias (*name) has no anchor (&name) before it",
                fix: "define the anchor first, or put a string that starts with * in \"quotes\"")
        default: ConfigurationProblem(error, in: text)
        }
    }

    /// Rejects a potential YAML bomb: a file with many anchors and aliases, and a key that is an alias or a collection.
    private static func rejectYAMLBombs(_ bytes: [UInt8]) throws(ConfigurationProblem) {
        guard bytes.contains(UInt8(ascii: "*")) else { return }
        var anchors = 0
        var aliases = 0
        var complexKey: Int?
        for index in bytes.indices.dropLast() {
            let isStart = index == 0 || " \t\n\r[{,:?-".utf8.contains(bytes[index - 1])
            let next = bytes[index + 1]
            let isBeforeSpace = " \t\n\r".utf8.contains(next)
            if isStart, bytes[index] == UInt8(ascii: "?"), isBeforeSpace { complexKey = index }
            if bytes[index] == UInt8(ascii: ":"), isBeforeSpace, index > 0,
                "]}".utf8.contains(bytes[index - 1])
            {
                complexKey = index
            }
            guard isStart, !isBeforeSpace, next != UInt8(ascii: "&"), next != UInt8(ascii: "*") else {
                continue
            }
            if bytes[index] == UInt8(ascii: "&") { anchors += 1 }
            guard bytes[index] == UInt8(ascii: "*") else { continue }
            aliases += 1
            let rest = bytes[index...].drop { !" \t\n\r,]}".utf8.contains($0) }.drop {
                $0 == UInt8(ascii: " ")
            }
            if rest.first == UInt8(ascii: ":") || rest.first == UInt8(ascii: ",") && isInBraces(index, bytes)
            {
                complexKey = index
            }
        }
        guard anchors > 8, aliases > 32, let complexKey else { return }
        throw ConfigurationProblem(
            line: YAMLDocument.lineNumber(ofByteAt: complexKey, in: bytes),
            "complex keys are not allowed in a file with many anchors", fix: "use a plain string as the key")
    }

    /// Guesses from the text before `index` on the same line whether `index` is inside a flow mapping such as `{*a, *b}`, whose
    /// entries are keys without values.
    private static func isInBraces(_ index: Int, _ bytes: [UInt8]) -> Bool {
        let line = bytes[..<index].reversed().prefix { $0 != UInt8(ascii: "\n") }
        return line.first { "{[:".utf8.contains($0) } == UInt8(ascii: "{")
    }

    // MARK: Values

    private init(source: ComposeSourceFile) { self.source = source }

    private mutating func convertNode(
        _ node: Node, fallbackLine line: Int, depth: Int
    ) throws(ConfigurationProblem) -> ComposeValue {
        let line = node.mark?.line ?? line
        count += 1
        guard depth < Limits.composeDepthMaximum else {
            throw ConfigurationProblem(line: line, "values are nested too deeply", fix: "reduce the nesting")
        }
        guard count <= Limits.composeValuesMaximum else {
            throw ConfigurationProblem(
                line: line,
                "the file has more than \(Limits.composeValuesMaximum) values after expanding aliases",
                fix: "use fewer aliases")
        }
        let joining = try parseMergeTag(of: node, line: line)
        func makeValue(_ content: ComposeValue.Content) -> ComposeValue {
            ComposeValue(content, joining: joining, source: source, line: line)
        }
        switch node {
        case .scalar(let scalar):
            let isPlain = scalar.style == .plain
            let text = isPlain ? TextFileNormalizer.trimmingNonASCIISpaces(scalar.string) : scalar.string
            let isNull = isPlain && ["", "~", "null", "Null", "NULL"].contains(text)
            return makeValue(isNull ? .null : .text(text, isPlain: isPlain))
        case .sequence(let sequence):
            var values: [ComposeValue] = []
            for item in sequence {
                values.append(try convertNode(item, fallbackLine: line, depth: depth + 1))
            }
            return makeValue(.list(values))
        case .mapping(let mapping): return makeValue(.mapping(try convertMapping(mapping, line, depth)))
        case .alias:
            throw ConfigurationProblem(
                line: line, "cannot resolve an alias (*name)", fix: "replace the alias with its value")
        }
    }

    private func parseMergeTag(of node: Node, line: Int) throws(ConfigurationProblem)
        -> ComposeValue.MergeMode
    {
        switch node.tag.description {
        case "!reset": return .reset
        case "!override": return .override
        case let name where name.hasPrefix("tag:yaml.org,2002:"): return .usual
        case let name:
            throw ConfigurationProblem(
                line: line, "unknown tag \(name)",
                fix: "remove it; compose supports !reset and !override")
        }
    }

    private mutating func convertMapping(
        _ mapping: Node.Mapping, _ line: Int, _ depth: Int
    ) throws(ConfigurationProblem) -> [ComposeValue.Entry] {
        var own: [ComposeValue.Entry] = []
        var merged: [ComposeValue.Entry] = []
        for (key, item) in mapping {
            let keyLine = key.mark?.line ?? line
            guard let name = key.scalar else {
                throw ConfigurationProblem(
                    line: keyLine, "a key must be a string", fix: "write one word before the :")
            }
            let value = try convertNode(item, fallbackLine: keyLine, depth: depth + 1)
            if name.string == "<<", name.style == .plain {
                merged += try self.mergeKeyEntries(value, keyLine)
            } else {
                own.append(
                    .init(
                        key: TextFileNormalizer.trimmingNonASCIISpaces(name.string), line: keyLine,
                        value: value))
            }
        }
        // The first definition wins: the mapping's own keys, then the merged ones in their order.
        var seen = Set(own.map(\.key))
        return merged.filter { seen.insert($0.key).inserted } + own
    }

    /// Returns the entries that the YAML merge key adds for `<<: *common` or `<<: [*a, *b]`.
    private func mergeKeyEntries(
        _ value: ComposeValue, _ line: Int
    ) throws(ConfigurationProblem) -> [ComposeValue.Entry] {
        var found: [ComposeValue.Entry] = []
        let parts: [ComposeValue] = if case .list(let items) = value.content { items } else { [value] }
        for part in parts {
            switch part.content {
            case .mapping(let entries): found += entries
            case .null: break
            case .text, .list:
                throw ConfigurationProblem(
                    line: line, "the value of << must be a mapping",
                    fix: "write <<: *NAME, where NAME is the anchor of a mapping")
            }
        }
        return found
    }
}
