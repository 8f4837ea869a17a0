// Reads a container's mounts: host directories, volumes that mesh manages, ConfigMaps and Secrets.

import Primitives
import Workloads

/// A volume of a Pod.
enum PodVolume: Hashable {
    /// A tmpfs with its size limit in bytes, or 0 if it has none.
    case memory(UInt64)
    /// An `emptyDir` that several containers share or that is stored on disk, with its name and size limit. An `ephemeral` volume
    /// is treated as such an `emptyDir`.
    case shared(String, UInt64)
    /// A named volume that mesh manages for the namespace.
    case kept(String)
    case host(path: String, isMade: Bool)
    /// Files whose contents come from the manifests, and the name of the directory that holds them.
    case files([PodVolumeFile], name: String)
    /// A volume that has already been reported as an error.
    case none
}

/// A file whose content is in a manifest, to be written to a volume.
package struct ManifestDefinedFile: Hashable, Sendable {
    package let namespace: String
    /// The volume's name, followed by the file's path if the volume is a directory: `configmap-settings.1f3a/web.conf`.
    package let path: String
    package let bytes: [UInt8]
}

struct PodVolumeFile: Hashable {
    /// The file's path within the volume.
    var path: String
    var bytes: [UInt8]
}

extension PodReader {
    // MARK: ConfigMaps and Secrets

    /// Returns the data of the referenced ConfigMap or Secret, or nil if the object is optional and missing.
    func referencedData(
        _ kind: ManifestKind, _ reference: ComposeValue
    ) throws(FileLineDiagnostic) -> [(key: String, bytes: [UInt8])]? {
        let name = (reference["name"] ?? reference["secretName"])?.text ?? ""
        guard let source = objects.object(kind, name, in: namespace) else {
            if try reference["optional"]?.requireBoolean("optional") == true { return nil }
            let near = SpellingSuggestion.closestMatch(
                to: name, in: objects.objects(ofKind: kind, in: namespace).map(\.name))
            let made = kind == .secret ? "secret generic" : "configmap"
            throw reference.errorAtLocation(
                "\(kind.rawValue)/\(name) isn't defined in these files",
                fix: near.map { "did you mean \($0)?" }
                    ?? "apply its file too, or generate it with "
                    + "kubectl create \(made) \(name) … --dry-run=client -o yaml"
            )
        }
        return try ConfigMapAndSecretData.read(source)
    }

    // MARK: Volumes

    mutating func readVolumes(_ value: ComposeValue) throws(FileLineDiagnostic) {
        for item in value.items {
            guard let name = try item["name"]?.requireString("name"), !name.isEmpty else {
                throw item.errorAtLocation("a volume has no name", fix: "add name: …")
            }
            volumes[name] = PodVolume.none
            do throws(FileLineDiagnostic) { volumes[name] = try parseVolume(item, name) } catch {
                addFinding(.refused(error.error.what, fix: error.error.fix), line: error.line)
            }
        }
    }

    private mutating func parseVolume(_ item: ComposeValue, _ name: String) throws(FileLineDiagnostic)
        -> PodVolume
    {
        if let order = item["emptyDir"] { return try parseEmptyDirVolume(order, name) }
        if let directory = item["hostPath"] {
            let path = try directory["path"]?.requireString("path") ?? ""
            guard path.hasPrefix("/"), !path.contains(":"), !path.contains(",") else {
                throw directory.errorAtLocation(
                    "\"\(path)\" is not a valid host path", fix: "write path: /DIR")
            }
            if ["docker.sock", "podman.sock", "containerd.sock", "crio.sock"].contains(where: {
                path.hasSuffix("/" + $0)
            }) {
                throw directory.errorAtLocation(
                    "there is no container engine to connect to",
                    fix: "remove the volume, and use mesh ps and mesh logs for status")
            }
            return .host(path: path, isMade: directory["type"]?.text?.hasSuffix("OrCreate") == true)
        }
        if let claim = item["persistentVolumeClaim"] {
            let claimed = try claim["claimName"]?.requireString("claimName") ?? name
            if objects.object(.persistentVolumeClaim, claimed, in: namespace) == nil {
                addFinding(
                    .otherwise(
                        "the claim \(claimed) isn't defined in these files, and starts as an empty volume"),
                    line: item.line)
            }
            return .kept(claimed)
        }
        if item["ephemeral"] != nil { return .shared(scratchVolumeName(name), 0) }
        if let map = item["configMap"] {
            return try makeConfigMapOrSecretVolume(
                sources: [(.configMap, map)], name: "configmap-\(map["name"]?.text ?? name)")
        }
        if let secret = item["secret"] {
            return try makeConfigMapOrSecretVolume(
                sources: [(.secret, secret)], name: "secret-\(secret["secretName"]?.text ?? name)")
        }
        if let own = item["downwardAPI"] {
            return .files(try downwardAPIFiles(own), name: "pod-\(podName)-\(name)")
        }
        if let parts = item["projected"] {
            var files: [PodVolumeFile] = []
            for part in parts["sources"]?.items ?? [] {
                if let map = part["configMap"] { files += try filesForSelectedKeys(.configMap, map) }
                if let secret = part["secret"] { files += try filesForSelectedKeys(.secret, secret) }
                if let own = part["downwardAPI"] { files += try downwardAPIFiles(own) }
                if part["serviceAccountToken"] != nil || part["clusterTrustBundle"] != nil {
                    addFinding(.otherwise("no token is mounted, because there is no API server"))
                }
            }
            return .files(files, name: "pod-\(podName)-\(name)")
        }
        // Don't report an unsupported volume type here, because the table of manifest fields already rejects it.
        return item.entries.count > 1 ? .none : .shared(scratchVolumeName(name), 0)
    }

    /// Returns the name of an on-disk directory that lasts as long as its Pod. Each run of a CronJob is a new Pod, and so is each
    /// retry of a Job that doesn't restart its containers.
    private func scratchVolumeName(_ name: String) -> String {
        let isOnce =
            object.kind == .cronJob || isJob && object.pod?["spec"]?["restartPolicy"]?.text != "OnFailure"
        return (isOnce ? Volume.ScratchLifetime.ofLaunch : .ofInstance).rawValue + name
    }

    private mutating func parseEmptyDirVolume(_ order: ComposeValue, _ name: String)
        throws(FileLineDiagnostic)
        -> PodVolume
    {
        let spec = object.pod?["spec"]
        let containers = (spec?["containers"]?.items ?? []) + (spec?["initContainers"]?.items ?? [])
        let count = containers.count { container in
            container["volumeMounts"]?.items.contains { $0["name"]?.text == name } == true
        }
        let size =
            try order["sizeLimit"].map { (value) throws(FileLineDiagnostic) in
                try value.requireMemoryBytes("sizeLimit")
            } ?? 0
        let bytes = size > 0 && size < 0x1p60 ? UInt64(size) : 0
        guard order["medium"]?.text == "Memory" else {
            if bytes > 0 { addFinding(.otherwise("\(name) may grow beyond its sizeLimit"), line: order.line) }
            return .shared(scratchVolumeName(name), bytes)
        }
        guard containers.count == 1 else { return count > 1 ? .shared(name, bytes) : .memory(bytes) }
        addFinding(
            .otherwise("\(name) is in memory, and so is empty whenever the program starts"),
            line: order.line)
        return .memory(bytes)
    }

    private mutating func makeConfigMapOrSecretVolume(
        sources: [(ManifestKind, ComposeValue)], name: String
    ) throws(FileLineDiagnostic) -> PodVolume {
        var files: [PodVolumeFile] = []
        for (kind, source) in sources { files += try filesForSelectedKeys(kind, source) }
        // If `items` selects a subset of the keys, include the Pod in the volume's name. Other Pods may select different keys of
        // the same ConfigMap or Secret.
        let isWhole = sources.allSatisfy { $0.1["items"] == nil }
        return .files(files, name: isWhole ? name : "pod-\(podName)-\(name)")
    }

    /// Returns a file for each key of a ConfigMap or Secret, or only for the keys listed in `items`.
    private func filesForSelectedKeys(_ kind: ManifestKind, _ reference: ComposeValue)
        throws(FileLineDiagnostic) -> [PodVolumeFile]
    {
        guard let data = try referencedData(kind, reference) else { return [] }
        guard let items = reference["items"] else {
            return data.map { PodVolumeFile(path: $0.key, bytes: $0.bytes) }
        }
        var files: [PodVolumeFile] = []
        for item in items.items {
            let key = try item["key"]?.requireString("key") ?? ""
            guard let entry = data.first(where: { $0.key == key }) else {
                throw item.errorAtLocation(
                    "there is no key \(key) to mount",
                    fix: "use one of \(data.map(\.key).joined(separator: ", "))")
            }
            files.append(
                PodVolumeFile(
                    path: try PodReader.parseRelativePath(item["path"], default: key), bytes: entry.bytes)
            )
        }
        return files
    }

    /// Returns the files of a `downwardAPI` volume, which expose fields of the Pod.
    private mutating func downwardAPIFiles(_ source: ComposeValue) throws(FileLineDiagnostic)
        -> [PodVolumeFile]
    {
        var files: [PodVolumeFile] = []
        for item in source["items"]?.items ?? [] {
            let path = try PodReader.parseRelativePath(item["path"], default: "")
            let text: String
            if let resource = item["resourceFieldRef"] {
                text = try self.downwardAPIValue(ofResource: resource)
            } else {
                let field = try item["fieldRef"]?["fieldPath"]?.requireString("fieldPath") ?? ""
                if let section = ["metadata.labels": "labels", "metadata.annotations": "annotations"][field] {
                    let entries = ManifestObject.stringDictionary(object.pod?["metadata"]?[section]).sorted {
                        $0.key < $1.key
                    }
                    text = entries.map { "\($0.key)=\"\($0.value)\"\n" }.joined()
                } else {
                    text = try self.downwardAPIValue(ofField: field, item)
                }
            }
            files.append(PodVolumeFile(path: path, bytes: Array(text.utf8)))
        }
        return files
    }

    /// Parses a relative path within a volume, and rejects any path that could escape the volume.
    private static func parseRelativePath(_ value: ComposeValue?, default usual: String)
        throws(FileLineDiagnostic)
        -> String
    {
        let text = try value?.requireString("path") ?? usual
        let parts = text.split(separator: "/", omittingEmptySubsequences: false)
        guard let value,
            parts.contains(where: { $0.isEmpty || $0 == "." || $0 == ".." }) || text.contains(",")
                || text.contains(":")
        else { return text }
        throw value.errorAtLocation(
            "\"\(text)\" is not a valid path in a volume", fix: "write DIR/FILE, without . and ..")
    }

    /// Reads a StatefulSet's `volumeClaimTemplates`. Each volume is named as in Kubernetes, such as `www-web-0`.
    mutating func readVolumeClaimTemplates(_ value: ComposeValue) throws(FileLineDiagnostic) {
        for item in value.items {
            let name = try item["metadata"]?["name"]?.requireString("name") ?? ""
            guard !name.isEmpty else {
                throw item.errorAtLocation("a claim has no name", fix: "add metadata: {name: …}")
            }
            volumes[name] = .kept("\(name)-\(podName)")
        }
    }

    // MARK: Mounts

    mutating func readMounts(_ value: ComposeValue) throws(FileLineDiagnostic) {
        for item in value.items {
            let name = try item["name"]?.requireString("name") ?? ""
            guard let volume = volumes[name] else {
                let near = SpellingSuggestion.closestMatch(to: name, in: volumes.keys.sorted())
                throw item.errorAtLocation(
                    "the Pod has no volume \(name)",
                    fix: near.map { "did you mean \($0)?" } ?? "add it to volumes:")
            }
            let path = try item["mountPath"]?.requireString("mountPath") ?? ""
            let target = try item.withSourceLocation { () throws(ConfigurationError) in
                try ConfigurationGrammar.parseMountTarget(path)
            }
            let part = try subPath(of: item)
            let isReadOnly = try item["readOnly"]?.requireBoolean("readOnly") ?? false
            guard let source = try mountSource(volume, part, item) else { continue }
            configuration.image.volumes.removeAll { $0.target == target }
            // Don't mount an unshared tmpfs read-only, because it would stay empty.
            let isMemory = if case .memory = source.0 { true } else { false }
            let word: String = try item["mountPropagation"]?.requireString("mountPropagation") ?? ""
            let propagation: MountPropagation = MountPropagation(word) ?? .none
            var mounted = Volume(
                source.0, at: target, isReadOnly: !isMemory && (isReadOnly || source.isReadOnly),
                followsHost: propagation != .none)
            if case .path = source.0,
                let difference = propagation.deviationFromRequestedMode(
                    at: target, isReadOnly: mounted.isReadOnly)
            {
                addFinding(difference, line: item.line)
            }
            if case .shared(let name, _) = volume {
                // Containers that mount the same `subPath` of the volume share the files in it.
                mounted.sharing = try self.validatedVolumeName(part.isEmpty ? name : "\(name)/\(part)", item)
                mounted.isReadOnly = isReadOnly
            }
            configuration.image.volumes.append(mounted)
        }
    }

    /// Returns the mount's `subPath` or expanded `subPathExpr`, or an empty string for the whole volume.
    private func subPath(of item: ComposeValue) throws(FileLineDiagnostic) -> String {
        var text = try item["subPath"]?.requireString("subPath") ?? ""
        if let expression = item["subPathExpr"] {
            text = ManifestStringParsing.expandVariables(
                try expression.requireString("subPathExpr"), variables)
        }
        return text.isEmpty
            ? "" : try PodReader.parseRelativePath(item.withContent(.text(text, isPlain: false)), default: "")
    }

    /// Returns the source of a mount, or nil if the volume was rejected.
    ///
    /// - Parameter part: the mount's `subPath`, or empty for the whole volume.
    private mutating func mountSource(
        _ volume: PodVolume, _ part: String, _ item: ComposeValue
    ) throws(FileLineDiagnostic) -> (Volume.Source, isReadOnly: Bool)? {
        switch volume {
        case .none: return nil
        case .memory(let size), .shared(_, let size): return (.memory(size), false)
        case .kept(let name):
            guard !part.isEmpty else { return (.named(try self.validatedVolumeName(name, item)), false) }
            addFinding(.otherwise("\(part) is a separate volume"))
            return (.named(try self.validatedVolumeName("\(name).\(part)", item)), false)
        case .host(let path, let isMade):
            let whole = part.isEmpty ? path : "\(path)/\(part)"
            workload.hostPaths.append(
                .init(path: whole, isMade: isMade || !part.isEmpty, file: item.source.path, line: item.line))
            return (.path(whole), false)
        case .files(let files, let name):
            return (try addVolumeFromManifestFiles(files, name: name, subPath: part, mount: item), true)
        }
    }

    /// Adds a volume of files whose contents come from the manifests, and returns its mount source. `part` is the mount's `subPath`.
    private mutating func addVolumeFromManifestFiles(
        _ files: [PodVolumeFile], name: String, subPath part: String, mount item: ComposeValue
    ) throws(FileLineDiagnostic) -> Volume.Source {
        if let file = files.first(where: { $0.path == part }) {
            let volume = try self.validatedVolumeName("\(name).\(part)", item)
            addVolumeFile(volume, file.bytes)
            return .named(volume)
        }
        let own = part.isEmpty ? files : files.filter { $0.path.hasPrefix(part + "/") }
        guard !own.isEmpty else {
            if part.isEmpty { return .memory(0) }
            throw item.errorAtLocation(
                "the volume has no file \(part)",
                fix: "use one of \(files.map(\.path).joined(separator: ", "))")
        }
        // Derive the volume's name from its file paths, so that a changed set of files gets a new volume without stale files.
        let paths = own.map { part.isEmpty ? $0.path : String($0.path.dropFirst(part.count + 1)) }
        let stem = part.isEmpty ? name : "\(name).\(part)"
        let volume = try self.validatedVolumeName(
            stem + GeneratedVolumeNaming.hashSuffix(forFilePaths: paths), item)
        for (path, file) in zip(paths, own) {
            addVolumeFile("\(volume)/\(path)", file.bytes)
        }
        return .named(volume)
    }

    private mutating func addVolumeFile(_ path: String, _ bytes: [UInt8]) {
        let file = ManifestDefinedFile(namespace: namespace, path: path, bytes: bytes)
        if !files.contains(file) { files.append(file) }
    }

    private func validatedVolumeName(_ text: String, _ item: ComposeValue) throws(FileLineDiagnostic)
        -> String
    {
        let plain = String(text.map { $0 == "/" || $0 == " " ? "." : $0 })
        return try item.withSourceLocation { () throws(ConfigurationError) in
            try ConfigurationGrammar.parseVolumeName(plain)
        }
    }
}

// MARK: - Data

enum ConfigMapAndSecretData {
    /// Returns the data of a ConfigMap or Secret, by key.
    static func read(_ object: ManifestObject) throws(FileLineDiagnostic) -> [(key: String, bytes: [UInt8])] {
        var found: [(key: String, bytes: [UInt8])] = []
        let encoded = object.kind == .secret ? "data" : "binaryData"
        let plain = object.kind == .secret ? "stringData" : "data"
        for entry in [encoded, plain].flatMap({ object.value[$0]?.entries ?? [] })
        where !isValidFileName(entry.key) {
            throw FileLineDiagnostic(
                entry.line,
                ConfigurationError(
                    "\(object.title): \"\(entry.key)\" is not a valid file name",
                    fix: "use letters, digits, _, . and -"),
                file: object.value.source.path)
        }
        for entry in object.value[encoded]?.entries ?? [] where !entry.value.isNull {
            guard let bytes = Base64.decode(try entry.value.requireString(entry.key)) else {
                throw FileLineDiagnostic(
                    entry.line,
                    ConfigurationError(
                        "\(object.title): \(entry.key) isn't Base64",
                        fix: object.kind == .secret
                            ? "put plain text under stringData:" : "put plain text under data:"),
                    file: object.value.source.path)
            }
            found.append((entry.key, bytes))
        }
        for entry in object.value[plain]?.entries ?? [] {
            if object.value[encoded]?[entry.key] != nil { found.removeAll { $0.key == entry.key } }
            found.append(
                (entry.key, entry.value.isNull ? [] : Array(try entry.value.requireString(entry.key).utf8)))
        }
        return found
    }

    /// Returns whether `key` is a valid file name. A key becomes a file name when a Pod mounts the object.
    private static func isValidFileName(_ key: String) -> Bool {
        (1...253).contains(key.utf8.count) && key != "." && key != ".."
            && key.utf8.allSatisfy { $0 > 0x1F && $0 != 0x7F && $0 != UInt8(ascii: "/") }
    }
}
