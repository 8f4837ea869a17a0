// The keys of a compose file, but for those of a service.

extension ComposeKey {
    /// The top-level keys of a file.
    package static let file: [ComposeKey] = [
        ComposeKey("version", .withoutEffect(.notes)),
        ComposeKey(
            "name", .asWritten,
            "the namespace of all its workloads; without it, the directory's name. `COMPOSE_PROJECT_NAME` overrides it"
        ),
        ComposeKey(
            "include", .asWritten, "",
            .keys([ComposeKey("path"), ComposeKey("env_file"), ComposeKey("project_directory")])),
        ComposeKey("services", .asWritten, "a workload each, with a sidecar of its own", .named(service)),
        ComposeKey(
            "networks", .asWritten,
            "services that share one may call each other, and no others. [Several projects](../guides/compose.md#shared-networks) share one "
                + "by `external` or `name`", .named(network)),
        ComposeKey("volumes", .asWritten, "directories that mesh keeps for the project", .named(volume)),
        ComposeKey("secrets", .asWritten, "", .named(secret)),
        ComposeKey("configs", .asWritten, "", .named(config)),
        ComposeKey(
            "models",
            .refused(
                "nothing here runs language models", fix: "add a service that does, and give its address")),
    ]

    private static let labels = ComposeKey("labels", .withoutEffect(.notes))

    private static let network: [ComposeKey] = [
        ComposeKey("name"), ComposeKey("external", .asWritten, "", .keys([ComposeKey("name")])),
        ComposeKey(
            "internal", .asWritten, "a service that is in such networks alone has no way out of the mesh"),
        ComposeKey("driver", .withoutEffect(.networks)), ComposeKey("driver_opts", .withoutEffect(.networks)),
        ComposeKey("ipam", .withoutEffect(.networks)), ComposeKey("enable_ipv4", .withoutEffect(.networks)),
        ComposeKey("enable_ipv6", .withoutEffect(.networks)),
        ComposeKey("attachable", .withoutEffect(.networks)), labels,
    ]

    private static let volume: [ComposeKey] = [
        ComposeKey("name"),
        ComposeKey(
            "external", .asWritten, "the project's volume of that name, which `mesh volume restore` can fill",
            .keys([ComposeKey("name")])),
        ComposeKey("driver", .asWritten, "`local` alone"),
        ComposeKey("driver_opts", .asWritten, "directories of the host's (`o: bind`) and `tmpfs`"), labels,
    ]

    private static let secret: [ComposeKey] = [
        ComposeKey("name"), ComposeKey("file"), ComposeKey("environment"), labels,
        ComposeKey("external", foreignSecret), ComposeKey("driver", foreignSecret),
        ComposeKey("driver_opts", foreignSecret), ComposeKey("template_driver", foreignSecret),
    ]

    private static let config: [ComposeKey] = [
        ComposeKey("name"), ComposeKey("file"), ComposeKey("environment"), ComposeKey("content"), labels,
        ComposeKey("external", foreignSecret), ComposeKey("template_driver", foreignSecret),
    ]

    private static let foreignSecret = Fate.refused(
        "there is no store of secrets and configs here", fix: "name a file beside this one by file:")
}

// MARK: - For the documentation

extension ComposeKey {
    /// A row of docs/reference/compose-keys.md.
    package struct Line: Sendable {
        /// `services.*.ports`
        package let path: String
        package let key: ComposeKey
    }

    /// Each key with those below it, but for those that share a parent's fate.
    package static var lines: [Line] { lines(file, below: "") }

    private static func lines(_ keys: [ComposeKey], below path: String) -> [Line] {
        keys.flatMap { key -> [Line] in
            let own = path.isEmpty ? key.name : "\(path).\(key.name)"
            let line = Line(path: own, key: key)
            switch key.content {
            case .value: return [line]
            case .keys(let keys): return [line] + lines(keys, below: own)
            case .named(let keys): return [line] + lines(keys, below: own + ".*")
            }
        }
    }
}
