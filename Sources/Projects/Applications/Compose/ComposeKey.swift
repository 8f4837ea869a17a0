// Describes how mesh handles one key of the compose specification. The table of all keys drives the parser, `mesh plan` and
// docs/reference/compose-keys.md.

import Workloads

package struct ComposeKey: Sendable {
    /// How mesh handles a key by default. A specific value may be handled differently.
    package enum Handling: Hashable, Sendable {
        case asWritten
        /// The key is implemented differently than in Docker, as the text explains.
        case otherwise(String)
        case withoutEffect(NoEffectReason)
        /// The key is a mesh-specific setting that has no effect in the way it is written. Such a key makes `mesh check` fail.
        case ignored(String, fix: String)
        case refused(String, fix: String)
    }

    /// The reason why a compose key has no effect in mesh.
    package enum NoEffectReason: String, Hashable, Sendable, CaseIterable {
        case notes, limits, networks, terminals, development, updates, kernel, pauses, mounts, spreading

        package var text: String {
            switch self {
            case .notes: "only other tools read it"
            case .limits: "only memory, CPU and process limits are enforced"
            case .networks:
                "each program has its own network, in which service names resolve, and external "
                    + "names resolve as "
                    + "on the host"
            case .terminals: "a managed workload has no terminal; use mesh exec -it"
            case .development: "files aren't watched; run mesh apply to deploy changes"
            case .updates: "a changed service is restarted immediately"
            case .kernel: "kernel settings come from the host, and mesh sets the program's privileges"
            case .pauses: "the program restarts after 0.1 s, with a backoff of up to a minute"
            case .mounts: "mounts are always recursive, and have no other options"
            case .spreading: "hosts are chosen by their free capacity"
            }
        }
    }

    /// The content allowed below a key.
    package indirect enum NestedContent: Sendable {
        /// A plain value: the key table describes no keys below it.
        case value
        /// A mapping with these keys, or a list of such mappings.
        case keys([ComposeKey])
        /// A mapping from user-chosen names to mappings with these keys.
        case named([ComposeKey])
    }

    package typealias Reader =
        @Sendable (inout ComposeServiceParser, ComposeValue) throws(FileLineDiagnostic) -> Void

    package let name: String
    package let fate: Handling
    /// How the key is implemented, if that needs explaining.
    package let explanation: String
    package let content: NestedContent
    /// Reads the key's value into a service.
    let read: Reader?

    init(
        _ name: String, _ fate: Handling = .asWritten, _ explanation: String = "",
        _ content: NestedContent = .value,
        read: Reader? = nil
    ) {
        self.name = name
        self.fate = fate
        self.explanation = explanation
        self.content = content
        self.read = read
    }
}

/// How one key at one line of a file is handled.
package struct ComposeFinding: Hashable, Sendable {
    package let file: String
    package let line: Int
    /// The key's full path, such as `services.web.ports`.
    package let key: String
    package let fate: ComposeKey.Handling

    package init(file: String, line: Int, key: String, fate: ComposeKey.Handling) {
        self.file = file
        self.line = line
        self.key = key
        self.fate = fate
    }

    package var isRefusal: Bool { if case .refused = fate { true } else { false } }
}

// MARK: - Inspecting a file's keys

struct ComposeKeyInspector {
    private(set) var findings: [ComposeFinding] = []

    /// Records a finding for each of `entries` and for their nested keys.
    ///
    /// - Parameters:
    ///   - path: the key path of the mapping that contains the entries.
    ///   - skips: the keys that are inspected elsewhere.
    mutating func inspectEntries(
        _ entries: [ComposeValue.Entry], allowedKeys keys: [ComposeKey], at path: String,
        skipping skips: Set<String> = []
    ) {
        for entry in entries where !skips.contains(entry.key) {
            let location = path.isEmpty ? entry.key : "\(path).\(entry.key)"
            guard let row = keys.first(where: { $0.name == entry.key }) else {
                if !entry.key.hasPrefix("x-") {
                    addFinding(entry, location, ComposeKeyInspector.unknownKeyRejection(entry, keys))
                }
                continue
            }
            addFinding(entry, location, row.fate)
            guard row.fate.isImplemented else { continue }
            switch row.content {
            case .value: break
            case .keys(let below):
                if case .list = entry.value.content, !ComposeKeyInspector.lists.contains(entry.key) {
                    addFinding(
                        entry, location,
                        .refused(
                            "\(entry.key) must be a mapping, not a list", fix: "remove the dashes"))
                }
                inspectValue(entry.value, allowedKeys: below, at: location)
            case .named(let below):
                for named in entry.value.entries {
                    inspectValue(named.value, allowedKeys: below, at: "\(location).\(named.key)")
                }
            }
        }
    }

    /// The keys whose value may be a list of mappings.
    private static let lists: Set<String> = [
        "include", "env_file", "volumes", "ports", "devices", "gpus", "secrets", "configs", "pre_start",
    ]

    /// Inspects `value` if it is a mapping, or each of its mappings if it is a list.
    private mutating func inspectValue(_ value: ComposeValue, allowedKeys keys: [ComposeKey], at path: String)
    {
        let isList = if case .list = value.content { true } else { false }
        guard value.items.contains(where: { !$0.entries.isEmpty }) else { return }
        let names = Set(keys.map(\.name))
        // Skip items such as `- 8080: 80` that YAML misreads as mappings, because the key's parser reports that mistake.
        for item in value.items where !(isList && item.isStringMisparsedAsMapping(knownKeys: names)) {
            inspectEntries(item.entries, allowedKeys: keys, at: path)
        }
    }

    mutating func append(_ finding: ComposeFinding) { findings.append(finding) }

    mutating func append(_ more: [ComposeFinding]) { findings += more }

    mutating func removeFindings(_ isWrong: (ComposeFinding) -> Bool) { findings.removeAll(where: isWrong) }

    mutating func addFinding(_ entry: ComposeValue.Entry, _ key: String, _ fate: ComposeKey.Handling) {
        findings.append(
            ComposeFinding(file: entry.value.source.path, line: entry.line, key: key, fate: fate))
    }

    private static func unknownKeyRejection(_ entry: ComposeValue.Entry, _ keys: [ComposeKey])
        -> ComposeKey.Handling
    {
        let near = SpellingSuggestion.closestMatch(to: entry.key, in: keys.map(\.name))
        let isOwn = ["copies", "backup", "takeover", "sync", "egress"].contains(entry.key)
        return .refused(
            "unknown compose key \(entry.key)",
            fix: isOwn
                ? "move it under x-mesh: in a service"
                : near.map { "did you mean \($0)?" } ?? "remove it, or prefix it with x-")
    }
}

extension ComposeKey.Handling {
    /// Whether the key is implemented, so that its nested keys can have an effect.
    fileprivate var isImplemented: Bool {
        switch self {
        case .asWritten, .otherwise: true
        case .withoutEffect, .ignored, .refused: false
        }
    }
}
