// Replaces a Redis service with mesh's built-in state store.

import Identity
import Primitives
import Workloads

extension ComposeServiceParser {
    /// Reads a setting such as `state: eventual`. With that setting, mesh's state store serves the requests instead of the
    /// service's own program.
    mutating func readStateStoreSetting(_ value: ComposeValue) throws(FileLineDiagnostic) {
        let text = try value.requireString("state")
        let consistency = try value.withSourceLocation { () throws(ConfigurationError) in
            try ConfigurationGrammar.parseConsistency(text)
        }
        guard consistency != .none else { return }
        try reportDroppedRedisSettings(at: value)
        configuration.consistency = consistency
        configuration.image = ImageSettings()
        configuration.user = .automatic
        configuration.command = host.stateRelay
        configuration.restart = .always
        configuration.health = try value.withSourceLocation { () throws(ConfigurationError) in
            try ConfigurationGrammar.parseHealthCheck("tcp://localhost:6379")
        }
        configuration.health?.restarts = false
        workload.build = nil
        workload.hostPaths = []
        workload.files = []
        workload.grantedPaths = []
        workload.volumeSources = []
        addFinding(
            .otherwise(
                "no image is run: mesh's state store serves the requests, and all instances of "
                    + "\(entry.key) share it"
            ))
    }

    mutating func suggestStateStoreIfRedisImage() {
        let name =
            configuration.image.name.split(separator: "/").last?.prefix { $0 != ":" && $0 != "@" } ?? ""
        guard ["redis", "valkey", "keydb"].contains(name), configuration.consistency == .none,
            redisSettings.access.isEmpty
        else { return }
        offers.append(
            FileLineDiagnostic(
                entry.line,
                ConfigurationError(
                    "\(entry.key) could be replaced by mesh's state store, which several hosts share",
                    fix:
                        "add x-mesh: {state: eventual} to the service (see docs/guides/redis-state.md for "
                        + "supported commands)"
                ),
                file: value.source.path))
    }

    /// Warns about the service's Redis settings that are ignored when `state:` replaces Redis with mesh's own store. Throws if
    /// one of those settings restricts access, because mesh's store starts without a password.
    private mutating func reportDroppedRedisSettings(at location: ComposeValue) throws(FileLineDiagnostic) {
        let settings: RedisSettings = redisSettings
        guard settings.access.isEmpty else {
            throw location.errorAtLocation(
                "state: would let clients in without the protection of \(settings.access.joined(separator: ", "))",
                fix:
                    "remove state: to keep Redis; or remove those settings and ports:, and then set a "
                    + "password with ACL SETUSER"
            )
        }
        for key in ["command", "entrypoint", "environment", "env_file", "volumes", "configs", "secrets"] {
            addFinding(.otherwise("has no effect with state:, because no image is run"), of: key)
        }
        if !settings.others.isEmpty {
            workload.warnings.append(
                "state: drops these settings: \(settings.others.joined(separator: ", "))")
        }
        let written: [String] = configuration.image.volumes.filter { !$0.isReadOnly }.compactMap { volume in
            switch volume.source {
            case .named(let name): "the volume \(name)"
            case .path(let path): path
            case .memory: nil
            }
        }
        guard !written.isEmpty else { return }
        workload.warnings.append(
            "state: doesn't read the keys that Redis has saved in \(written.joined(separator: " and ")); they stay there"
                + " (docs/guides/redis-state.md)")
    }

    private var redisSettings: RedisSettings {
        var settings = RedisSettings(
            words: configuration.image.entrypoint + configuration.command,
            variables: configuration.image.environment, targets: configuration.image.volumes.map(\.target),
            read: mountedFileText)
        if let build = workload.build {
            let file: String = build.dockerfile ?? build.context + "/Dockerfile"
            settings.add(dockerfile: build.inline ?? (try? readerContext.read(file)) ?? "")
        }
        return settings
    }

    /// Returns the text of a file that the service mounts. Returns nil if the file isn't mounted or can't be read, or if its
    /// content comes from a volume or a command.
    private func mountedFileText(at path: String) -> String? {
        let volumes: [Volume] = configuration.image.volumes.filter { path.isWithin(path: $0.target) }
        guard let volume = volumes.max(by: { $0.target.count < $1.target.count }) else { return nil }
        switch volume.source {
        case .path(let source): return try? readerContext.read(source + path.dropFirst(volume.target.count))
        case .memory: return nil
        case .named(let name):
            switch workload.files.first(where: { $0.name == name })?.content {
            case .text(let text)?: return text
            case .copy(let source)?: return try? readerContext.read(source)
            case .output?, nil: return nil
            }
        }
    }
}
