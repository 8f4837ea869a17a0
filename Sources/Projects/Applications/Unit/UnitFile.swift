// The lines of a systemd unit, by section (systemd.syntax(7)), with those of its drop-ins after them.
//
// Lines are counted on from one file to the next, so that one number says where a value stands.

import Primitives

package struct UnitFile {
    package struct Entry: Hashable, Sendable {
        package let section: String
        package let key: String
        package let value: String
        /// From 1: where it begins.
        package let line: Int
    }

    package private(set) var entries: [Entry] = []
    private var lineCount = 0
    /// Drop-ins, and the number of lines before each.
    private var dropIns: [(file: String, linesBefore: Int)] = []

    package init() {}

    /// - Parameter dropIn: the file's name, where it adds to the unit.
    package mutating func add(_ text: String, dropIn: String? = nil) throws(FileNote) {
        if let dropIn { dropIns.append((dropIn, lineCount)) }
        var section = ""
        var pending: (text: String, line: Int)?
        // Lines may have any ending: CRLF is a single `Character`.
        for line in text.lines {
            lineCount += 1
            let start = line.drop { $0.isWhitespace }
            // Comments may stand between the parts of one value.
            if start.hasPrefix("#") || start.hasPrefix(";") { continue }
            let joined = (pending.map { $0.text + " " } ?? "") + (pending == nil ? start : line)
            let number = pending?.line ?? lineCount
            pending = nil
            if joined.hasSuffix("\\") {
                pending = (String(joined.dropLast()), number)
                continue
            }
            try take(joined, number, &section)
        }
        if let pending { try take(pending.text, pending.line, &section) }
    }

    private mutating func take(_ text: String, _ line: Int, _ section: inout String) throws(FileNote) {
        let trimmed = UnitFile.trimmed(text[...])
        if trimmed.isEmpty { return }
        if trimmed.hasPrefix("["), trimmed.hasSuffix("]") {
            section = UnitKeys.spelled(section: UnitFile.trimmed(trimmed.dropFirst().dropLast()))
            return
        }
        guard let equals = trimmed.firstIndex(of: "="), !section.isEmpty else {
            throw FileNote(
                line, "\"\(trimmed.prefix(80))\" is neither a section nor KEY=VALUE inside a section",
                fix: "correct it")
        }
        let key = UnitKeys.spelled(key: UnitFile.trimmed(trimmed[..<equals]), in: section)
        let value = String(UnitFile.trimmed(trimmed[trimmed.index(after: equals)...]))
        // Decoding puts U+FFFD in place of bytes that aren't UTF-8.
        guard !value.contains("\u{FFFD}") || !UnitKeys.taken.contains(key) else {
            throw FileNote(line, "\(key) isn't in UTF-8", fix: "save the file as UTF-8")
        }
        entries.append(Entry(section: section, key: key, value: value, line: line))
    }

    private static func trimmed(_ text: Substring) -> Substring {
        var text = text.drop { $0.isWhitespace }
        while let last = text.last, last.isWhitespace { text.removeLast() }
        return text
    }

    /// The note with the file that its line stands in.
    func placed(_ note: FileNote) -> FileNote {
        guard let dropIn = dropIns.last(where: { $0.linesBefore < note.line }) else { return note }
        return FileNote(note.line - dropIn.linesBefore, note.error, file: dropIn.file)
    }

    /// The values of a key that may stand several times; an empty one takes those before it away.
    package func list(_ section: String, _ key: String) -> [Entry] {
        entries.reduce(into: []) { found, entry in
            guard entry.section == section, entry.key == key else { return }
            if entry.value.isEmpty { found = [] } else { found.append(entry) }
        }
    }

    /// The last value of a key; nil where there is none.
    package func last(_ section: String, _ key: String) -> Entry? { list(section, key).last }
}
