// Reads a service's mounts: volumes, tmpfs directories, secrets and configs.

import Identity
import Primitives
import Workloads

extension ComposeServiceParser {
    static let noEngine = ComposeKey.Handling.refused(
        "there is no container engine to connect to",
        fix:
            "use mesh ps and mesh logs for status, and Caddy to route to services by name "
            + "(docs/guides/compose.md)"
    )

    private static let engineSockets = ["containerd.sock", "crio.sock"]

    /// Directories below /run that the launcher masks.
    private static let hidden: Set<String> = [
        "dbus", "systemd", "user", "nscd", "docker", "containerd", "podman", "crio", "screen", "mesh",
    ]

    // MARK: Volumes

    mutating func readVolumes(_ value: ComposeValue) throws(FileLineDiagnostic) {
        for item in value.items {
            if let text = item.text {
                try readShortSyntaxMount(text, item)
            } else {
                if item.isStringMisparsedAsMapping(knownKeys: ["target", "type", "source"]) {
                    _ = try item.requireStringListItem(separator: ":")
                }
                try readLongSyntaxMount(item)
            }
        }
    }

    /// Reads a mount in the short syntax: `SOURCE:TARGET:OPTIONS`, or only a target.
    private mutating func readShortSyntaxMount(_ text: String, _ item: ComposeValue)
        throws(FileLineDiagnostic)
    {
        let parts = text.split(separator: ":", omittingEmptySubsequences: false).map(String.init)
        guard parts.count <= 3, parts.allSatisfy({ !$0.isEmpty }) else {
            throw item.errorAtLocation(
                "the volume \"\(text)\" isn't SOURCE:TARGET", fix: "write NAME:/DIR or ./DIR:/DIR")
        }
        guard parts.count > 1 else { return try addMount(.named(anonymousVolumeName(text)), at: text, item) }
        var isReadOnly = false
        var propagation: MountPropagation = .none
        for option in parts.count > 2 ? parts[2].split(separator: ",") : [] {
            switch option.lowercased() {
            case "ro", "readonly": isReadOnly = true
            case "rw", "z", "u", "nocopy", "cached", "delegated", "consistent": break
            case "shared", "rshared", "slave", "rslave", "private", "rprivate":
                propagation = MountPropagation(String(option)) ?? .none
            case "rbind", "bind": break
            default:
                throw item.errorAtLocation(
                    "the volume \"\(text)\" has an unknown option \(option)",
                    fix: "write ro or rw")
            }
        }
        try addMount(
            try parseMountSource(parts[0], item), at: parts[1], isReadOnly: isReadOnly,
            createsMissingSource: ComposeServiceParser.isHostPath(parts[0])
                && !ComposeServiceParser.bothLookLikeFileNames(source: parts[0], target: parts[1]),
            propagation: propagation, item)
    }

    private static func isHostPath(_ source: String) -> Bool {
        ["/", ".", "~"].contains(where: source.hasPrefix)
    }

    /// Parses a mount's source, which is either a host path or the name of a volume.
    func parseMountSource(_ text: String, _ item: ComposeValue) throws(FileLineDiagnostic) -> Volume.Source {
        ComposeServiceParser.isHostPath(text)
            ? .path(item.source.absolutePath(text, home: readerContext.home))
            : try resolveDeclaredVolume(named: text, referencedAt: item)
    }

    private mutating func readLongSyntaxMount(_ item: ComposeValue) throws(FileLineDiagnostic) {
        guard let target = try item["target"]?.requireString("target") else {
            throw item.errorAtLocation("a volume has no target", fix: "add target: /DIR")
        }
        let isReadOnly = try item["read_only"]?.requireBoolean("read_only") ?? false
        let source = try item["source"]?.requireString("source")
        switch try item["type"]?.requireString("type") ?? "volume" {
        case "volume":
            let location = try source.map { (name) throws(FileLineDiagnostic) in
                try resolveDeclaredVolume(named: name, referencedAt: item)
            }
            try addMount(
                location ?? .named(anonymousVolumeName(target)), at: target, isReadOnly: isReadOnly, item)
        case "bind":
            guard let source else {
                throw item.errorAtLocation("a bind mount has no source", fix: "add source: /DIR")
            }
            let path = item.source.absolutePath(source, home: readerContext.home)
            let isMade =
                try item["bind"]?["create_host_path"]?.requireBoolean("create_host_path")
                ?? !ComposeServiceParser.bothLookLikeFileNames(
                    source: source, target: target)
            let word: String = try item["bind"]?["propagation"]?.requireString("propagation") ?? ""
            // Tolerate an unknown propagation mode, because earlier releases accepted any value.
            try addMount(
                .path(path), at: target, isReadOnly: isReadOnly, createsMissingSource: isMade,
                propagation: MountPropagation(word) ?? .none, item)
        case "tmpfs":
            try addMount(.memory(try item["tmpfs"]?["size"]?.requireByteSize("size") ?? 0), at: target, item)
        case let type:
            throw item.errorAtLocation("unsupported volume type \(type)", fix: "use volume, bind or tmpfs")
        }
    }

    /// Returns whether both the source and the target look like file names. By default, a missing source is then not created as a
    /// directory, because that would hide the mistake.
    private static func bothLookLikeFileNames(source: String, target: String) -> Bool {
        [source, target].allSatisfy { path in
            let name = (path.split(separator: "/", omittingEmptySubsequences: false).last ?? "")
            guard let dot = name.lastIndex(of: ".") else { return false }
            let ending = name[dot...].dropFirst()
            return ending.first?.isLetter == true && ending != "d"
                && (dot > name.startIndex || ending == "env")
        }
    }

    /// Returns the name of an anonymous volume, which is derived from its mount point.
    private func anonymousVolumeName(_ target: String) -> String {
        ComposeWorkload.ImageVolume(owner: configuration.workload, target: target).name
    }

    /// Resolves a volume that the top-level `volumes:` declares.
    func resolveDeclaredVolume(named name: String, referencedAt item: ComposeValue) throws(FileLineDiagnostic)
        -> Volume.Source
    {
        guard let entry = project.root["volumes"]?.entry(named: name) else {
            throw item.errorAtLocation(
                "the volume \(name) isn't defined in the top-level volumes",
                fix: name.contains("/")
                    ? "write ./\(name) for a directory"
                    : "add \"\(name):\" there, or write ./\(name) for a directory")
        }
        let value = entry.value
        var source = Volume.Source.named(
            try value.withSourceLocation { () throws(ConfigurationError) in
                try ConfigurationGrammar.parseVolumeName(project.volumeName(entry))
            })
        let driver = try value["driver"]?.requireString("driver") ?? "local"
        guard driver == "local" || driver.isEmpty else {
            throw value.errorAtLocation(
                "the volume \(name) uses the unsupported driver \(driver)",
                fix: "mount it on the host, and bind-mount that directory instead")
        }
        let options = value["driver_opts"]
        // Treat empty options as absent, because unset variables expand to empty strings.
        let type = options?["type"]?.text ?? options?["o"]?.text ?? ""
        guard !type.isEmpty else { return source }
        let device = options?["device"]?.text ?? ""
        let words = (options?["o"]?.text ?? "").split(separator: ",")
        if words.contains("bind") || words.contains("rbind"), !device.isEmpty {
            source = .path(value.source.absolutePath(device, home: readerContext.home))
        } else if type == "tmpfs" {
            let size = words.first { $0.hasPrefix("size=") }.flatMap {
                ConfigurationGrammar.parseByteCount(String($0.dropFirst(5)))
            }
            source = .memory(UInt64(size ?? 0))
        } else {
            throw value.errorAtLocation(
                "the volume \(name) has type \(type), which only the host can mount",
                fix: "mount it on the host, and bind-mount that directory instead")
        }
        return source
    }

    /// Returns the reason why a host path is left unmounted: the path is containerd's or CRI-O's socket, or is in a masked
    /// directory. Returns nil for any other path.
    private static func unmountableReason(forHostPath path: String) -> String? {
        if engineSockets.contains(where: { path.hasSuffix("/" + $0) }),
            case .refused(let what, let fix) = noEngine
        {
            return "\(what); \(fix)"
        }
        let parts = path.split(separator: "/").drop { $0 == "var" }
        guard parts.count > 1, parts.first == "run", hidden.contains(String(parts[parts.startIndex + 1]))
        else { return nil }
        return
            "its sockets bypass the sidecar; allow a single socket with x-mesh: {sockets: [PATH]}"
    }

    mutating func addMount(
        _ source: Volume.Source, at target: String, isReadOnly: Bool = false,
        createsMissingSource isMade: Bool = false,
        propagation: MountPropagation = .none, _ item: ComposeValue
    ) throws(FileLineDiagnostic) {
        if case .path(let path) = source, ComposeServiceParser.isDockerSocket(path) {
            return try mountDockerSocket(at: target, item)
        }
        if case .path(let path) = source, let why = ComposeServiceParser.unmountableReason(forHostPath: path)
        {
            return addFinding(.otherwise("\(path) isn't mounted, because \(why)"), at: item.line)
        }
        if case .path(let path) = source, path.contains(":") || path.contains(",") {
            throw item.errorAtLocation("the path \(path) contains a colon or a comma", fix: "rename it")
        }
        let location = try item.withSourceLocation { () throws(ConfigurationError) in
            try ConfigurationGrammar.parseMountTarget(target)
        }
        if case .path(let path) = source {
            workload.hostPaths.append(
                .init(path: path, isMade: isMade, file: item.source.path, line: item.line))
            if let difference = propagation.deviationFromRequestedMode(at: location, isReadOnly: isReadOnly) {
                addFinding(difference, at: item.line)
            }
        }
        configuration.image.volumes.removeAll { $0.target == location }
        // Never mount a tmpfs read-only, because it would stay empty.
        let isMemory = if case .memory = source { true } else { false }
        configuration.image.volumes.append(
            Volume(
                source, at: location, isReadOnly: isReadOnly && !isMemory, followsHost: propagation != .none))
    }

    mutating func readVolumesFrom(_ value: ComposeValue) throws(FileLineDiagnostic) {
        var seen: Set<String> = [entry.key]
        try inheritVolumes(value, isReadOnly: false, &seen)
        // Start after each service that `volumes_from` names, because that service populates new volumes from its image. A
        // `pre_start` step gets no such dependency, because the step runs before its service.
        for name in value.items.compactMap({ $0.text?.prefix { $0 != ":" } }).map(String.init)
        where !project.steps.contains(entry.key) && !project.hasZeroReplicas(name) && name != entry.key {
            if let other = names.workloads[name] { addDependency(other, .started) }
        }
    }

    /// Adds the volumes of the services in `volumes_from`, recursively.
    ///
    /// - Parameter seen: the services whose volumes were already added.
    private mutating func inheritVolumes(
        _ value: ComposeValue, isReadOnly: Bool, _ seen: inout Set<String>
    ) throws(FileLineDiagnostic) {
        for item in value.items {
            let parts = try item.requireString("volumes_from").split(separator: ":").map(String.init)
            let isReadOnly = isReadOnly || parts.count > 1 && parts.last == "ro"
            guard let name = parts.first, name != "container", let owner = names.workloads[name],
                let other = project.root["services"]?.entry(named: name)
            else {
                throw item.errorAtLocation(
                    "volumes_from refers to an unknown service", fix: "use a service from this file")
            }
            guard seen.insert(name).inserted else { continue }
            guard seen.count <= Limits.composeFilesMaximum else {
                throw item.errorAtLocation(
                    "volumes come from more than \(Limits.composeFilesMaximum - 1) services",
                    fix: "use named volumes instead")
            }
            workload.volumeSources.append(.init(workload: owner, isReadOnly: isReadOnly))
            var reader = ComposeServiceParser(
                other, owner, names: names, project: project, readerContext: readerContext, host: host)
            if let volumes = other.value["volumes"] { try reader.readVolumes(volumes) }
            for var volume in reader.configuration.image.volumes
            where !configuration.image.volumes.contains(where: { $0.target == volume.target }) {
                let isMemory = if case .memory = volume.source { true } else { false }
                volume.isReadOnly = volume.isReadOnly || isReadOnly && !isMemory
                configuration.image.volumes.append(volume)
            }
            workload.hostPaths += reader.workload.hostPaths
            if let further = other.value["volumes_from"] {
                try inheritVolumes(further, isReadOnly: isReadOnly, &seen)
            }
        }
    }

    /// Reads `tmpfs` entries such as `/run:size=64m`.
    mutating func readTmpfs(_ value: ComposeValue) throws(FileLineDiagnostic) {
        for item in value.items {
            let parts = try item.requireString("tmpfs").split(separator: ":", maxSplits: 1).map(String.init)
            guard let target = parts.first else { continue }
            var size: UInt64 = 0
            for option in parts.count > 1 ? parts[1].split(separator: ",") : []
            where option.hasPrefix("size=") {
                size = try item.withContent(.text(String(option.dropFirst(5)), isPlain: true))
                    .requireByteSize("size")
            }
            try addMount(.memory(size), at: target, item)
        }
    }

    mutating func readSharedMemorySize(_ value: ComposeValue) throws(FileLineDiagnostic) {
        try addMount(.memory(try value.requireByteSize("shm_size")), at: "/dev/shm", value)
    }

    mutating func readReadOnly(_ value: ComposeValue) throws(FileLineDiagnostic) {
        configuration.image.isReadOnly = try value.requireBoolean("read_only")
    }

    // MARK: Secrets and configs

    mutating func readSecrets(_ value: ComposeValue) throws(FileLineDiagnostic) {
        try readSecretsOrConfigs(value, "secrets", directory: "/run/secrets/")
    }

    mutating func readConfigs(_ value: ComposeValue) throws(FileLineDiagnostic) {
        try readSecretsOrConfigs(value, "configs", directory: "/")
    }

    private mutating func readSecretsOrConfigs(
        _ value: ComposeValue, _ section: String, directory: String
    ) throws(FileLineDiagnostic) {
        for item in value.items {
            let name = try (item["source"] ?? item).requireString(section)
            guard let entry = project.root[section]?.entry(named: name) else {
                throw item.errorAtLocation(
                    "\(name) isn't defined in the top-level \(section)",
                    fix: "add \"\(name): {file: …}\" there")
            }
            let target = try item["target"]?.requireString("target") ?? name
            let location = target.hasPrefix("/") ? target : directory + target
            let content = try contentSource(of: entry, isSecret: section == "secrets")
            if case .output(let command) = content {
                addFinding(.otherwise("mesh apply reads \(name) from \(command.words[0])"), at: item.line)
            }
            let hasOwner = ["uid", "gid", "mode"].contains { item[$0] != nil }
            if case .copy(let file) = content, !hasOwner {
                try addMount(.path(file), at: location, isReadOnly: true, item)
                workload.grantedPaths.append(file)
                continue
            }
            // Validate the name, because it becomes part of a path.
            let volume = try item.withSourceLocation { () throws(ConfigurationError) in
                try ConfigurationGrammar.parseVolumeName(
                    "\(section).\(name)" + (hasOwner ? ".\(configuration.workload.name)" : ""))
            }
            var kept = ComposeWorkload.SecretOrConfigFile(name: volume, content: content)
            if hasOwner {
                kept.owner = [item["uid"]?.text ?? "0", item["gid"]?.text ?? "0"].joined(separator: ":")
                kept.mode = try item["mode"].map(ComposeServiceParser.parseFileMode) ?? kept.mode
            }
            try addMount(.named(kept.name), at: location, isReadOnly: true, item)
            workload.files.append(kept)
        }
    }

    /// Parses an octal file mode such as `0440`. A number that isn't valid octal is read as decimal, because a YAML tool may have
    /// converted `0440` to 288.
    private static func parseFileMode(_ value: ComposeValue) throws(FileLineDiagnostic) -> UInt32 {
        let text = try value.requireString("mode")
        let digits = text.hasPrefix("0o") ? String(text.dropFirst(2)) : text
        guard let mode = UInt32(digits, radix: 8) ?? UInt32(digits), mode <= 0o777 else {
            throw value.errorAtLocation("the mode \(text) isn't octal", fix: "write it as \"0440\"")
        }
        return mode
    }

    func secretOrConfigContent(of entry: ComposeValue.Entry) throws(FileLineDiagnostic) -> String {
        if let content = entry.value["content"] { return try content.requireString("content") }
        guard let name = try entry.value["environment"]?.requireString("environment") else {
            throw entry.value.errorAtLocation("\(entry.key) has no content", fix: "add file: PATH")
        }
        guard let text = project.variable(name, referencedBy: entry.value) else {
            throw entry.value.errorAtLocation(
                "the variable \(name) isn't set, but \(entry.key) requires it",
                fix: "set \(name)=… in .env next to the file")
        }
        return text
    }
}
