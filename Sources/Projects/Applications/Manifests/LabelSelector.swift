// Selects objects by their labels.

struct LabelSelector: Hashable {
    enum Operator: String {
        case isOneOf = "In"
        case isNoneOf = "NotIn"
        case exists = "Exists"
        case isMissing = "DoesNotExist"
    }

    struct Requirement: Hashable {
        var label: String
        var way: Operator
        var values: [String]
    }

    /// All requirements must hold; without any, every object matches.
    var requirements: [Requirement] = []

    /// Parses a selector such as `{matchLabels: {app: web}, matchExpressions: […]}`.
    init(_ value: ComposeValue) throws(FileLineDiagnostic) {
        self.init(plain: value["matchLabels"])
        for item in value["matchExpressions"]?.items ?? [] {
            let label = try item["key"]?.requireString("key") ?? ""
            let word = try item["operator"]?.requireString("operator") ?? ""
            guard let way = Operator(rawValue: word) else {
                throw item.errorAtLocation(
                    "unknown operator \"\(word)\"", fix: "use In, NotIn, Exists or DoesNotExist")
            }
            let values = try item["values"]?.requireStrings("values") ?? []
            guard values.isEmpty == (way == .exists || way == .isMissing) else {
                throw item.errorAtLocation(
                    "\(label) \(word) has \(values.isEmpty ? "no" : "unexpected") values",
                    fix: values.isEmpty ? "add values: […]" : "remove values")
            }
            requirements.append(Requirement(label: label, way: way, values: values))
        }
    }

    /// Parses a plain label map such as `{app: web}`.
    init(plain value: ComposeValue?) {
        requirements = (value?.entries ?? []).map {
            Requirement(label: $0.key, way: .isOneOf, values: [$0.value.text ?? ""])
        }
    }

    var matchesAll: Bool { requirements.isEmpty }

    func matches(_ labels: [String: String]) -> Bool {
        requirements.allSatisfy { requirement in
            let value = labels[requirement.label]
            return switch requirement.way {
            case .isOneOf: value.map(requirement.values.contains) ?? false
            case .isNoneOf: !(value.map(requirement.values.contains) ?? false)
            case .exists: value != nil
            case .isMissing: value == nil
            }
        }
    }

    /// A description of the selector for use in messages.
    var displayText: String {
        requirements.map { requirement in
            switch requirement.way {
            case .isOneOf where requirement.values.count == 1: "\(requirement.label)=\(requirement.values[0])"
            case .exists: requirement.label
            case .isMissing: "no \(requirement.label)"
            case .isOneOf, .isNoneOf:
                "\(requirement.label) \(requirement.way.rawValue) (\(requirement.values.joined(separator: ", ")))"
            }
        }.joined(separator: ", ")
    }
}
