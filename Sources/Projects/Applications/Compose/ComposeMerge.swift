// Merges compose values, either from two files of one project or from a service and the service that it extends.
//
// Mappings are merged key by key, lists are concatenated, and any other value replaces the earlier value. The sets below list the
// main exceptions that compose defines.
//
// `!reset` and `!override` tags remain in a result until `strippingMergeTags` removes them, because a service that extends
// another service also overrides its own definition in earlier files.

enum ComposeMerge {
    /// The keys that accept either a list of `NAME=value` or a mapping. Each key is mapped to the characters that may separate a
    /// name from its value. A dotted key, such as `build.args`, is a path inside a service or another section's entry.
    private static let pairs: [String: String] = [
        "annotations": "=", "environment": "=", "labels": "=", "sysctls": "=",
        "depends_on": "", "networks": "", "models": "", "build.args": "=", "build.labels": "=",
        "build.additional_contexts": "=", "build.extra_hosts": "=:", "deploy.labels": "=",
    ]
    /// The command keys, whose lists are replaced as a whole instead of concatenated. An empty value clears the earlier value.
    private static let whole: Set<String> = ["command", "entrypoint", "healthcheck.test"]

    /// Merges `over` into `base`.
    ///
    /// - Parameter path: the components of the values' key path, such as `services.web.ports`.
    static func merged(
        _ base: ComposeValue, _ over: ComposeValue, at path: [String] = []
    ) throws(FileLineDiagnostic) -> ComposeValue {
        guard over.joining == .usual else { return over }
        let isService = path.first == "services" && path.count > 2
        let key = path.dropFirst(2).joined(separator: ".")
        if isService, whole.contains(key) { return over }
        if over.isNull { return base }
        if isService, path.count == 4, path[2] == "ulimits" { return over }
        if isService, key == "extra_hosts" {
            return over.withContent(
                .list(
                    removingDuplicates(
                        try normalizedExtraHosts(base) + normalizedExtraHosts(over), forKey: key)))
        }
        if path.count > 2, let separators = isService ? pairs[key] : key == "labels" ? "=" : nil {
            return try mergedMappings(
                try longFormMapping(base, key, separators), try longFormMapping(over, key, separators), path,
                isDeep: separators.isEmpty)
        }
        if isService, key == "build" {
            return try mergedMappings(longFormBuild(base), longFormBuild(over), path)
        }
        // Replace the logging settings entirely if the driver changes, because options are specific to a driver.
        if isService, key == "logging", let driver = over["driver"]?.text,
            driver != base["driver"]?.text ?? driver
        {
            return over
        }
        switch (base.content, over.content) {
        case (.mapping, .mapping): return try mergedMappings(base, over, path)
        case (.list, _), (_, .list):
            return over.withContent(
                .list(removingDuplicates(base.items + over.items, forKey: isService ? key : "")))
        case _ where isService && ["dns", "dns_search", "env_file", "label_file", "tmpfs"].contains(key):
            return over.withContent(.list(removingDuplicates(base.items + over.items, forKey: key)))
        default: return over
        }
    }

    /// Merges two mappings key by key.
    ///
    /// - Parameter isDeep: whether values with the same key are merged recursively. Otherwise the later value wins, even if it is
    ///   empty.
    private static func mergedMappings(
        _ base: ComposeValue, _ over: ComposeValue, _ path: [String], isDeep: Bool = true
    ) throws(FileLineDiagnostic) -> ComposeValue {
        var entries = base.entries
        var positions = Dictionary(zip(entries.map(\.key), 0...)) { _, last in last }
        for entry in over.entries {
            guard let index = positions[entry.key] else {
                positions[entry.key] = entries.count
                entries.append(entry)
                continue
            }
            let value =
                isDeep ? try merged(entries[index].value, entry.value, at: path + [entry.key]) : entry.value
            entries[index] = ComposeValue.Entry(key: entry.key, line: entry.line, value: value)
        }
        return over.withContent(.mapping(entries))
    }

    /// Converts a list of pairs to its mapping form. A bare name in `depends_on` gets the default condition.
    private static func longFormMapping(
        _ value: ComposeValue, _ key: String, _ separators: String
    ) throws(FileLineDiagnostic) -> ComposeValue {
        var entries = try value.keyValueEntries(separators: separators)
        if key == "depends_on", case .list = value.content {
            entries = entries.map { entry in
                let location = entry.value
                let usual = location.mappingAtSameLocation([
                    "condition": location.stringAtSameLocation("service_started"),
                    "required": location.stringAtSameLocation("true"),
                ])
                return .init(key: entry.key, line: entry.line, value: usual)
            }
        }
        return value.withContent(.mapping(entries))
    }

    /// Normalizes `extra_hosts` to a list of `NAME=ADDRESS`.
    private static func normalizedExtraHosts(_ value: ComposeValue) throws(FileLineDiagnostic)
        -> [ComposeValue]
    {
        var found: [ComposeValue] = []
        for entry in try value.keyValueEntries(separators: "=:") where entry.value.joining != .reset {
            for item in entry.value.items {
                found.append(
                    item.stringAtSameLocation("\(entry.key)=\(try item.requireString("extra_hosts"))"))
            }
        }
        return found
    }

    /// Merges an included project into the previously included ones, which take precedence where both define the same key.
    static func mergingIncludedProject(_ part: ComposeValue, into whole: ComposeValue)
        throws(FileLineDiagnostic) -> ComposeValue
    {
        var whole = whole
        for section in part.entries {
            guard let known = whole[section.key], !known.isNull else {
                whole = whole.settingEntry(section.key, to: section.value)
                continue
            }
            guard case .mapping = known.content else { continue }
            let joined = try merged(section.value, known, at: [section.key])
            let order = known.entries + section.value.entries.filter { known[$0.key] == nil }
            whole = whole.settingEntry(
                section.key,
                to: joined.withContent(.mapping(order.compactMap { joined.entry(named: $0.key) })))
        }
        return whole
    }

    /// Returns `value` with its `!reset` values removed and all merge tags stripped.
    static func strippingMergeTags(_ value: ComposeValue) -> ComposeValue {
        guard containsMergeTags(value) else { return value }
        let content: ComposeValue.Content =
            switch value.content {
            case .null, .text: value.content
            case .list(let items): .list(items.filter { $0.joining != .reset }.map(strippingMergeTags))
            case .mapping(let entries):
                .mapping(
                    entries.filter { $0.value.joining != .reset }.map {
                        .init(key: $0.key, line: $0.line, value: strippingMergeTags($0.value))
                    })
            }
        return ComposeValue(content, source: value.source, line: value.line)
    }

    private static func containsMergeTags(_ value: ComposeValue) -> Bool {
        if value.joining != .usual { return true }
        if case .list(let items) = value.content { return items.contains(where: containsMergeTags) }
        return value.entries.contains { containsMergeTags($0.value) }
    }

    /// Expands the short form `build: DIRECTORY` to `build: {context: DIRECTORY}`.
    private static func longFormBuild(_ value: ComposeValue) -> ComposeValue {
        guard value.text != nil else { return value }
        return value.withContent(
            .mapping([ComposeValue.Entry(key: "context", line: value.line, value: value)]))
    }

    // MARK: Lists

    /// Removes duplicate list entries. The last duplicate wins, at the position of the first.
    static func removingDuplicates(_ items: [ComposeValue], forKey key: String) -> [ComposeValue] {
        var found: [ComposeValue] = []
        var positions: [String: Int] = [:]
        for item in items {
            guard let subject = deduplicationKey(item, key) else {
                found.append(item)
                continue
            }
            if let location = positions[subject] {
                found[location] = item
            } else {
                positions[subject] = found.count
                found.append(item)
            }
        }
        return found
    }

    /// Returns the key by which duplicates of `item` are recognized, or nil if `item` is never treated as a duplicate.
    private static func deduplicationKey(_ item: ComposeValue, _ key: String) -> String? {
        switch key {
        case "volumes", "devices": return item["target"]?.text ?? item.text.map(mountTarget)
        case "tmpfs": return item.text.map { String($0.prefix { $0 != ":" }) }
        case "secrets", "configs":
            let name = item["target"]?.text ?? item["source"]?.text ?? item.text
            return name.map { $0.hasPrefix("/") ? $0 : (key == "secrets" ? "/run/secrets/" : "/") + $0 }
        case "env_file": return (item["path"] ?? item).text.map { "\(item.source.directory) \($0)" }
        case "ports":
            guard item.text == nil else { return item.text }
            return ["host_ip", "published", "target", "protocol"].map { item[$0]?.text ?? "" }
                .joined(separator: " ")
        default: return item.text
        }
    }

    /// Returns the container path of a short-syntax mount: `/b` for both `/a:/b:ro` and `/b`.
    private static func mountTarget(_ text: String) -> String {
        let parts = text.split(separator: ":", omittingEmptySubsequences: false)
        return String(parts.count > 1 ? parts[1] : parts[0])
    }
}
