// The JSON and YAML output of `mesh compose config`. Both escape `$` as `$$`, so that the output is valid as a compose file.

import Applications
import HostSupport
import Yams

extension NormalizedComposeValue {
    package var json: JSON {
        switch self {
        case .null: .null
        case .text(let text): .text(text.replacing("$", with: "$$"))
        case .literal(let text): Bool(text).map(JSON.bool) ?? .number(text)
        case .list(let items): .list(items.map(\.json))
        case .mapping(let members): .object(members.map { JSON.Member(key: $0.key, value: $0.value.json) })
        }
    }

    package func yaml() throws -> String { try serialize(node: node, width: -1, allowUnicode: true) }

    private var node: Node {
        switch self {
        case .null: Node("null")
        case .text(let text): NormalizedComposeValue.stringNode(text.replacing("$", with: "$$"))
        case .literal(let text): Node(text)
        case .list(let items): Node(items.map(\.node))
        case .mapping(let members):
            Node(members.map { (NormalizedComposeValue.stringNode($0.key), $0.value.node) })
        }
    }

    /// Returns a YAML string node, quoted if the text would otherwise be parsed as another type.
    private static func stringNode(_ text: String) -> Node {
        Node(
            text, .implicit,
            Resolver.default.resolveTag(of: Node(text)) == .str && !text.isEmpty ? .any : .doubleQuoted)
    }
}
