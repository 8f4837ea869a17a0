// A value in a compose file, with its source location. The YAML parsers create these values, so this file doesn't depend on YAML.

import Primitives
import Workloads

/// The path and base directory of one of a project's compose files.
package final class ComposeSourceFile: Sendable {
    /// The file's path, as shown in messages.
    package let path: String
    /// The base directory of the file's relative paths.
    package let directory: String

    package init(path: String, directory: String) {
        self.path = path
        self.directory = directory
    }

    /// Resolves `path` against the file's base directory, expanding `~` and removing `.` and `..` components.
    func absolutePath(_ path: String, home: String) -> String {
        MountRoleAssigner.absolutePath(
            path == "~" || path.hasPrefix("~/") ? home + path.dropFirst() : path, in: directory)
    }
}

package final class ComposeValue: Sendable {
    package enum Content: Sendable {
        case null
        /// A scalar. `isPlain` is true if it was written without quotes and not as a block (`|` or `>`), and variable
        /// substitution hasn't changed it.
        case text(String, isPlain: Bool)
        case list([ComposeValue])
        case mapping([Entry])
    }

    package struct Entry: Sendable {
        package let key: String
        /// The line of the key, which is usually also the line of its value.
        package let line: Int
        package let value: ComposeValue

        package init(key: String, line: Int, value: ComposeValue) {
            self.key = key
            self.line = line
            self.value = value
        }
    }

    /// How the value merges with an earlier file's value.
    package enum MergeMode: Sendable {
        case usual
        /// `!reset`: removes the earlier value.
        case reset
        /// `!override`: replaces the earlier value.
        case override
    }

    package let content: Content
    package let joining: MergeMode
    package let source: ComposeSourceFile
    /// The value's line number, starting at 1.
    package let line: Int
    /// An index from key to entry position, built only for mappings with more than eight entries.
    private let positions: [String: Int]?

    package init(_ content: Content, joining: MergeMode = .usual, source: ComposeSourceFile, line: Int) {
        self.content = content
        self.joining = joining
        self.source = source
        self.line = line
        if case .mapping(let entries) = content, entries.count > 8 {
            positions = Dictionary(zip(entries.map(\.key), 0...)) { first, _ in first }
        } else {
            positions = nil
        }
    }

    /// Returns a value with the same source location and merge tag, but different content.
    func withContent(_ content: Content) -> ComposeValue {
        ComposeValue(content, joining: joining, source: source, line: line)
    }

    // MARK: Reading

    var isNull: Bool { if case .null = content { true } else { false } }

    package var text: String? { if case .text(let text, _) = content { text } else { nil } }

    package var entries: [Entry] { if case .mapping(let entries) = content { entries } else { [] } }

    package subscript(key: String) -> ComposeValue? { entry(named: key)?.value }

    func entry(named key: String) -> Entry? {
        guard let positions else { return entries.first { $0.key == key } }
        return positions[key].map { entries[$0] }
    }

    /// Returns this mapping with `key` set to `value`, or with `key` removed if `value` is nil.
    func settingEntry(_ key: String, to value: ComposeValue?) -> ComposeValue {
        var entries = entries
        let index = entries.firstIndex { $0.key == key }
        switch (index, value) {
        case (let index?, let value?):
            entries[index] = Entry(key: key, line: entries[index].line, value: value)
        case (let index?, nil): entries.remove(at: index)
        case (nil, let value?): entries.append(Entry(key: key, line: value.line, value: value))
        case (nil, nil): break
        }
        return withContent(.mapping(entries))
    }

    /// Returns a synthesized string value with this value's source location.
    func stringAtSameLocation(_ text: String) -> ComposeValue {
        ComposeValue(.text(text, isPlain: false), source: source, line: line)
    }

    /// Returns a synthesized mapping with this value's source location.
    func mappingAtSameLocation(_ pairs: KeyValuePairs<String, ComposeValue>) -> ComposeValue {
        ComposeValue(
            .mapping(pairs.map { Entry(key: $0, line: line, value: $1) }), source: source, line: line)
    }

    /// The items of a list. Null has no items, and any other value is treated as a single item.
    var items: [ComposeValue] {
        switch content {
        case .list(let items): items
        case .null: []
        case .text, .mapping: [self]
        }
    }

    /// Returns the value as mapping entries, converting a list such as `[A=1, B]` to `{A: 1, B: }`.
    ///
    /// - Parameter separators: the characters that may separate a name from its value, or empty for a list of names.
    func keyValueEntries(separators: String = "=") throws(FileLineDiagnostic) -> [Entry] {
        if case .mapping(let entries) = content { return entries }
        var found: [Entry] = []
        for item in items where !item.isNull {
            let text = try item.requireStringListItem(separator: String(separators.prefix(1)))
            guard let end = text.firstIndex(where: { separators.contains($0) }) else {
                found.append(Entry(key: text, line: item.line, value: item.withContent(.null)))
                continue
            }
            let value = String(text[text.index(after: end)...])
            found.append(
                Entry(
                    key: String(text[..<end]), line: item.line,
                    value: item.withContent(.text(value, isPlain: false))))
        }
        return found
    }

    /// Returns this item of a string list. Throws if YAML has parsed it as a mapping, as it does with `- A: b`.
    ///
    /// - Parameter joint: the list's separator between name and value, for the suggested fix. Empty if the list has only names,
    ///   or nil for arbitrary strings.
    func requireStringListItem(separator joint: String?) throws(FileLineDiagnostic) -> String {
        if let text { return text }
        guard case .mapping(let entries) = content, entries.count == 1, let name = entries.first?.key else {
            throw errorAtLocation(
                "expected a string in this list, but found \(diagnosticDescription)",
                fix: "write one string after each dash")
        }
        let isAlone = entries[0].value.isNull
        let fix =
            switch joint {
            case nil: "put the whole entry in quotes"
            case ""?: isAlone ? "write \(name), without a colon" : "remove the dashes before the names"
            case let joint?: "write \(name)\(joint)…, without a space"
            }
        throw errorAtLocation("\"\(name.prefix(80)):\" starts a mapping in a list of strings", fix: fix)
    }

    /// Returns whether this list item is a one-entry mapping with a key that isn't in `known`. That happens if the user writes
    /// `8080: 80` instead of `8080:80`.
    func isStringMisparsedAsMapping(knownKeys known: Set<String>) -> Bool {
        entries.count == 1 && !known.contains(entries[0].key)
    }

    /// Describes the value for a message: the first 80 characters of a scalar, or the kind of any other value.
    var diagnosticDescription: String {
        switch content {
        case .null: "nothing"
        case .text(let text, _): "\"\(text.prefix(80))\""
        case .list: "a list"
        case .mapping: "a mapping"
        }
    }

    func errorAtLocation(_ what: String, fix: String) -> FileLineDiagnostic {
        attachingSourceLocation(to: ConfigurationError(what, fix: fix))
    }

    func attachingSourceLocation(to error: ConfigurationError) -> FileLineDiagnostic {
        FileLineDiagnostic(line, error, file: source.path)
    }

    // MARK: Validating accessors

    /// Returns a scalar (string, number or boolean) as written. Throws for any other value.
    func requireString(_ key: String) throws(FileLineDiagnostic) -> String {
        guard let text else {
            throw errorAtLocation(
                "\(key) must be a single value, but is \(diagnosticDescription)",
                fix: "write one value after the key")
        }
        return text
    }

    /// Reads a single string or a list of strings.
    ///
    /// - Parameter joint: the list's separator between name and value, used in the suggested fix of an error.
    func requireStrings(_ key: String, separator joint: String? = nil) throws(FileLineDiagnostic) -> [String]
    {
        var texts: [String] = []
        for item in items {
            if case .list = content, !item.isNull { _ = try item.requireStringListItem(separator: joint) }
            texts.append(try item.requireString(key))
        }
        return texts
    }

    func requireBoolean(_ key: String) throws(FileLineDiagnostic) -> Bool {
        switch try requireString(key).lowercased() {
        case "true", "yes", "on", "y", "1": return true
        case "false", "no", "off", "n", "0", "": return false
        case let text:
            throw errorAtLocation("\(key) \"\(text)\" is neither true nor false", fix: "write true or false")
        }
    }

    /// Runs `body`, which calls one of mesh's config parsers, and adds this value's source location to any error.
    func withSourceLocation<Value>(_ body: () throws(ConfigurationError) -> Value) throws(FileLineDiagnostic)
        -> Value
    {
        do throws(ConfigurationError) { return try body() } catch { throw attachingSourceLocation(to: error) }
    }

    /// Parses a byte size such as `512m`, `1.5gb` or `1073741824`.
    func requireByteSize(_ key: String) throws(FileLineDiagnostic) -> UInt64 {
        let text = try requireString(key)
        guard let bytes = ConfigurationGrammar.parseByteCount(text), bytes <= 0x1p60 else {
            throw errorAtLocation(
                "\(key) \"\(text)\" is not a valid size", fix: "use a size such as 512m or 2g")
        }
        return UInt64(bytes)
    }
}

extension Limits {
    /// The maximum size of one compose file.
    package static let composeFileBytesMaximum = 1 << 20
    /// The maximum number of values in one compose file, counting each use of a YAML anchor.
    package static let composeValuesMaximum = 100_000
    package static let composeDepthMaximum = 32
    /// The maximum number of files in one compose project.
    package static let composeFilesMaximum = 100
    /// The maximum number of inclusions in a project. A file counts once for each path by which it is included.
    package static let composeInclusionsMaximum = 500
    /// The maximum length of a string after variable substitution.
    package static let composeTextBytesMaximum = 1 << 20
    /// The maximum nesting depth of variables within the default values of other variables.
    package static let composeNestingMaximum = 16
    /// The maximum number of ports in the range of one `ports` entry.
    package static let composePortsMaximum = 256
}
