/// A text table with aligned columns, two spaces apart.
package struct Table {
    enum Alignment { case left, right }

    private let columns: [(title: String, alignment: Alignment)]
    private var rows: [[String]] = []

    /// Creates a table. A title that begins with `>` marks a right-aligned column of numbers.
    package init(_ titles: [String]) {
        columns = titles.map {
            $0.hasPrefix(">") ? (String($0.dropFirst()), .right) : ($0, .left)
        }
    }

    package mutating func addRow(_ cells: [String]) { rows.append(cells.map(Table.sanitized)) }

    package var text: String {
        let all = [columns.map(\.title)] + rows
        let widths = columns.indices.map { column in all.map { $0[column].count }.max() ?? 0 }
        return all.map { row in
            let line = row.indices.map { index in
                let space = String(repeating: " ", count: widths[index] - row[index].count)
                return columns[index].alignment == .left ? row[index] + space : space + row[index]
            }
            return line.joined(separator: "  ").trimmingEnd + "\n"
        }.joined()
    }

    /// Like `sanitized`, but preserves the newlines of a multi-line text.
    package static func sanitizedLines(_ text: String) -> String {
        text.unicodeScalars.split(separator: "\n", omittingEmptySubsequences: false).map {
            sanitized(String($0))
        }.joined(separator: "\n")
    }

    /// Replaces control characters with `?`, so that names and versions from peers can't send control codes to the terminal.
    package static func sanitized(_ text: String) -> String {
        String(
            String.UnicodeScalarView(
                text.unicodeScalars.map {
                    switch $0.properties.generalCategory {
                    case .control, .format, .lineSeparator, .paragraphSeparator, .surrogate: "?"
                    default: $0
                    }
                }))
    }
}

extension String {
    fileprivate var trimmingEnd: String {
        var text = self[...]
        while text.last == " " { text.removeLast() }
        return String(text)
    }
}
