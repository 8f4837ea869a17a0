// The service and volume names that the compose project in the current directory defines, under any profile.
//
// Stopping a service must work even if the compose file is broken, so this type reads as much as it can. The compose files aren't
// decrypted, and their secret commands aren't run. The search for the files may still run `sops` on an encrypted env file, and
// ignores a failure.

import Applications
import ConfigFiles
import HostClient
import HostSupport
import Identity
import Planning
import Primitives
import SystemIO
import Workloads

package struct ProjectNameQualifier {
    package let identity: ComposeProjectIdentity
    package var namespace: String { identity.namespace }
    /// The directory of the first compose file. Nil if only `COMPOSE_PROJECT_NAME` names the project, in which case unqualified
    /// names are assumed to belong to the project.
    package private(set) var checkout: String?
    package private(set) var pool: ProjectPool = .unrestricted
    private var services: Set<String>?
    private var volumes: Set<String>?
    /// The project's directory, and the host paths of its writable bind mounts.
    private var binds: (directory: String, paths: [String]) = ("/", [])
    /// The locations of mesh's directories, used to look up a name that isn't in the compose files in the stored deployment orders.
    private let paths: MeshPaths

    /// Returns nil if no compose file is found and `COMPOSE_PROJECT_NAME` names no project.
    ///
    /// - Throws: if the project is ambiguous, or if the machine that has it can't be queried.
    package init?(_ paths: MeshPaths) throws {
        self.paths = paths
        let options = ComposeCommandLineOptions()
        let files: [String] = ((try? ComposeProjectFiles.filesToApply([], nil)) ?? []).map(
            SymlinkPreservingPath.absolute)
        guard !files.isEmpty else {
            guard let name = ComposeEnvironment.projectSelectionVariables(options)["COMPOSE_PROJECT_NAME"],
                !name.isEmpty
            else {
                return nil
            }
            identity = try KnownProjects(paths).resolveProject(
                using: ProjectIdentityResolver(writtenName: name)
            )
            .identity
            return
        }
        let found = try ComposeProjectFiles(files, options, isSearched: true).identifyProject(options, paths)
        {
            ProjectNameQualifier.projectNameOrGuess(
                of: $0, ProjectNameQualifier.makeComposeReaderContext(for: $0, usesCurrentEnvRules: $1), paths
            )
        }
        let directory: ComposeProjectFiles = found.files
        (identity, checkout) = (found.project.identity, FilePath.directory(of: directory.files[0]))
        var context: ComposeProject.LoadingInputs = ProjectNameQualifier.makeComposeReaderContext(
            for: directory, usesCurrentEnvRules: true)
        context.identity = found.project.identity
        if let project = try? ComposeProject(directory.files, directory: directory.directory, context),
            let entries = project.root["services"]?.entries, !entries.isEmpty
        {
            services = Set(entries.map { ProgramName.sanitized($0.key) })
            volumes = Set(project.namedVolumes.map(\.meshName))
            binds = (project.directory, project.writableBinds)
            pool = project.pool
            return
        }
        pool = ProjectNameQualifier.pool(ofUnloadableFiles: directory.files)
        let keys: [String] = ProjectNameQualifier.composeFileLines(of: directory).flatMap(
            ProjectNameQualifier.likelyYAMLKeys)
        (services, volumes) = (Set(keys.map { ProgramName.sanitized($0) }), Set(keys))
    }

    /// Returns `NAMESPACE/NAME` if `text` is the unqualified name of one of the project's services or instances, otherwise nil.
    /// Without compose files, any plausible service name is accepted.
    package func qualifiedWorkloadName(for text: String) -> String? {
        guard !text.isEmpty, !text.contains(where: "/*?".contains) else { return nil }
        let bare: String = InstanceName(text).workload
        let label: String = ProgramName.sanitized(bare)
        guard let services else {
            return bare == namespace || FileStatus(text) != nil || !WorkloadName.isDNSLabel(bare)
                ? nil : "\(namespace)/\(text)"
        }
        // Also accept the name of a deployed workload, because a service that was removed from the compose file may still be running.
        let isOwn: Bool =
            services.contains(label)
            || (try? WorkloadName(namespace: namespace, name: label)).flatMap {
                DeploymentOrderDiskReader.readWorkloadSpec(of: $0, in: paths)
            } != nil
        return isOwn ? "\(namespace)/\(label)\(text.dropFirst(bare.count))" : nil
    }

    /// Prefixes `text` with the project's namespace, giving `NAMESPACE/NAME`, if `text` could name one of the project's volumes.
    /// Returns nil if it can't, or if it already has a namespace.
    package func qualifiedVolumeName(for text: String) -> String? {
        guard !text.isEmpty, !text.contains("/") else { return nil }
        let isOwn: Bool =
            volumes?.contains(String(text.prefix { $0 != "@" })) != false
            || text.hasPrefix("bind-")
            || text.contains("_") && services?.contains(String(text.prefix { $0 != "_" })) == true
        return isOwn ? "\(namespace)/\(text)" : nil
    }

    /// Returns the name of the volume that will back the writable bind mount at the path `text` once the project is applied.
    /// Returns nil if the path isn't such a mount, or lies inside another such mount.
    package func volumeName(forBindPath text: String) -> String? {
        let path: String = MountRoleAssigner.absolutePath(SymlinkPreservingPath.absolute(text), in: "/")
        guard binds.paths.contains(path),
            !binds.paths.contains(where: { $0 != path && path.isWithin(path: $0) })
        else { return nil }
        return "\(namespace)/\(MountRoleAssigner.volumeName(ofBind: path, in: binds.directory))"
    }

    /// Returns the host directory of the writable bind mount that will use the volume `name`.
    package func bindDirectory(forVolume name: String) -> String? {
        binds.paths.first { volumeName(forBindPath: $0) == name }
    }

    // MARK: Reading

    /// Reads the pool from files that can't be loaded as a project. Variables aren't expanded.
    package static func pool(ofUnloadableFiles files: [String]) -> ProjectPool {
        var pool: ProjectPool = .unrestricted
        for path in files {
            guard let text = readText(path) else { continue }
            let words: [Substring] = text.split { $0.isWhitespace || "{,".contains($0) }
            guard words.contains("x-mesh:") else { continue }
            let source = ComposeSourceFile(path: path, directory: "/")
            if let root = try? ComposeYAMLParser.parseNonEmptyDocuments(Array(text.utf8), source).first {
                let found = ProjectPool(root: root)
                if found != .unrestricted { pool = found }
            } else if words.contains("pool:") {
                pool = .unknown(reason: "the file is not valid YAML")
            }
        }
        return pool
    }

    private static func hasEncryptedValuePrefix(_ value: String) -> Bool { value.hasPrefix("ENC[") }

    private static func readText(_ path: String) -> String? {
        guard FileStatus(path)?.isDirectory == false,
            let bytes = FileBytes.read(path, limit: Limits.composeFileBytesMaximum)
        else { return nil }
        return (try? TextFileNormalizer.decodeText(bytes, atMost: Limits.composeFileBytesMaximum))
            ?? String(decoding: bytes, as: UTF8.self)
    }

    private static func composeFileLines(of directory: ComposeProjectFiles) -> [Substring] {
        directory.files.compactMap(readText).flatMap { $0.split(whereSeparator: \.isNewline) }
    }

    private static func makeComposeReaderContext(
        for directory: ComposeProjectFiles, usesCurrentEnvRules followsVariables: Bool
    )
        -> ComposeProject.LoadingInputs
    {
        let environment: ComposeEnvironment? = try? directory.environmentSources(
            ComposeCommandLineOptions(), usesCurrentEnvRules: followsVariables, read: { readText($0) })
        let variables: [String: String] =
            (try? environment?.mergedVariables(read: { readText($0) })) ?? environment?.shell
            ?? ProcessEnvironment.environment()
        return ComposeProject.LoadingInputs(
            variables: variables, home: variables["HOME"] ?? "/",
            tree: { [inputs = directory.inputs] (source) throws(FileLineDiagnostic) in
                let key: String = "\(source.path) \(source.directory)"
                if let trees = inputs.trees[key] { return trees }
                let trees: [ComposeValue] = try ComposeYAMLParser.parseNonEmptyDocuments(
                    Array((readText(source.path) ?? "").utf8), source)
                inputs.trees[key] = trees
                return trees
            }, read: { readText($0) })
    }

    /// Returns the project's name, or a guess if the compose files can't be parsed.
    private static func projectNameOrGuess(
        of directory: ComposeProjectFiles, _ context: ComposeProject.LoadingInputs, _ paths: MeshPaths
    ) -> ComposeProject.ResolvedProjectName {
        if let name = try? ComposeProject.projectName(
            ofFiles: directory.files, directory: directory.directory, context),
            !hasEncryptedValuePrefix(name.text)
        {
            return name
        }
        let written: String? = composeFileLines(of: directory).last { $0.hasPrefix("name:") }?.dropFirst(
            "name:".count
        )
        .split { $0.isWhitespace || "\"'".contains($0) }.first.map(String.init)
        let applied = Set(
            DeploymentOrderDiskReader.specs(in: paths).values.filter { $0.source == directory.files[0] }.map {
                $0.composeOrigin?.project.writtenName ?? $0.workload.namespace
            })
        let guesses: [String?] = [
            context.variables["COMPOSE_PROJECT_NAME"], written?.contains("$") == true ? nil : written,
            applied.count == 1 ? applied.first : nil,
        ]
        if let name = guesses.compactMap({ $0 }).first(where: { !$0.isEmpty && !hasEncryptedValuePrefix($0) })
        {
            return ComposeProject.ResolvedProjectName(name, isExplicit: true)
        }
        return ComposeProject.ResolvedProjectName(
            directory.directory.split(separator: "/").last.map(String.init) ?? "default", isExplicit: false)
    }

    /// Returns the words in `line` that are followed by a colon, as an approximation of its YAML keys.
    private static func likelyYAMLKeys(in line: Substring) -> [String] {
        line.split(separator: ":", omittingEmptySubsequences: false).dropLast().compactMap { part in
            part.split { $0.isWhitespace || "\"'{,".contains($0) }.last.map(String.init)
        }
    }
}
