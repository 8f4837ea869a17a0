// Builds the `ComposeModel` of a project.

import Identity
import Primitives
import Workloads

extension ComposePlan {
    /// Returns the project in the form that `docker compose config` prints.
    ///
    /// - Parameter names: the services to include, along with their dependencies. If empty, includes all enabled services.
    package func model(of names: [String]) throws(FileNote) -> ComposeModel {
        let services: [String: ComposeWorkload] = Dictionary(
            workloads.flatMap(\.services).map { ($0.service, $0) }
        ) { $1 }
        var shown: [String: ComposeModel] = [:]
        var pending: [String] = names.isEmpty ? project.services.map(\.key) : names
        while let name = pending.popLast() {
            guard shown[name] == nil, let entry = project.root["services"]?.entry(named: name),
                project.isEnabled(entry)
            else { continue }
            let model: ComposeModel = try ServiceModel(entry.value, project, services[name]).model()
            shown[name] = model
            pending += model["depends_on"]?.members.map(\.key) ?? []
        }
        func sources(_ key: String) -> [String] {
            let mounts: [ComposeModel] = shown.values.flatMap {
                ($0[key]?.items ?? []) + ($0["build"]?[key]?.items ?? [])
            }
            return mounts.filter { $0["type"]?.text ?? "volume" == "volume" }.compactMap {
                $0.text ?? $0["source"]?.text
            }
        }
        let top: ComposeModel = .of([
            "name": .text(project.dockerName),
            "services": ComposeModel.mapping(shown.map { ($0.key, $0.value) }).sorted,
            "networks": try resources(
                "networks", shown.values.flatMap { $0["networks"]?.members.map(\.key) ?? [] }),
            "volumes": try resources("volumes", sources("volumes")),
            "secrets": try resources("secrets", sources("secrets")),
            "configs": try resources("configs", sources("configs")),
        ])
        let extensions: [ComposeValue.Entry] = project.root.entries.filter { $0.key.hasPrefix("x-") }
        return .mapping(top.members + extensions.map { ($0.key, ComposeModel(asWritten: $0.value)) })
    }

    /// All profiles that the project's services declare, sorted.
    package var profiles: [String] {
        let services: [ComposeValue.Entry] = project.root["services"]?.entries ?? []
        return Set(services.flatMap { $0.value["profiles"]?.items.compactMap(\.text) ?? [] }).sorted()
    }

    private func resources(_ section: String, _ used: [String]) throws(FileNote) -> ComposeModel? {
        var members: [ComposeModel.Member] = []
        for key in Set(used).sorted() {
            let value: ComposeValue? = project.root[section]?[key]
            var model: ComposeModel = .mapping([])
            if let value { model = try ComposeModel(value, key: "") ?? model }
            let formerName: ComposeModel? = model["external"]?["name"]
            if formerName != nil { model = model.replacing("external", by: .literal("true")) }
            if let file = value?["file"], let path = file.text {
                model = model.replacing("file", by: .text(file.source.absolutePath(path, home: project.home)))
            }
            if section == "networks" { model = model.adding("ipam", .mapping([])) }
            let name: ComposeModel =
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

private struct ServiceModel {
    private let value: ComposeValue
    private let project: ComposeProject
    /// The service's workload, or nil if the service was rejected.
    private let workload: ComposeWorkload?

    init(_ value: ComposeValue, _ project: ComposeProject, _ workload: ComposeWorkload?) {
        self.value = value
        self.project = project
        self.workload = workload
    }

    func model() throws(FileNote) -> ComposeModel {
        var model: ComposeModel = try ComposeModel(value, key: "") ?? .mapping([])
        func set(_ key: String, _ items: [ComposeModel]) {
            model = model.replacing(key, by: items.isEmpty ? nil : .list(items))
        }
        func each(_ key: String, _ body: (ComposeValue) throws(FileNote) -> [ComposeModel]) throws(FileNote) {
            set(key, Array(try (value[key]?.items ?? []).map(body).joined()))
        }
        for key in ["command", "entrypoint"] {
            guard let words = value[key], !words.isNull else { continue }
            let split: [String] =
                words.text.map { CommandWords($0)?.words ?? [$0] } ?? words.items.compactMap(\.text)
            model = model.replacing(key, by: .list(split.map(ComposeModel.text)))
        }
        for key in ["dns", "dns_search", "tmpfs"] {
            set(key, (value[key]?.items ?? []).compactMap(\.text).map(ComposeModel.text))
        }
        set(
            "extra_hosts",
            try (value["extra_hosts"]?.pairs(separators: "=:") ?? []).map {
                .text("\($0.key)=\($0.value.text ?? "")")
            })
        try each("ports", ports)
        try each("volumes") { (item) throws(FileNote) in [try volume(item)] }
        // A later mount replaces an earlier one at the same target.
        let mounts: [ComposeModel] = model["volumes"]?.items ?? []
        var targets: Set<String?> = []
        let lastMounts: [String?: ComposeModel] = Dictionary(mounts.map { ($0["target"]?.text, $0) }) { $1 }
        set(
            "volumes",
            mounts.map { $0["target"]?.text }.filter { targets.insert($0).inserted }.compactMap {
                lastMounts[$0]
            })
        try each("devices") { (item) throws(FileNote) in [try device(item)] }
        if let deploy = model["deploy"] {
            model = model.replacing(
                "deploy", by: deploy.adding("resources", .mapping([])).adding("placement", .mapping([])))
        }
        for key in ["secrets", "configs"] {
            try each(key) { (item) throws(FileNote) in
                let long: ComposeModel =
                    if let name = item.text { .of(["source": .text(name)]) } else { try untypedModel(item) }
                return [
                    long.adding(
                        "target", key == "secrets" ? .text("/run/secrets/\(long["source"]?.text ?? "")") : nil
                    )
                ]
            }
        }
        if let test = value["healthcheck"]?["test"]?.text {
            let words: ComposeModel = .list([.text("CMD-SHELL"), .text(test)])
            model = model.replacing("healthcheck", by: model["healthcheck"]?.replacing("test", by: words))
        }
        return try model.replacing("environment", by: environment()).replacing("env_file", by: nil)
            .replacing("build", by: build()).replacing("depends_on", by: dependencies())
            .replacing("networks", by: networks()).replacing(
                "ulimits", by: value["ulimits"].map(ComposeModel.init(asWritten:))
            )
            .sorted
    }

    private func untypedModel(_ item: ComposeValue) throws(FileNote) -> ComposeModel {
        try ComposeModel(item, key: "") ?? .mapping([])
    }

    private func device(_ item: ComposeValue) throws(FileNote) -> ComposeModel {
        guard let parts = item.text?.split(separator: ":").map(String.init), let source = parts.first else {
            return try untypedModel(item)
        }
        return .of([
            "source": .text(source), "target": .text(parts.count > 1 ? parts[1] : source),
            "permissions": .text(parts.count > 2 ? parts[2] : "rwm"),
        ])
    }

    private func environment() throws(FileNote) -> ComposeModel? {
        var members: [ComposeModel.Member] = try (value["environment"]?.pairs() ?? []).map {
            ($0.key, $0.value.text.map(ComposeModel.text) ?? .null)
        }
        if let workload, !workload.configuration.image.name.isEmpty {
            let resolved: [ComposeModel.Member] = workload.configuration.image.environment.map { variable in
                let name: Substring = variable.prefix { $0 != "=" }
                return (
                    String(name),
                    name.count == variable.count ? .null : .text(String(variable.dropFirst(name.count + 1)))
                )
            }
            let names: Set<String> = Set(resolved.map(\.key))
            members = resolved + members.filter { !names.contains($0.key) }
        }
        return members.isEmpty ? nil : ComposeModel.mapping(members).sorted
    }

    private func build() throws(FileNote) -> ComposeModel? {
        guard let given = value["build"], let build = workload?.build else {
            return try value["build"].map(untypedModel)
        }
        let arguments: [ComposeModel.Member] = build.arguments.map { ($0.key, .text($0.value)) }
        return try (given.text == nil ? untypedModel(given) : .mapping([])).replacing(
            "context", by: .text(build.context)
        )
        .adding("dockerfile", build.inline == nil ? .text("Dockerfile") : nil)
        .replacing("args", by: arguments.isEmpty ? nil : ComposeModel.mapping(arguments).sorted).sorted
    }

    private func networks() throws(FileNote) -> ComposeModel? {
        guard value["network_mode"] == nil else { return nil }
        let members: [ComposeModel.Member] = try (value["networks"]?.pairs(separators: "") ?? []).map {
            (entry) throws(FileNote) in
            (entry.key, try ComposeModel(entry.value, key: "") ?? .null)
        }
        return ComposeModel.mapping(members.isEmpty ? [("default", .null)] : members).sorted
    }

    private func dependencies() throws(FileNote) -> ComposeModel? {
        var all: ComposeModel = .mapping([])
        func add(_ name: String, _ entry: ComposeValue?, restarts: Bool) {
            all = all.adding(
                name,
                .of([
                    "condition": .text(entry?["condition"]?.text ?? "service_started"),
                    "restart": restarts ? .literal("true") : nil,
                    "required": .literal("\((try? entry?["required"]?.boolean("required")) ?? true)"),
                ]))
        }
        for entry in try value["depends_on"]?.pairs(separators: "") ?? [] {
            add(entry.key, entry.value, restarts: (try? entry.value["restart"]?.boolean("restart")) == true)
        }
        for key in ["links", "volumes_from"] {
            for text in value[key]?.items.compactMap(\.text) ?? [] {
                add(String(text.prefix { $0 != ":" }), nil, restarts: key == "links")
            }
        }
        if let owner = ComposePlan.networkOwner(of: value) { add(owner, nil, restarts: true) }
        return all.members.isEmpty ? nil : all.sorted
    }

    private func ports(_ item: ComposeValue) throws(FileNote) -> [ComposeModel] {
        let entry: PortEntry =
            if let text = item.text { try PortEntry(short: text, item) } else { try PortEntry(long: item) }
        let address: String? = entry.address?.description
        return entry.targets.enumerated().map { index, target in
            let published: String? = entry.published.map { range in
                range.count == entry.targets.count
                    ? "\(Int(range.lowerBound) + index)" : "\(range.lowerBound)-\(range.upperBound)"
            }
            return .of([
                "name": item["name"]?.text.map(ComposeModel.text),
                "mode": .text(item["mode"]?.text ?? "ingress"),
                "host_ip": address.map(ComposeModel.text), "target": .literal("\(target)"),
                "published": published.map(ComposeModel.text),
                "protocol": .text(entry.flowProtocol == .udp ? "udp" : "tcp"),
            ])
        }
    }

    private func volume(_ item: ComposeValue) throws(FileNote) -> ComposeModel {
        func whole(_ path: String) -> ComposeModel {
            .text(item.source.absolutePath(path, home: project.home))
        }
        guard let text = item.text else {
            let long: ComposeModel = try untypedModel(item)
            guard long["type"]?.text == "bind", let source = long["source"]?.text else { return long }
            return long.replacing("source", by: whole(source)).sorted
        }
        let parts: [String] = text.split(separator: ":").map(String.init)
        let options: [Substring] = parts.count > 2 ? parts[2].split(separator: ",") : []
        func option(_ isMeant: (Substring) -> Bool) -> ComposeModel? {
            options.first(where: isMeant).map { .text(String($0)) }
        }
        let isBind: Bool = parts.count > 1 && ["/", ".", "~"].contains(where: text.hasPrefix)
        let bind: ComposeModel = .of([
            "selinux": option { $0.lowercased() == "z" },
            "propagation": option { MountPropagation(String($0)) != nil },
        ])
        let target: String = parts.count > 1 ? parts[1] : text
        return .of([
            "type": .text(isBind ? "bind" : "volume"),
            "source": isBind ? whole(parts[0]) : parts.count > 1 ? .text(parts[0]) : nil,
            "target": .text(MountRoles.absolutePath(target, in: "/")),
            "read_only": options.contains("ro") ? .literal("true") : nil,
            "bind": isBind ? bind : nil,
            "volume": isBind ? nil : .of(["nocopy": options.contains("nocopy") ? .literal("true") : nil]),
        ])
    }
}
