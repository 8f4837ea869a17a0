// The entries of a systemd unit file (systemd.syntax(7)), followed by those of its drop-ins.
//
// Line numbers continue from one file to the next, so that a single number identifies both the file and the line.

import Primitives

package struct SystemdUnitFile {
    package struct Entry: Hashable, Sendable {
        package let section: String
        package let key: String
        package let value: String
        /// The number of the entry's first line, starting at 1.
        package let line: Int
    }

    package private(set) var entries: [Entry] = []
    private var lineCount = 0
    /// Each drop-in file, with the total number of lines in the files that precede it.
    private var dropIns: [(file: String, linesBefore: Int)] = []

    package init() {}

    /// Parses `text` and appends its entries.
    ///
    /// - Parameter dropIn: the drop-in's path, or nil for the unit file itself.
    package mutating func appendEntries(parsing text: String, dropIn: String? = nil)
        throws(FileLineDiagnostic)
    {
        if let dropIn { dropIns.append((dropIn, lineCount)) }
        var section = ""
        var pending: (text: String, line: Int)?
        // `lines` accepts any line ending, including CRLF, which Swift treats as a single `Character`.
        for line in text.lines {
            lineCount += 1
            let start = line.drop { $0.isWhitespace }
            // Skip comments, which may appear even between the continuation lines of a value.
            if start.hasPrefix("#") || start.hasPrefix(";") { continue }
            let joined = (pending.map { $0.text + " " } ?? "") + (pending == nil ? start : line)
            let number = pending?.line ?? lineCount
            pending = nil
            if joined.hasSuffix("\\") {
                pending = (String(joined.dropLast()), number)
                continue
            }
            try parseLine(joined, number, &section)
        }
        if let pending { try parseLine(pending.text, pending.line, &section) }
    }

    private mutating func parseLine(_ text: String, _ line: Int, _ section: inout String)
        throws(FileLineDiagnostic)
    {
        let trimmed = SystemdUnitFile.trimmed(text[...])
        if trimmed.isEmpty { return }
        if trimmed.hasPrefix("["), trimmed.hasSuffix("]") {
            section = SystemdUnitKeyClassifier.canonicalSpelling(
                section: SystemdUnitFile.trimmed(trimmed.dropFirst().dropLast()))
            return
        }
        guard let equals = trimmed.firstIndex(of: "="), !section.isEmpty else {
            throw FileLineDiagnostic(
                line, "\"\(trimmed.prefix(80))\" is neither a section nor KEY=VALUE inside a section",
                fix: "correct it")
        }
        let key = SystemdUnitKeyClassifier.canonicalSpelling(
            key: SystemdUnitFile.trimmed(trimmed[..<equals]), in: section)
        let value = String(SystemdUnitFile.trimmed(trimmed[trimmed.index(after: equals)...]))
        // Detect invalid UTF-8 by the replacement character U+FFFD, which decoding has inserted.
        guard !value.contains("\u{FFFD}") || !SystemdUnitKeyClassifier.taken.contains(key) else {
            throw FileLineDiagnostic(line, "\(key) isn't in UTF-8", fix: "save the file as UTF-8")
        }
        entries.append(Entry(section: section, key: key, value: value, line: line))
    }

    private static func trimmed(_ text: Substring) -> Substring {
        var text = text.drop { $0.isWhitespace }
        while let last = text.last, last.isWhitespace { text.removeLast() }
        return text
    }

    /// Converts the line number of `note`, which counts across all files, to a drop-in file and a line within that file. Returns
    /// `note` unchanged if it refers to the unit file itself.
    func resolvingLocation(_ note: FileLineDiagnostic) -> FileLineDiagnostic {
        guard let dropIn = dropIns.last(where: { $0.linesBefore < note.line }) else { return note }
        return FileLineDiagnostic(note.line - dropIn.linesBefore, note.error, file: dropIn.file)
    }

    /// Returns the entries of a repeatable key. An empty value resets the list.
    package func effectiveEntries(section: String, key: String) -> [Entry] {
        entries.reduce(into: []) { found, entry in
            guard entry.section == section, entry.key == key else { return }
            if entry.value.isEmpty { found = [] } else { found.append(entry) }
        }
    }

    /// Returns the last entry of a key, or nil if the key isn't set or was reset by an empty value.
    package func lastEntry(_ section: String, _ key: String) -> Entry? {
        effectiveEntries(section: section, key: key).last
    }
}
