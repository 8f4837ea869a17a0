// Finds `x-mesh` settings in locations where mesh doesn't read them. Compose ignores every key that begins with `x-`, so a
// misplaced or misspelled `x-mesh` would otherwise silently have no effect.

import Workloads

struct MisplacedMeshSettingsFinder {
    private static let name = "x-mesh"
    /// The `x-mesh` keys that other tools' extensions are unlikely to use, and that therefore suggest a misspelled `x-mesh`.
    private static let ownKeys = [
        "copies", "backup", "takeover", "sync", "egress", "accepts", "calls", "exclusive", "site",
    ]

    private(set) var findings: [ComposeFinding] = []
    /// The source locations (see `sourceLocation(of:)`) of the `x-mesh` settings that take effect in a service. These include
    /// settings that a service gets through a YAML anchor.
    private let used: Set<String>

    init(_ project: ComposeProject) {
        let services = project.root["services"]?.entries ?? []
        used = Set(
            services.flatMap { $0.value[MisplacedMeshSettingsFinder.name]?.entries ?? [] }.map(
                MisplacedMeshSettingsFinder.sourceLocation))
        for entry in project.root.entries where entry.key != "services" { checkEntry(entry, below: []) }
        for entry in project.services where !project.steps.contains(entry.key) {
            checkEntry(entry, below: ["services"])
        }
    }

    private static func sourceLocation(of entry: ComposeValue.Entry) -> String {
        "\(entry.value.source.path):\(entry.line):\(entry.key)"
    }

    private mutating func checkEntry(_ entry: ComposeValue.Entry, below path: [String]) {
        if MisplacedMeshSettingsFinder.looksLikeMeshExtension(entry) {
            return reportIfMeshSettingsAreMisplaced(entry, below: path)
        }
        // Skip top-level `x-` extensions, which are templates that are checked where they are used.
        guard !(path.isEmpty && entry.key.hasPrefix("x-")), entry.key != "environment" else { return }
        let labels = entry.key == "labels" ? try? entry.value.keyValueEntries() : nil
        for inner in labels ?? entry.value.items.flatMap(\.entries) {
            checkEntry(inner, below: path + [entry.key])
        }
    }

    private static func looksLikeMeshExtension(_ entry: ComposeValue.Entry) -> Bool {
        let key = entry.key.lowercased()
        guard key.hasPrefix("x-") else { return false }
        if key.hasPrefix(name + ".") || key.hasPrefix(name + ":") { return true }
        guard !entry.value.items.isEmpty else { return false }
        let distance = SpellingSuggestion.editDistance(key, name)
        let words = entry.value.items.flatMap { $0.entries.map(\.key) + [$0.text ?? ""] }
        let hasOwnKey = words.contains { ownKeys.contains(String($0.prefix { $0 != ":" })) }
        return distance <= 1 || hasOwnKey && (distance == 2 || key.hasPrefix(name))
    }

    /// Reports an error if `entry` is a misspelling of one of `keys`. A warning isn't enough, because the data would have no copy
    /// or backup.
    private mutating func refuseIfMisspelt(
        _ entry: ComposeValue.Entry, among keys: [String], below path: [String]
    ) -> Bool {
        guard !ConfigurationKey.all.contains(where: { $0.name == entry.key }),
            let meant = MisplacedMeshSettingsFinder.likelyIntendedKey(for: entry.key, among: keys)
        else { return false }
        findings.append(
            ComposeFinding(
                file: entry.value.source.path, line: entry.line,
                key: (path + [entry.key]).joined(separator: "."),
                fate: .refused("x-mesh has no key \(entry.key)", fix: "did you mean \(meant)?")))
        return true
    }

    static func isMisspeltPoolKey(_ key: String) -> Bool {
        !ConfigurationKey.all.contains { $0.name == key }
            && likelyIntendedKey(for: key, among: [ComposePlan.poolKey]) != nil
    }

    /// Returns the key that `key` probably misspells. Also recognizes the singular `copy`, and `{copies:2}`, which YAML reads as
    /// a single key.
    private static func likelyIntendedKey(for key: String, among keys: [String]) -> String? {
        let word: String = key.prefix { $0 != ":" && $0 != "=" }.lowercased()
        return SpellingSuggestion.closestMatch(to: word == "copy" ? "copies" : word, in: keys)
    }

    private mutating func reportIfMeshSettingsAreMisplaced(_ entry: ComposeValue.Entry, below path: [String])
    {
        let name = MisplacedMeshSettingsFinder.name
        // Data protection defaults are valid in two other places: the top-level `x-mesh`, and a volume's `x-mesh`, which applies
        // to the services that mount the volume.
        let defaults: [String] =
            entry.key != name
            ? []
            : path.isEmpty
                ? ComposeServiceParser.protectionKeys + ComposeServiceParser.exceptionKeys + [
                    ComposePlan.poolKey
                ]
                : path.count == 2 && path[0] == "volumes" ? ComposeServiceParser.protectionKeys : []
        var entries = entry.value.entries.filter { !defaults.contains($0.key) }
        entries.removeAll { refuseIfMisspelt($0, among: defaults, below: path + [name]) }
        if entries.isEmpty, !entry.value.entries.isEmpty { return }
        let isRead = path.count == 2 && ["services", "secrets", "configs"].contains(path[0])
        let fate: ComposeKey.Handling
        if isRead, entry.key == name {
            guard path[0] == "services", entry.value.text != nil else { return }
            fate = .ignored(
                "the value is a string, not a mapping", fix: "add a space after each colon, as in copies: 2")
        } else if !entries.isEmpty,
            entries.allSatisfy({ used.contains(MisplacedMeshSettingsFinder.sourceLocation(of: $0)) })
        {
            return
        } else if isRead {
            fate = .ignored("mesh reads only \(name)", fix: "write \(name):, with its keys below it")
        } else {
            let service =
                path.first == "services" && path.count > 1
                ? "the service \(path[1])" : "each service that needs it"
            let keys: String = entries.map(\.key).joined(separator: ", ")
            fate = .ignored(
                entries.count < entry.value.entries.count
                    ? "mesh doesn't read \(keys.prefix(200)) there" : "mesh doesn't read it there",
                fix: "write it as \(name): directly under \(service)")
        }
        findings.append(
            ComposeFinding(
                file: entry.value.source.path, line: entry.line,
                key: (path + [entry.key]).joined(separator: "."),
                fate: fate))
    }
}
