// The values of `--format` for lists: a table, JSON, or a template of fields such as `table {{.Service}}\t{{.State}}`.

import HostSupport

struct ListOutputFormat {
    private enum TemplatePart {
        case text(String)
        case field(String, isJSON: Bool)
    }

    /// docker's column titles for the fields whose title isn't simply the field name in capitals.
    private static let titles: [String: String] = [
        "ID": "CONTAINER ID", "CreatedAt": "CREATED AT",
    ]

    private let isJSON: Bool
    private var isTable: Bool = false
    /// The template's parts, grouped into tab-separated cells. Nil for the default table.
    private var cells: [[TemplatePart]]?

    /// - Parameter fields: the field names that a template may use.
    init(_ text: String?, fields: [String]) throws(CommandError) {
        isJSON = text == "json" || text?.filter { $0 != " " } == "{{json.}}"
        guard let text, !isJSON, !["", "table", "pretty"].contains(text) else { return }
        isTable = text.hasPrefix("table")
        let template: String = isTable ? String(text.dropFirst("table".count).drop { $0 == " " }) : text
        let found: [[TemplatePart]?] = template.replacing("\\t", with: "\t").replacing("\\n", with: "\n")
            .split(separator: "\t", omittingEmptySubsequences: false)
            .map { ListOutputFormat.parseTemplate($0, fields: fields) }
        guard template.contains("{{"), found.allSatisfy({ $0 != nil }) else {
            throw CommandError(
                "--format \(text) isn't supported",
                fix: "use json, or fields such as {{.Name}}; the fields are \(fields.joined(separator: ", "))"
            )
        }
        cells = found.compactMap { $0 }
    }

    /// Parses a template into text and fields. Returns nil if a `{{ }}` action is unterminated, names an unknown field, or is
    /// neither `.FIELD` nor `json .FIELD`.
    private static func parseTemplate(_ template: Substring, fields: [String]) -> [TemplatePart]? {
        let pieces: [Substring] = template.split(separator: "{{", omittingEmptySubsequences: false)
        var parts: [TemplatePart] = [.text(String(pieces.first ?? ""))]
        for piece in pieces.dropFirst() {
            guard let end = piece.firstRange(of: "}}"),
                case let words = piece[..<end.lowerBound].split(separator: " "),
                words.count == (words.first == "json" ? 2 : 1),
                let field = fields.first(where: { words.last == ".\($0)" })
            else { return nil }
            parts += [.field(field, isJSON: words.count == 2), .text(String(piece[end.upperBound...]))]
        }
        return parts
    }

    /// Formats the records.
    ///
    /// - Parameters:
    ///   - columns: the title and the field of each column of the default table.
    ///   - isArray: whether JSON output is one array, instead of one object per line.
    func formatRecords(
        _ records: [JSON], defaultColumns columns: KeyValuePairs<String, String>,
        asJSONArray isArray: Bool = false
    ) -> String {
        if isJSON { return (isArray ? [.list(records)] : records).map { "\($0)\n" }.joined() }
        let shown: [[TemplatePart]] = cells ?? columns.map { [.field($0.value, isJSON: false)] }
        func renderRow(_ value: (_ field: String, _ isJSON: Bool) -> String) -> [String] {
            shown.map { cell in
                cell.map { part -> String in
                    switch part {
                    case .text(let text): text
                    case .field(let name, let isJSON): value(name, isJSON)
                    }
                }.joined()
            }
        }
        let rows: [[String]] = records.map { record in
            renderRow { name, isJSON in (isJSON ? nil : record[name].text) ?? record[name].description }
        }
        guard isTable || cells == nil else { return rows.map { $0.joined(separator: "\t") + "\n" }.joined() }
        var table = Table(
            renderRow { name, _ in
                columns.first { $0.value == name }?.key ?? ListOutputFormat.titles[name] ?? name.uppercased()
            })
        for cells in rows { table.addRow(cells) }
        return table.text
    }
}
