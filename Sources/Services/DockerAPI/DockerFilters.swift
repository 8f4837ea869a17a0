// The `filters` parameter of list and event requests: `{"label": ["a=b"]}`, or `{"label": {"a=b": true}}`. Does no I/O.

import HostSupport
import Orders
import Workloads

struct DockerFilters: Equatable {
    private(set) var values: [String: [String]] = [:]

    static let ofContainers: Set<String> = [
        "id", "name", "label", "status", "health", "ancestor", "network", "exited",
    ]
    static let ofEvents: Set<String> = ["type", "event", "container", "label", "image"]

    init(values: [String: [String]]) { self.values = values }

    init(_ text: String?, known: Set<String>) throws(CommandError) {
        guard let text, !text.isEmpty else { return }
        guard case .object(let members)? = JSON(parsing: Array(text.utf8)) else {
            throw CommandError("the filters aren't a JSON object", fix: "use the form {\"label\": [\"a=b\"]}")
        }
        for member in members {
            guard known.contains(member.key) else {
                throw CommandError(
                    "unknown filter \(member.key)",
                    fix: "use \(known.sorted().joined(separator: ", "))")
            }
            var wanted = member.value.list.compactMap(\.text)
            if case .object(let flags) = member.value { wanted = flags.map(\.key) }
            if !wanted.isEmpty { values[member.key] = wanted }
        }
    }

    /// Whether the filters select by state, and so include containers that aren't running.
    var filtersByState: Bool { values["status"] != nil || values["exited"] != nil }

    /// Returns whether a container matches all label filters, and at least one value of each other filter.
    ///
    /// - Parameter action: the action of the event that is being filtered, if any.
    func matchesContainer(_ container: DockerContainer, action: String = "") -> Bool {
        values.allSatisfy { key, wanted in
            let fits = { (value: String) in DockerFilters.matchesFilter(container, action, key, value) }
            return key == "label" ? wanted.allSatisfy(fits) : wanted.contains(where: fits)
        }
    }

    private static func matchesFilter(
        _ container: DockerContainer, _ action: String, _ key: String, _ value: String
    )
        -> Bool
    {
        switch key {
        case "id": container.id.hasPrefix(value)
        case "name":
            matchesNamePattern(container.name, value) || matchesNamePattern("/" + container.name, value)
        case "container": container.id.hasPrefix(value) || container.name == value
        case "label": container.labels.contains { value == $0.key || value == "\($0.key)=\($0.value)" }
        case "status": container.state.rawValue == value
        case "health": (container.health?.rawValue ?? "none") == value
        case "exited": container.state == .exited && "\(container.exitCode)" == value
        case "ancestor", "image": container.image == value || container.image.hasPrefix(value + ":")
        case "network": container.network == value || container.networkID == value
        case "type": value == "container"
        default: action == value || action.hasPrefix(value + ":")
        }
    }

    /// Returns whether `pattern` matches part of `name`. Of Docker's regular expression syntax only `^`, `^/?` and `$` are
    /// supported, so that a client's pattern can't keep a host CPU busy.
    private static func matchesNamePattern(_ name: String, _ pattern: String) -> Bool {
        let begins = pattern.hasPrefix("^")
        let ends = pattern.hasSuffix("$")
        let part = pattern.dropFirst(pattern.hasPrefix("^/?") ? 3 : begins ? 1 : 0).dropLast(ends ? 1 : 0)
        if begins { return ends ? name == part : name.hasPrefix(part) }
        return ends ? name.hasSuffix(part) : part.isEmpty || name.contains(part)
    }
}
