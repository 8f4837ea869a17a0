// How mesh handles each field of a Kubernetes manifest. The table of these drives the reader, `mesh plan` and docs/reference/kubernetes-keys.md.

import Workloads

package struct ManifestField: Sendable {
    /// The content allowed below a field.
    package indirect enum Content: Sendable {
        /// Nothing that has a row of its own.
        case value
        /// These fields, in a mapping or in each mapping of a list.
        case fields([ManifestField])
        /// Like `fields`, but the field's own reader handles them.
        case own([ManifestField])

        var below: [ManifestField] {
            switch self {
            case .value: []
            case .fields(let fields), .own(let fields): fields
            }
        }
    }

    package typealias Reader = @Sendable (inout PodReader, ComposeValue) throws(FileNote) -> Void

    package let name: String
    /// How the field is handled, unless its value says otherwise.
    package let fate: ComposeKey.Fate
    /// How the field is implemented, if that needs explaining.
    package let explanation: String
    package let content: Content
    /// Reads the field's value into a workload.
    let read: Reader?

    init(
        _ name: String, _ fate: ComposeKey.Fate = .asWritten, _ explanation: String = "",
        _ content: Content = .value, read: Reader? = nil
    ) {
        self.name = name
        self.fate = fate
        self.explanation = explanation
        self.content = content
        self.read = read
    }

    /// Fields that share a fate.
    static func all(_ names: String..., fate: ComposeKey.Fate = .asWritten) -> [ManifestField] {
        names.map { ManifestField($0, fate) }
    }
}

// MARK: - Fields that aren't there

extension ManifestField {
    /// The verdict on a field that has no row.
    ///
    /// - Parameter whole: all fields of the object, to find where it belongs.
    static func unknown(
        _ entry: ComposeValue.Entry, among fields: [ManifestField], of whole: [ManifestField]
    ) -> ComposeKey.Fate {
        let what = "unknown field \(entry.key)"
        if let near = SpellingSuggestion.nearest(to: entry.key, among: fields.map(\.name)) {
            return .refused(what, fix: "did you mean \(near)?")
        }
        if let location = place(of: entry.key, in: whole) {
            return .refused(what, fix: "it belongs in \(location): check its indentation")
        }
        return .refused(what, fix: "remove it, or correct apiVersion if another version has it")
    }

    /// `spec.template.spec`, for `containers`; nil where no field is called so, or several are.
    private static func place(of name: String, in fields: [ManifestField]) -> String? {
        var locations: [String] = []
        func search(_ fields: [ManifestField], _ path: String) {
            for field in fields {
                if field.name == name, !path.isEmpty { locations.append(path) }
                search(field.content.below, path.isEmpty ? field.name : "\(path).\(field.name)")
            }
        }
        search(fields, "")
        guard let least = locations.map(\.count).min() else { return nil }
        return locations.first { $0.count == least }
    }
}

// MARK: - For the documentation

extension ManifestField {
    /// A row of docs/reference/kubernetes-keys.md.
    package struct Line: Sendable {
        /// `containers.ports.hostPort`
        package let path: String
        package let field: ManifestField
    }

    package static func lines(_ fields: [ManifestField], below path: String = "") -> [Line] {
        fields.flatMap { field -> [Line] in
            let own = path.isEmpty ? field.name : "\(path).\(field.name)"
            return [Line(path: own, field: field)] + lines(field.content.below, below: own)
        }
    }
}
