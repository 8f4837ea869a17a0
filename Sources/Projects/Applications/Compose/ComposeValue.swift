// A value of a compose file, with the place where it stands. Readers of YAML make them; nothing here knows YAML.

import Primitives
import Workloads

/// A file of a project.
package final class ComposeSource: Sendable {
    /// As messages name it.
    package let path: String
    /// The base directory of the file's relative paths.
    package let directory: String

    package init(path: String, directory: String) {
        self.path = path
        self.directory = directory
    }

    /// The path with the directory before it where it doesn't begin at the root, and without `.` and `..`.
    func whole(_ path: String, home: String) -> String {
        MountRoles.whole(path == "~" || path.hasPrefix("~/") ? home + path.dropFirst() : path, in: directory)
    }
}

package final class ComposeValue: Sendable {
    package enum Content: Sendable {
        case null
        /// `isPlain`: written without quotes.
        case text(String, isPlain: Bool)
        case list([ComposeValue])
        case mapping([Entry])
    }

    package struct Entry: Sendable {
        package let key: String
        /// Where the key stands, which is mostly where its value does.
        package let line: Int
        package let value: ComposeValue

        package init(key: String, line: Int, value: ComposeValue) {
            self.key = key
            self.line = line
            self.value = value
        }
    }

    /// How the value merges with an earlier file's value.
    package enum Joining: Sendable {
        case usual
        /// `!reset`: removes the earlier value.
        case reset
        /// `!override`: replaces the earlier value.
        case override
    }

    package let content: Content
    package let joining: Joining
    package let source: ComposeSource
    /// From 1.
    package let line: Int
    /// The positions of the keys of a long mapping.
    private let positions: [String: Int]?

    package init(_ content: Content, joining: Joining = .usual, source: ComposeSource, line: Int) {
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

    /// The same place with other content.
    func with(_ content: Content) -> ComposeValue {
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

    /// The same mapping with this value for the key; without the key for nil.
    func setting(_ key: String, to value: ComposeValue?) -> ComposeValue {
        var entries = entries
        let index = entries.firstIndex { $0.key == key }
        switch (index, value) {
        case (let index?, let value?):
            entries[index] = Entry(key: key, line: entries[index].line, value: value)
        case (let index?, nil): entries.remove(at: index)
        case (nil, let value?): entries.append(Entry(key: key, line: value.line, value: value))
        case (nil, nil): break
        }
        return with(.mapping(entries))
    }

    /// A text in the same place, which the file implies.
    func implying(_ text: String) -> ComposeValue {
        ComposeValue(.text(text, isPlain: false), source: source, line: line)
    }

    /// A mapping in the same place, which the file implies.
    func implying(_ pairs: KeyValuePairs<String, ComposeValue>) -> ComposeValue {
        ComposeValue(
            .mapping(pairs.map { Entry(key: $0, line: line, value: $1) }), source: source, line: line)
    }

    /// The entries of a list; anything else is a list of one, and nothing is none.
    var items: [ComposeValue] {
        switch content {
        case .list(let items): items
        case .null: []
        case .text, .mapping: [self]
        }
    }

    /// `[A=1, B]` as `{A: 1, B: }`.
    ///
    /// - Parameter separators: what may stand between a name and its value; empty for a list of names.
    func pairs(separators: String = "=") throws(FileNote) -> [Entry] {
        if case .mapping(let entries) = content { return entries }
        var found: [Entry] = []
        for item in items where !item.isNull {
            let text = try item.entry(joint: String(separators.prefix(1)))
            guard let end = text.firstIndex(where: { separators.contains($0) }) else {
                found.append(Entry(key: text, line: item.line, value: item.with(.null)))
                continue
            }
            let value = String(text[text.index(after: end)...])
            found.append(
                Entry(
                    key: String(text[..<end]), line: item.line,
                    value: item.with(.text(value, isPlain: false))))
        }
        return found
    }

    /// An entry of a list of texts. After a colon and a blank, YAML makes a mapping of `- A: b`.
    ///
    /// - Parameter joint: what stands between a name and its value in this list; empty where names alone stand there; nil
    ///   for any text.
    func entry(joint: String?) throws(FileNote) -> String {
        if let text { return text }
        guard case .mapping(let entries) = content, entries.count == 1, let name = entries.first?.key else {
            throw note(
                "expected a string in this list, but found \(spelling)",
                fix: "write one string after each dash")
        }
        let isAlone = entries[0].value.isNull
        let fix =
            switch joint {
            case nil: "put the whole entry in quotes"
            case ""?: isAlone ? "write \(name), without a colon" : "remove the dashes before the names"
            case let joint?: "write \(name)\(joint)…, without a space"
            }
        throw note("\"\(name.prefix(80)):\" starts a mapping in a list of strings", fix: fix)
    }

    /// Whether an entry of ports or volumes is `8080: 80`, where `8080:80` is meant.
    func isSplit(unless known: Set<String>) -> Bool {
        entries.count == 1 && !known.contains(entries[0].key)
    }

    /// Describes the value for a message: its kind, and its content if that is short.
    var spelling: String {
        switch content {
        case .null: "nothing"
        case .text(let text, _): "\"\(text.prefix(80))\""
        case .list: "a list"
        case .mapping: "a mapping"
        }
    }

    func note(_ what: String, fix: String) -> FileNote { note(ConfigurationError(what, fix: fix)) }

    func note(_ error: ConfigurationError) -> FileNote { FileNote(line, error, file: source.path) }

    // MARK: Checked readings

    /// A text, number or truth value, as it is written.
    func string(_ key: String) throws(FileNote) -> String {
        guard let text else {
            throw note(
                "\(key) must be a single value, but is \(spelling)", fix: "write one value after the key")
        }
        return text
    }

    /// Reads one text or a list of them.
    ///
    /// - Parameter joint: as `entry` has it.
    func strings(_ key: String, joint: String? = nil) throws(FileNote) -> [String] {
        var texts: [String] = []
        for item in items {
            if case .list = content, !item.isNull { _ = try item.entry(joint: joint) }
            texts.append(try item.string(key))
        }
        return texts
    }

    func flag(_ key: String) throws(FileNote) -> Bool {
        switch try string(key).lowercased() {
        case "true", "yes", "on", "y", "1": return true
        case "false", "no", "off", "n", "0", "": return false
        case let text: throw note("\(key) \"\(text)\" is neither true nor false", fix: "write true or false")
        }
    }

    /// Runs a grammar of mesh's own, whose errors get this value's location.
    func checked<Value>(_ body: () throws(ConfigurationError) -> Value) throws(FileNote) -> Value {
        do throws(ConfigurationError) { return try body() } catch { throw note(error) }
    }

    /// Bytes: `512m`, `1.5gb`, `1073741824`.
    func bytes(_ key: String) throws(FileNote) -> UInt64 {
        let text = try string(key)
        guard let bytes = ConfigurationGrammar.bytes(text), bytes <= 0x1p60 else {
            throw note("\(key) \"\(text)\" is not a valid size", fix: "use a size such as 512m or 2g")
        }
        return UInt64(bytes)
    }
}

extension Limits {
    /// The size limit for one file.
    package static let composeFileBytesMaximum = 1 << 20
    /// Values of one file, each use of an anchor counted.
    package static let composeValuesMaximum = 100_000
    package static let composeDepthMaximum = 32
    /// Files that one project consists of.
    package static let composeFilesMaximum = 100
    /// Times that files are included, each way to a file counted.
    package static let composeInclusionsMaximum = 500
    /// A text once its variables are replaced.
    package static let composeTextBytesMaximum = 1 << 20
    /// Defaults of variables in defaults of variables.
    package static let composeNestingMaximum = 16
    /// Ports of one entry's range.
    package static let composePortsMaximum = 256
}
