// Describes how mesh handles one field of a Kubernetes manifest. The table of all fields drives the parser, `mesh plan` and
// docs/reference/kubernetes-keys.md.

import Workloads

package struct ManifestField: Sendable {
    /// The content allowed below a field.
    package indirect enum NestedContent: Sendable {
        /// A plain value: the field table describes no fields below it.
        case value
        /// A mapping with these fields, or a list of such mappings.
        case fields([ManifestField])
        /// A mapping with these fields. Unlike with the case `fields`, the parent field's `read` function processes the nested
        /// fields itself.
        case own([ManifestField])

        var nestedFields: [ManifestField] {
            switch self {
            case .value: []
            case .fields(let fields), .own(let fields): fields
            }
        }
    }

    package typealias Reader = @Sendable (inout PodReader, ComposeValue) throws(FileLineDiagnostic) -> Void

    package let name: String
    /// How mesh handles the field by default. A specific value may be handled differently.
    package let fate: ComposeKey.Handling
    /// How the field is implemented, if that needs explaining.
    package let explanation: String
    package let content: NestedContent
    /// Reads the field's value into a workload.
    let read: Reader?

    init(
        _ name: String, _ fate: ComposeKey.Handling = .asWritten, _ explanation: String = "",
        _ content: NestedContent = .value, read: Reader? = nil
    ) {
        self.name = name
        self.fate = fate
        self.explanation = explanation
        self.content = content
        self.read = read
    }

    /// Returns a field for each of `names`, all handled in the same way.
    static func makeFields(_ names: String..., fate: ComposeKey.Handling = .asWritten) -> [ManifestField] {
        names.map { ManifestField($0, fate) }
    }
}

// MARK: - Unknown fields

extension ManifestField {
    /// Returns the error for a field that isn't in the table, with a suggested fix.
    ///
    /// - Parameter whole: all fields of the object, searched to suggest where the field belongs.
    static func unknownFieldRejection(
        _ entry: ComposeValue.Entry, among fields: [ManifestField], of whole: [ManifestField]
    ) -> ComposeKey.Handling {
        let what = "unknown field \(entry.key)"
        if let near = SpellingSuggestion.closestMatch(to: entry.key, in: fields.map(\.name)) {
            return .refused(what, fix: "did you mean \(near)?")
        }
        if let location = parentPath(of: entry.key, in: whole) {
            return .refused(what, fix: "it belongs in \(location): check its indentation")
        }
        return .refused(what, fix: "remove it, or correct apiVersion if another version has it")
    }

    /// Returns the shortest path under which a nested field `name` is valid, such as `spec.template.spec` for `containers`, or
    /// nil if there is none.
    private static func parentPath(of name: String, in fields: [ManifestField]) -> String? {
        var locations: [String] = []
        func collectParentPaths(_ fields: [ManifestField], _ path: String) {
            for field in fields {
                if field.name == name, !path.isEmpty { locations.append(path) }
                collectParentPaths(
                    field.content.nestedFields, path.isEmpty ? field.name : "\(path).\(field.name)")
            }
        }
        collectParentPaths(fields, "")
        guard let least = locations.map(\.count).min() else { return nil }
        return locations.first { $0.count == least }
    }
}

// MARK: - Generating the documentation

extension ManifestField {
    /// A row of docs/reference/kubernetes-keys.md.
    package struct DocumentationRow: Sendable {
        /// The field's path, such as `containers.ports.hostPort`.
        package let path: String
        package let field: ManifestField
    }

    package static func documentationRows(_ fields: [ManifestField], below path: String = "")
        -> [DocumentationRow]
    {
        fields.flatMap { field -> [DocumentationRow] in
            let own = path.isEmpty ? field.name : "\(path).\(field.name)"
            return [DocumentationRow(path: own, field: field)]
                + documentationRows(field.content.nestedFields, below: own)
        }
    }
}
