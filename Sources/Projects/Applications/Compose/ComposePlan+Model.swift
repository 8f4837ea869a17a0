// Builds the `NormalizedComposeValue` of a project.

import Identity
import Primitives
import Workloads

extension ComposePlan {
    /// Returns the project in the form that `docker compose config` prints.
    ///
    /// - Parameter names: the services to include, along with their dependencies. If empty, includes all enabled services.
    package func normalizedConfig(ofServices names: [String]) throws(FileLineDiagnostic)
        -> NormalizedComposeValue
    {
        let services: [String: ComposeWorkload] = Dictionary(
            workloads.flatMap(\.services).map { ($0.service, $0) }
        ) { $1 }
        var shown: [String: NormalizedComposeValue] = [:]
        var pending: [String] = names.isEmpty ? project.services.map(\.key) : names
        while let name = pending.popLast() {
            guard shown[name] == nil, let entry = project.root["services"]?.entry(named: name),
                project.isEnabled(entry)
            else { continue }
            let model: NormalizedComposeValue = try ComposeServiceNormalizer(
                entry.value, project, services[name]
            ).normalizedService()
            shown[name] = model
            pending += model["depends_on"]?.members.map(\.key) ?? []
        }
        func referencedSourceNames(_ key: String) -> [String] {
            let mounts: [NormalizedComposeValue] = shown.values.flatMap {
                ($0[key]?.items ?? []) + ($0["build"]?[key]?.items ?? [])
            }
            return mounts.filter { $0["type"]?.text ?? "volume" == "volume" }.compactMap {
                $0.text ?? $0["source"]?.text
            }
        }
        let top: NormalizedComposeValue = .makeMapping([
            "name": .text(project.dockerName),
            "services": NormalizedComposeValue.mapping(shown.map { ($0.key, $0.value) }).sorted,
            "networks": try normalizedResources(
                inSection: "networks",
                usedNames: shown.values.flatMap { $0["networks"]?.members.map(\.key) ?? [] }),
            "volumes": try normalizedResources(
                inSection: "volumes", usedNames: referencedSourceNames("volumes")),
            "secrets": try normalizedResources(
                inSection: "secrets", usedNames: referencedSourceNames("secrets")),
            "configs": try normalizedResources(
                inSection: "configs", usedNames: referencedSourceNames("configs")),
        ])
        let extensions: [ComposeValue.Entry] = project.root.entries.filter { $0.key.hasPrefix("x-") }
        return .mapping(
            top.members + extensions.map { ($0.key, NormalizedComposeValue(asWritten: $0.value)) })
    }

    /// All profiles that the project's services declare, sorted.
    package var profiles: [String] {
        let services: [ComposeValue.Entry] = project.root["services"]?.entries ?? []
        return Set(services.flatMap { $0.value["profiles"]?.items.compactMap(\.text) ?? [] }).sorted()
    }

    private func normalizedResources(inSection section: String, usedNames used: [String])
        throws(FileLineDiagnostic)
        -> NormalizedComposeValue?
    {
        var members: [NormalizedComposeValue.Member] = []
        for key in Set(used).sorted() {
            let value: ComposeValue? = project.root[section]?[key]
            var model: NormalizedComposeValue = .mapping([])
            if let value { model = try NormalizedComposeValue(value, key: "") ?? model }
            let formerName: NormalizedComposeValue? = model["external"]?["name"]
            if formerName != nil { model = model.replacing("external", by: .literal("true")) }
            if let file = value?["file"], let path = file.text {
                model = model.replacing("file", by: .text(file.source.absolutePath(path, home: project.home)))
            }
            if section == "networks" { model = model.addingIfAbsent("ipam", .mapping([])) }
            let name: NormalizedComposeValue =
                model["name"] ?? formerName
                ?? .text(model["external"] == nil ? "\(project.dockerName)_\(key)" : key)
            members.append((key, .mapping([("name", name)] + model.members.filter { $0.key != "name" })))
        }
        return members.isEmpty ? nil : .mapping(members)
    }
}

extension ComposeProject {
    fileprivate var home: String { variables["HOME"] ?? "/" }
}

private struct ComposeServiceNormalizer {
    private let value: ComposeValue
    private let project: ComposeProject
    /// The service's workload, or nil if the service has none, for example because it was rejected.
    private let workload: ComposeWorkload?

    init(_ value: ComposeValue, _ project: ComposeProject, _ workload: ComposeWorkload?) {
        self.value = value
        self.project = project
        self.workload = workload
    }

    func normalizedService() throws(FileLineDiagnostic) -> NormalizedComposeValue {
        var model: NormalizedComposeValue = try NormalizedComposeValue(value, key: "") ?? .mapping([])
        func setList(_ key: String, _ items: [NormalizedComposeValue]) {
            model = model.replacing(key, by: items.isEmpty ? nil : .list(items))
        }
        func transformItems(
            _ key: String, _ body: (ComposeValue) throws(FileLineDiagnostic) -> [NormalizedComposeValue]
        ) throws(FileLineDiagnostic) {
            setList(key, Array(try (value[key]?.items ?? []).map(body).joined()))
        }
        for key in ["command", "entrypoint"] {
            guard let words = value[key], !words.isNull else { continue }
            let split: [String] =
                words.text.map { ComposeCommandSplitter($0)?.words ?? [$0] } ?? words.items.compactMap(\.text)
            model = model.replacing(key, by: .list(split.map(NormalizedComposeValue.text)))
        }
        for key in ["dns", "dns_search", "tmpfs"] {
            setList(key, (value[key]?.items ?? []).compactMap(\.text).map(NormalizedComposeValue.text))
        }
        setList(
            "extra_hosts",
            try (value["extra_hosts"]?.keyValueEntries(separators: "=:") ?? []).map {
                .text("\($0.key)=\($0.value.text ?? "")")
            })
        try transformItems("ports", normalizedPorts)
        try transformItems("volumes") { (item) throws(FileLineDiagnostic) in [try normalizedVolume(item)] }
        // A later mount replaces an earlier one at the same target.
        let mounts: [NormalizedComposeValue] = model["volumes"]?.items ?? []
        var targets: Set<String?> = []
        let lastMounts: [String?: NormalizedComposeValue] = Dictionary(
            mounts.map { ($0["target"]?.text, $0) }
        ) { $1 }
        setList(
            "volumes",
            mounts.map { $0["target"]?.text }.filter { targets.insert($0).inserted }.compactMap {
                lastMounts[$0]
            })
        try transformItems("devices") { (item) throws(FileLineDiagnostic) in [try normalizedDevice(item)] }
        if let deploy = model["deploy"] {
            model = model.replacing(
                "deploy",
                by: deploy.addingIfAbsent("resources", .mapping([])).addingIfAbsent("placement", .mapping([]))
            )
        }
        for key in ["secrets", "configs"] {
            try transformItems(key) { (item) throws(FileLineDiagnostic) in
                let long: NormalizedComposeValue =
                    if let name = item.text { .makeMapping(["source": .text(name)]) } else {
                        try normalizedMapping(item)
                    }
                return [
                    long.addingIfAbsent(
                        "target", key == "secrets" ? .text("/run/secrets/\(long["source"]?.text ?? "")") : nil
                    )
                ]
            }
        }
        if let test = value["healthcheck"]?["test"]?.text {
            let words: NormalizedComposeValue = .list([.text("CMD-SHELL"), .text(test)])
            model = model.replacing("healthcheck", by: model["healthcheck"]?.replacing("test", by: words))
        }
        return try model.replacing("environment", by: normalizedEnvironment()).replacing("env_file", by: nil)
            .replacing("build", by: normalizedBuild()).replacing("depends_on", by: normalizedDependencies())
            .replacing("networks", by: normalizedNetworks()).replacing(
                "ulimits", by: value["ulimits"].map(NormalizedComposeValue.init(asWritten:))
            )
            .sorted
    }

    private func normalizedMapping(_ item: ComposeValue) throws(FileLineDiagnostic) -> NormalizedComposeValue
    {
        try NormalizedComposeValue(item, key: "") ?? .mapping([])
    }

    private func normalizedDevice(_ item: ComposeValue) throws(FileLineDiagnostic) -> NormalizedComposeValue {
        guard let parts = item.text?.split(separator: ":").map(String.init), let source = parts.first else {
            return try normalizedMapping(item)
        }
        return .makeMapping([
            "source": .text(source), "target": .text(parts.count > 1 ? parts[1] : source),
            "permissions": .text(parts.count > 2 ? parts[2] : "rwm"),
        ])
    }

    private func normalizedEnvironment() throws(FileLineDiagnostic) -> NormalizedComposeValue? {
        var members: [NormalizedComposeValue.Member] = try (value["environment"]?.keyValueEntries() ?? []).map
        {
            ($0.key, $0.value.text.map(NormalizedComposeValue.text) ?? .null)
        }
        if let workload, !workload.configuration.image.name.isEmpty {
            let resolved: [NormalizedComposeValue.Member] = workload.configuration.image.environment.map {
                variable in
                let name: Substring = variable.prefix { $0 != "=" }
                return (
                    String(name),
                    name.count == variable.count ? .null : .text(String(variable.dropFirst(name.count + 1)))
                )
            }
            let names: Set<String> = Set(resolved.map(\.key))
            members = resolved + members.filter { !names.contains($0.key) }
        }
        return members.isEmpty ? nil : NormalizedComposeValue.mapping(members).sorted
    }

    private func normalizedBuild() throws(FileLineDiagnostic) -> NormalizedComposeValue? {
        guard let given = value["build"], let build = workload?.build else {
            return try value["build"].map(normalizedMapping)
        }
        let arguments: [NormalizedComposeValue.Member] = build.arguments.map { ($0.key, .text($0.value)) }
        return try (given.text == nil ? normalizedMapping(given) : .mapping([])).replacing(
            "context", by: .text(build.context)
        )
        .addingIfAbsent("dockerfile", build.inline == nil ? .text("Dockerfile") : nil)
        .replacing("args", by: arguments.isEmpty ? nil : NormalizedComposeValue.mapping(arguments).sorted)
        .sorted
    }

    private func normalizedNetworks() throws(FileLineDiagnostic) -> NormalizedComposeValue? {
        guard value["network_mode"] == nil else { return nil }
        let members: [NormalizedComposeValue.Member] = try
            (value["networks"]?.keyValueEntries(separators: "") ?? []).map {
                (entry) throws(FileLineDiagnostic) in
                (entry.key, try NormalizedComposeValue(entry.value, key: "") ?? .null)
            }
        return NormalizedComposeValue.mapping(members.isEmpty ? [("default", .null)] : members).sorted
    }

    private func normalizedDependencies() throws(FileLineDiagnostic) -> NormalizedComposeValue? {
        var all: NormalizedComposeValue = .mapping([])
        func addDependency(_ name: String, _ entry: ComposeValue?, restarts: Bool) {
            all = all.addingIfAbsent(
                name,
                .makeMapping([
                    "condition": .text(entry?["condition"]?.text ?? "service_started"),
                    "restart": restarts ? .literal("true") : nil,
                    "required": .literal("\((try? entry?["required"]?.requireBoolean("required")) ?? true)"),
                ]))
        }
        for entry in try value["depends_on"]?.keyValueEntries(separators: "") ?? [] {
            addDependency(
                entry.key, entry.value,
                restarts: (try? entry.value["restart"]?.requireBoolean("restart")) == true)
        }
        for key in ["links", "volumes_from"] {
            for text in value[key]?.items.compactMap(\.text) ?? [] {
                addDependency(String(text.prefix { $0 != ":" }), nil, restarts: key == "links")
            }
        }
        if let owner = ComposePlan.serviceNamedInNetworkMode(of: value) {
            addDependency(owner, nil, restarts: true)
        }
        return all.members.isEmpty ? nil : all.sorted
    }

    private func normalizedPorts(_ item: ComposeValue) throws(FileLineDiagnostic) -> [NormalizedComposeValue]
    {
        let entry: PortEntry =
            if let text = item.text { try PortEntry(short: text, item) } else { try PortEntry(long: item) }
        let address: String? = entry.address?.description
        return entry.targets.enumerated().map { index, target in
            let published: String? = entry.published.map { range in
                range.count == entry.targets.count
                    ? "\(Int(range.lowerBound) + index)" : "\(range.lowerBound)-\(range.upperBound)"
            }
            return .makeMapping([
                "name": item["name"]?.text.map(NormalizedComposeValue.text),
                "mode": .text(item["mode"]?.text ?? "ingress"),
                "host_ip": address.map(NormalizedComposeValue.text), "target": .literal("\(target)"),
                "published": published.map(NormalizedComposeValue.text),
                "protocol": .text(entry.flowProtocol == .udp ? "udp" : "tcp"),
            ])
        }
    }

    private func normalizedVolume(_ item: ComposeValue) throws(FileLineDiagnostic) -> NormalizedComposeValue {
        func absolutePathValue(_ path: String) -> NormalizedComposeValue {
            .text(item.source.absolutePath(path, home: project.home))
        }
        guard let text = item.text else {
            let long: NormalizedComposeValue = try normalizedMapping(item)
            guard long["type"]?.text == "bind", let source = long["source"]?.text else { return long }
            return long.replacing("source", by: absolutePathValue(source)).sorted
        }
        let parts: [String] = text.split(separator: ":").map(String.init)
        let options: [Substring] = parts.count > 2 ? parts[2].split(separator: ",") : []
        func firstMountOption(_ isMeant: (Substring) -> Bool) -> NormalizedComposeValue? {
            options.first(where: isMeant).map { .text(String($0)) }
        }
        let isBind: Bool = parts.count > 1 && ["/", ".", "~"].contains(where: text.hasPrefix)
        let bind: NormalizedComposeValue = .makeMapping([
            "selinux": firstMountOption { $0.lowercased() == "z" },
            "propagation": firstMountOption { MountPropagation(String($0)) != nil },
        ])
        let target: String = parts.count > 1 ? parts[1] : text
        return .makeMapping([
            "type": .text(isBind ? "bind" : "volume"),
            "source": isBind ? absolutePathValue(parts[0]) : parts.count > 1 ? .text(parts[0]) : nil,
            "target": .text(MountRoleAssigner.absolutePath(target, in: "/")),
            "read_only": options.contains("ro") ? .literal("true") : nil,
            "bind": isBind ? bind : nil,
            "volume": isBind
                ? nil : .makeMapping(["nocopy": options.contains("nocopy") ? .literal("true") : nil]),
        ])
    }
}
