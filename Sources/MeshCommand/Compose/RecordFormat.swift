// The values of `--format` for lists: a table, JSON, or a template of plain fields such as `{{.Service}} {{.State}}`.

import HostSupport

struct RecordFormat {
    private enum Part {
        case text(String)
        case field(String)
    }

    private let isJSON: Bool
    /// Nil for the usual table.
    private var parts: [Part]?

    /// - Parameter fields: the names that a template may use.
    init(_ text: String?, fields: [String]) throws(CommandError) {
        isJSON = text == "json" || text?.filter { $0 != " " } == "{{json.}}"
        guard let text, !isJSON, !["", "table", "pretty"].contains(text) else { return }
        let refusal = CommandError(
            "--format \(text) isn't supported",
            fix: "use json, or plain fields such as {{.Name}}; there are \(fields.joined(separator: ", "))")
        let pieces: [Substring] = text.replacing("\\t", with: "\t").replacing("\\n", with: "\n").split(
            separator: "{{", omittingEmptySubsequences: false)
        guard pieces.count > 1, !text.hasPrefix("table") else { throw refusal }
        var found: [Part] = [.text(String(pieces[0]))]
        for piece in pieces.dropFirst() {
            guard let end = piece.firstRange(of: "}}"),
                case let name = piece[..<end.lowerBound].filter({ $0 != " " }),
                name.hasPrefix("."), fields.contains(String(name.dropFirst()))
            else { throw refusal }
            found += [.field(String(name.dropFirst())), .text(String(piece[end.upperBound...]))]
        }
        parts = found
    }

    /// - Parameters:
    ///   - columns: the title and the field of each column of the table.
    ///   - isArray: whether JSON is one array, instead of an object on each line.
    func text(of records: [JSON], columns: KeyValuePairs<String, String>, isArray: Bool = false) -> String {
        func cell(_ value: JSON) -> String { value.text ?? value.description }
        if isJSON { return (isArray ? [.list(records)] : records).map { "\($0)\n" }.joined() }
        guard let parts else {
            var table = Table(columns.map(\.key))
            for record in records { table.add(columns.map { cell(record[$0.value]) }) }
            return table.text
        }
        return records.map { record in
            parts.map { part -> String in
                switch part {
                case .text(let text): text
                case .field(let name): cell(record[name])
                }
            }.joined() + "\n"
        }.joined()
    }
}
