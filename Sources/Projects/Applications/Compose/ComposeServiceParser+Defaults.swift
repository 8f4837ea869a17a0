// Reads `x-mesh` at the top level of a file and on named volumes. These settings are the data protection defaults for services
// that don't set their own.

import Workloads

extension ComposeServiceParser {
    static let protectionKeys: [String] = ["copies", "takeover", "sync", "backup", "pause", "independent"]
    static let exceptionKeys: [String] = ["scratch", "shared", "local"]

    /// Applies the data protection defaults to this service.
    ///
    /// - Parameter outer: the file's top-level `x-mesh`.
    mutating func applyDataProtectionDefaults(topLevelSettings outer: ComposeValue?)
        throws(FileLineDiagnostic)
    {
        let sources: [Volume.Source] = configuration.image.volumes.map(\.source)
        let ofVolumes: [ComposeValue] = (project.root["volumes"]?.entries ?? []).compactMap { entry in
            (try? resolveDeclaredVolume(named: entry.key, referencedAt: entry.value)).map(sources.contains)
                == true
                ? entry.value["x-mesh"] : nil
        }
        for key in ConfigurationKey.all where ComposeServiceParser.protectionKeys.contains(key.name) {
            guard value["x-mesh"]?[key.name] == nil,
                let given = (ofVolumes + [outer]).lazy.compactMap({ $0?[key.name] }).first
            else { continue }
            try readMeshKey(key, given)
            workload.inheritedKeys.insert(key.name)
        }
        for key in ComposeServiceParser.exceptionKeys {
            for item in outer?[key]?.items ?? [] {
                let source: Volume.Source = try self.parseMountSource(try item.requireString(key), item)
                let targets: [String] = configuration.image.volumes.filter { $0.source == source }.map(
                    \.target)
                if !targets.isEmpty { matchedExceptions.insert("\(key) \(item.text ?? "")") }
                switch key {
                case "scratch": configuration.placement.data.exceptions.scratch += targets
                case "shared": configuration.placement.data.exceptions.shared += targets
                default: configuration.placement.data.exceptions.local += targets
                }
            }
        }
    }
}

extension ComposePlan {
    /// Returns an error for each top-level `scratch:`, `shared:` or `local:` entry that no service mounts.
    static func findingsForUnusedMountExceptions(of project: ComposeProject, matched: Set<String>)
        -> [ComposeFinding]
    {
        // Report nothing if any service is disabled, because that service may mount the entry.
        guard (project.root["services"]?.entries ?? []).allSatisfy(project.isEnabled) else { return [] }
        return ComposeServiceParser.exceptionKeys.flatMap { key in
            (project.root["x-mesh"]?[key]?.items ?? []).filter {
                !matched.contains("\(key) \($0.text ?? "")")
            }.map { item in
                ComposeFinding(
                    file: item.source.path, line: item.line, key: "x-mesh.\(key)",
                    fate: .refused(
                        "no service mounts \(item.text ?? "that")",
                        fix: "use a source as written in a service's volumes, such as ./cache"))
            }
        }
    }
}
