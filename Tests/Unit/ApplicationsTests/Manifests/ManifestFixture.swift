import Applications
import Yams

/// Manifests as text, and what a host answers that has everything.
enum ManifestFixture {
    static func documents(_ text: String, path: String = "/srv/app.yaml") throws -> [ComposeValue] {
        let source = ComposeSourceFile(path: path, directory: "/srv")
        let nodes = try Yams.compose_all(yaml: text, .basic)
        let values = nodes.map { value($0, source, 1) }
        if let error = nodes.error { throw error }
        return values
    }

    private static func value(_ node: Node, _ source: ComposeSourceFile, _ line: Int) -> ComposeValue {
        let line = node.mark?.line ?? line
        let content: ComposeValue.Content =
            switch node {
            case .scalar(let scalar):
                scalar.style == .plain && ["", "~", "null"].contains(scalar.string)
                    ? .null : .text(scalar.string, isPlain: scalar.style == .plain)
            case .sequence(let items): .list(items.map { value($0, source, line) })
            case .mapping(let pairs):
                .mapping(
                    pairs.map { key, item in
                        let place = key.mark?.line ?? line
                        return ComposeValue.Entry(
                            key: key.scalar?.string ?? "?", line: place, value: value(item, source, place))
                    })
            case .alias: .null
            }
        return ComposeValue(content, source: source, line: line)
    }

    static func plan(_ documents: [ComposeValue]) -> ManifestPlan {
        ManifestPlan(documents) { _, _, range in range.lowerBound }
    }

    static func plan(_ text: String) throws -> ManifestPlan { plan(try documents(text)) }
}
