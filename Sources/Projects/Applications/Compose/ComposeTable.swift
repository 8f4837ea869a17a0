// The table of the keys that a compose file may contain. The keys inside a service's definition are listed elsewhere.

extension ComposeKey {
    /// The top-level keys of a file.
    package static let file: [ComposeKey] = [
        ComposeKey("version", .withoutEffect(.notes)),
        ComposeKey(
            "name", .asWritten,
            "the namespace of all its workloads; defaults to the directory name. "
                + "`COMPOSE_PROJECT_NAME` overrides it"
        ),
        ComposeKey(
            "include", .asWritten, "",
            .keys([ComposeKey("path"), ComposeKey("env_file"), ComposeKey("project_directory")])),
        ComposeKey("services", .asWritten, "each becomes a workload with its own sidecar", .named(service)),
        ComposeKey(
            "networks", .asWritten,
            "only services on the same network may call each other. [Several "
                + "projects](../guides/compose.md#shared-networks) can share a network "
                + "using `external` or `name`", .named(network)),
        ComposeKey("volumes", .asWritten, "directories that mesh manages for the project", .named(volume)),
        ComposeKey("secrets", .asWritten, "", .named(secret)),
        ComposeKey("configs", .asWritten, "", .named(config)),
        ComposeKey(
            "models",
            .refused(
                "mesh doesn't run language models", fix: "add a service that does, and pass its address")),
    ]

    private static let labels = ComposeKey("labels", .withoutEffect(.notes))

    private static let network: [ComposeKey] = [
        ComposeKey("name"), ComposeKey("external", .asWritten, "", .keys([ComposeKey("name")])),
        ComposeKey(
            "internal", .asWritten,
            "a service that is only on internal networks can't connect outside the mesh"),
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
        ComposeKey("driver", .asWritten, "only `local`"),
        ComposeKey("driver_opts", .asWritten, "host directories (`o: bind`) and `tmpfs`"), labels,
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

    private static let foreignSecret = Handling.refused(
        "mesh has no store for secrets and configs", fix: "use file: with a file next to the compose file")
}

// MARK: - Generating the documentation

extension ComposeKey {
    /// A row of docs/reference/compose-keys.md.
    package struct DocumentationRow: Sendable {
        /// The key's path, such as `services.*.ports`.
        package let path: String
        package let key: ComposeKey
    }

    /// All keys of the table with their paths, each followed by its nested keys.
    package static var documentationRows: [DocumentationRow] { makeDocumentationRows(for: file, below: "") }

    private static func makeDocumentationRows(for keys: [ComposeKey], below path: String)
        -> [DocumentationRow]
    {
        keys.flatMap { key -> [DocumentationRow] in
            let own = path.isEmpty ? key.name : "\(path).\(key.name)"
            let line = DocumentationRow(path: own, key: key)
            switch key.content {
            case .value: return [line]
            case .keys(let keys): return [line] + makeDocumentationRows(for: keys, below: own)
            case .named(let keys): return [line] + makeDocumentationRows(for: keys, below: own + ".*")
            }
        }
    }
}
