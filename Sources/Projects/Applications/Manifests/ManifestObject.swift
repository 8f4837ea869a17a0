// A Kubernetes object as read from a manifest, with its kind, name and labels, before any conversion.

import Primitives

package struct ManifestObject: Sendable {
    package let kind: ManifestKind
    package let name: String
    /// The object's namespace, or the default namespace for the files if it specifies none.
    package let namespace: String
    let labels: [String: String]
    let value: ComposeValue

    /// The kind and name as shown in messages, such as `Deployment/web`.
    package var title: String { "\(kind.rawValue)/\(name)" }
    package var line: Int { value["kind"]?.line ?? value.line }
    var spec: ComposeValue? { value["spec"] }

    /// The spec of a Job, or of a CronJob's job template.
    var jobSpec: ComposeValue? { kind == .cronJob ? spec?["jobTemplate"]?["spec"] : spec }

    /// The object's Pod template, with its metadata and spec. For a Pod, the object itself.
    var pod: ComposeValue? {
        switch kind {
        case .pod: value
        case .cronJob: value["spec"]?["jobTemplate"]?["spec"]?["template"]
        default: value["spec"]?["template"]
        }
    }

    /// The labels of the object's Pods, which selectors match against.
    var podLabels: [String: String] { ManifestObject.stringDictionary(pod?["metadata"]?["labels"]) }

    /// Converts a mapping of scalars to a dictionary of strings.
    static func stringDictionary(_ value: ComposeValue?) -> [String: String] {
        Dictionary(
            (value?.entries ?? []).map { ($0.key, $0.value.text ?? "") },
            uniquingKeysWith: { _, last in last })
    }
}

/// All Kubernetes objects in the files, and the findings about documents that aren't valid, supported objects.
package struct ManifestObjects: Sendable {
    package private(set) var all: [ManifestObject] = []
    private(set) var findings: [ComposeFinding] = []
    private let namespace: String

    /// - Parameters:
    ///   - documents: the YAML documents of all files, in order.
    ///   - namespace: the namespace for objects that don't specify one.
    package init(_ documents: [ComposeValue], namespace: String = "default") {
        self.namespace = namespace
        for document in documents where !document.isNull { addDocument(document, depth: 0) }
    }

    /// Returns whether a YAML document is a Kubernetes manifest.
    package static func isManifest(_ value: ComposeValue) -> Bool {
        value["mesh"] == nil && value["apiVersion"] != nil && value["kind"] != nil
    }

    private mutating func addDocument(_ value: ComposeValue, depth: Int) {
        guard case .mapping(let entries) = value.content else {
            return addRejection(
                value, key: "document",
                problem: "a document must be a mapping, but is \(value.diagnosticDescription)",
                fix: "start it with apiVersion: and kind:"
            )
        }
        guard let word = value["kind"]?.text else {
            return addRejection(
                value, key: "document", problem: "the document has no kind",
                fix: "add its kind, such as kind: Deployment")
        }
        if word == "List" || word.hasSuffix("List") && value["items"] != nil {
            guard depth < Limits.manifestListsMaximum else {
                return addRejection(
                    value, key: word, problem: "lists are nested too deeply",
                    fix: "write the objects as separate documents")
            }
            for item in value["items"]?.items ?? [] { addDocument(item, depth: depth + 1) }
            return
        }
        let version = value["apiVersion"]?.text ?? ""
        let line = entries.first { $0.key == "kind" }?.line ?? value.line
        guard let kind = ManifestKind(rawValue: word) else {
            return addFinding(
                value, line, "\(word)/\(value["metadata"]?["name"]?.text ?? "")",
                ManifestKind.handling(ofUnsupportedKind: word, apiVersion: version))
        }
        let name = value["metadata"]?["name"]?.text ?? ""
        guard !name.isEmpty else {
            let isGenerated = value["metadata"]?["generateName"] != nil
            return addRejection(
                value, key: word,
                problem: isGenerated ? "generateName isn't supported" : "the object has no name",
                fix: "add metadata: {name: …}")
        }
        let object = ManifestObject(
            kind: kind, name: name, namespace: value["metadata"]?["namespace"]?.text ?? namespace,
            labels: ManifestObject.stringDictionary(value["metadata"]?["labels"]), value: value)
        if let twin = all.first(where: {
            $0.kind == kind && $0.name == name && $0.namespace == object.namespace
        }) {
            return addFinding(
                value, line, object.title,
                .refused(
                    "\(object.title) is also in \(twin.value.source.path), line \(twin.line)",
                    fix: "remove or rename one of them"))
        }
        switch kind.support(of: version) {
        case .current: break
        case .earlier(let current):
            addFinding(
                value, line, "\(object.title).apiVersion", .otherwise("\(version) is read as \(current)"))
        case .unknown(let current):
            return addFinding(
                value, line, "\(object.title).apiVersion",
                .refused(
                    version.isEmpty ? "\(word) has no apiVersion" : "\(word) has no version \(version)",
                    fix: "write apiVersion: \(current)"))
        }
        rejectListsInMappingFields(value, object)
        all.append(object)
    }

    /// The fields that must be YAML mappings. A list in such a field would be read as an empty mapping. A Kubernetes policy with
    /// that mistake would select either none of the intended Pods, or all Pods.
    private static let mappings: Set<String> = [
        "metadata", "spec", "labels", "matchLabels", "selector", "nodeSelector", "data", "stringData",
        "binaryData",
        "limits", "requests",
    ]

    private mutating func rejectListsInMappingFields(_ value: ComposeValue, _ object: ManifestObject) {
        for entry in value.entries {
            if case .list(let items) = entry.value.content {
                if ManifestObjects.mappings.contains(entry.key) {
                    addFinding(
                        value, entry.line, "\(object.title).\(entry.key)",
                        .refused(
                            "\(entry.key) must be a mapping, not a list", fix: "remove the dashes"))
                }
                for item in items { rejectListsInMappingFields(item, object) }
            } else if !["data", "stringData", "binaryData"].contains(entry.key) {
                rejectListsInMappingFields(entry.value, object)
            }
        }
    }

    private mutating func addRejection(_ value: ComposeValue, key: String, problem what: String, fix: String)
    {
        addFinding(value, value.line, key, .refused(what, fix: fix))
    }

    private mutating func addFinding(
        _ value: ComposeValue, _ line: Int, _ key: String, _ fate: ComposeKey.Handling
    ) {
        findings.append(ComposeFinding(file: value.source.path, line: line, key: key, fate: fate))
    }

    // MARK: Lookup

    func object(_ kind: ManifestKind, _ name: String, in namespace: String) -> ManifestObject? {
        all.first { $0.kind == kind && $0.name == name && $0.namespace == namespace }
    }

    func objects(ofKind kind: ManifestKind, in namespace: String? = nil) -> [ManifestObject] {
        all.filter { $0.kind == kind && (namespace == nil || $0.namespace == namespace) }
    }

    /// Returns the labels of the namespace `name`, including the implicit `kubernetes.io/metadata.name`.
    func labels(ofNamespace name: String) -> [String: String] {
        var labels = all.first { $0.kind == .namespace && $0.name == name }?.labels ?? [:]
        labels["kubernetes.io/metadata.name"] = name
        return labels
    }
}

extension Limits {
    /// The maximum nesting depth of `List` objects.
    static let manifestListsMaximum = 4
    /// The maximum number of instances of a StatefulSet or an indexed Job, each of which becomes a separate workload.
    static let manifestOrdinalsMaximum = 100
}
