// Collects the files that one `mesh apply` has read, so that `mesh config export` can write them out on any manager.
//
// Theory of operation
//
//   Paths are stored relative to the files' nearest common directory, which is usually the project's directory. Files
//   outside the project that it refers to by absolute path are stored in a separate directory. The variables that came from
//   the shell, and the options that selected files and profiles, are written to an extra file, which the next `mesh apply`
//   reads instead.

import AgentLogic
import Applications
import Glibc
import HostClient
import HostSupport
import Identity
import Placement
import Planning
import Primitives
import SystemIO
import Volumes
import Workloads

package struct ProjectSourceArchiver {
    package static let outsideDirectory = "outside-the-project"

    private let names: [WorkloadName]
    private let directory: String
    private var files: Set<String>
    private var fixedPaths: Set<String> = []
    private var variables: [String: String] = [:]
    private var arguments: [String] = []

    /// Returns up to two archivers: one for the compose project's files, and one for all other source files.
    ///
    /// - Parameter options: the command-line arguments that can't be expressed in a file.
    package static func archivers(
        for workloads: [WorkloadToApply], compose: LoadedComposeProject?, manifests: LoadedManifests?,
        projectName: String?, options: [String]
    )
        -> [ProjectSourceArchiver]
    {
        var found: [ProjectSourceArchiver] = []
        if let compose {
            found.append(
                ProjectSourceArchiver(compose, workloads.filter { $0.spec.source == compose.source }))
        }
        let others: [WorkloadToApply] = workloads.filter { $0.spec.source != compose?.source }
        let files: [String] = Set(others.map(\.spec.source) + (manifests?.files ?? [])).sorted()
        if !others.isEmpty {
            var sources = ProjectSourceArchiver(
                others, files: files, directory: commonDirectory(of: files.map(FilePath.directory(of:))))
            sources.fixedPaths = sources.files.filter { !$0.isWithin(path: sources.directory) }
            sources.arguments =
                files.map { MountRoleAssigner.relativePath($0, to: sources.directory) }
                + (projectName.map { ["-p", $0] } ?? [])
            found.append(sources)
        }
        for index in found.indices { found[index].arguments += options }
        return found
    }

    private init(_ workloads: [WorkloadToApply], files: [String], directory: String) {
        names = workloads.map(\.spec.workload).sorted()
        self.directory = directory
        self.files = Set(files + workloads.flatMap(\.inputFiles))
    }

    private init(_ compose: LoadedComposeProject, _ workloads: [WorkloadToApply]) {
        let project: ComposeProject = compose.plan.project
        self.init(workloads, files: Array(compose.inputs.files), directory: project.directory)
        let texts: [String] = project.root.allStrings
        variables = compose.inputs.referencedShellVariables(
            includingHome: texts.contains { $0.hasPrefix("~") })
        fixedPaths = files.union([directory]).filter { path in
            (path == directory || !path.isWithin(path: directory)) && path != "/"
                && compose.mentionsAbsoluteOrTildePath(to: path, in: texts)
        }
        if compose.inputs.usesWorkingDirectory { fixedPaths.remove(directory) }
        variables[ComposeReaderInputs.exportVariable] = compose.plan.namespace
        if project.root["name"]?.text != project.name { variables["COMPOSE_PROJECT_NAME"] = project.name }
        for (name, paths, separator) in compose.inputs.choices where !paths.isEmpty {
            variables[name] = paths.map { MountRoleAssigner.relativePath($0, to: project.directory) }.joined(
                separator: separator)
        }
    }

    /// An archive of source files that the specs refer to, and that hasn't been stored yet.
    package struct PendingArchive {
        fileprivate let bytes: [UInt8]

        /// Stores the archive. A failure is returned as a warning instead of thrown, because it shouldn't keep a service from starting.
        package func store(in paths: MeshPaths) -> String? {
            do throws(CommandError) {
                try ProjectFileArchiveStore(paths).store(bytes, as: FileArchive.digest(of: bytes))
            } catch {
                return ProjectSourceArchiver.exportWarningText(for: error)
            }
            return nil
        }
    }

    private static func exportWarningText(for failure: CommandError) -> String {
        "warning: mesh config export won't include these files: \(failure.what)"
    }

    /// Archives the source files, and records the archive's digest in the workloads' specs. Returns nil if there is nothing to
    /// archive, or after adding a failure to `warnings`.
    package func makeArchiveAndRecordDigest(
        for workloads: inout [WorkloadToApply], _ paths: MeshPaths, warnings: inout [String]
    )
        -> PendingArchive?
    {
        let store = ProjectFileArchiveStore(paths)
        let standing: AppliedConfigArchiveReference? =
            AppliedConfigArchiveReference.latestArchivesByNamespace(
                in: names.compactMap { DeploymentOrderDiskReader.readWorkloadSpec(of: $0, in: paths) }
            ).values.max { $0.time < $1.time }
        var source: AppliedConfigArchiveReference? = standing
        var packed: PendingArchive?
        do throws(CommandError) {
            guard var archive = try buildArchive() else { return nil }
            let salt: [UInt8]? = standing.flatMap { store.archive($0.digest)?.source?.salt }
            archive.source?.salt =
                if let salt { salt } else {
                    try KeyFiles.randomKey().withUnsafeBytes { Array($0.prefix(16)) }
                }
            let bytes: [UInt8] = archive.encoded()
            let digest: String = FileArchive.digest(of: bytes)
            packed = PendingArchive(bytes: bytes)
            if digest != standing?.digest
                || ProjectSourceArchiver.isHostUnavailable(standing?.host ?? "", paths)
            {
                // Make the new archive's timestamp later than that of the previous `mesh apply`, even if the hosts' clocks disagree.
                let now = WallTime(milliseconds: WallTime.current().milliseconds)
                source = AppliedConfigArchiveReference(
                    digest: digest, host: ImageServerWorkload.localHostName(paths) ?? "",
                    time: max(now, standing.map { $0.time + .milliseconds(1) } ?? now))
            }
        } catch {
            source = nil
            warnings.append(ProjectSourceArchiver.exportWarningText(for: error))
        }
        for index in workloads.indices where names.contains(workloads[index].spec.workload) {
            workloads[index].spec.appliedSource = source
        }
        return packed
    }

    private static func isHostUnavailable(_ host: String, _ paths: MeshPaths) -> Bool {
        guard let hosts = try? DomainHosts.connectIfRunning(paths)?.allHosts(), !hosts.isEmpty else {
            return false
        }
        return !hosts.contains { $0.isAlive && $0.hostStatus.host == host }
    }

    /// Builds the archive, or returns nil if none of the sources is a regular file.
    private func buildArchive() throws(CommandError) -> FileArchive? {
        let apart: Set<String> = fixedPaths.subtracting([directory])
        let top: String = ProjectSourceArchiver.commonDirectory(
            of: [directory] + files.subtracting(apart).map(FilePath.directory(of:)))
        func archiveRelativePath(_ path: String) -> String {
            String(path.dropFirst(top == "/" ? 1 : top.count + 1))
        }
        var entries: [FileArchive.Entry] = []
        var size: Int = 0
        for file in files {
            guard
                let entry = try FileArchive.Entry(
                    file: file,
                    as: apart.contains(file)
                        ? ProjectSourceArchiver.outsideDirectory + file : archiveRelativePath(file))
            else { continue }
            entries.append(entry)
            size += entry.content.count
            guard size <= Limits.projectBytesMaximum, entries.count < Limits.projectFilesMaximum else {
                throw CommandError(
                    "they exceed \(Limits.projectBytesMaximum >> 20) MiB or "
                        + "\(Limits.projectFilesMaximum) files",
                    fix: "")
            }
        }
        guard !entries.isEmpty else { return nil }
        if !variables.isEmpty {
            let path: String = archiveRelativePath(
                MountRoleAssigner.absolutePath(FileArchive.exportedVariablesName, in: directory))
            entries.append(
                FileArchive.Entry(path: path, kind: .file, mode: 0o600, content: Array(variablesText.utf8)))
        }
        var source = FileArchive.ApplyCommandMetadata()
        source.workloads = names.map(\.description)
        source.directory = archiveRelativePath(directory)
        source.arguments = arguments
        source.fixedPaths = fixedPaths.sorted()
        return FileArchive(entries, source: source)
    }

    private var variablesText: String {
        "# The shell's variables and the options with which this project was applied. mesh reads them before .env.\n"
            + variables.sorted { $0.key < $1.key }.map { DotEnv.assignmentLine($0.key, $0.value) }.joined()
    }

    // MARK: Paths

    static func commonDirectory(of directories: [String]) -> String {
        var common: String = directories.first ?? "/"
        while !directories.allSatisfy({ $0.isWithin(path: common) }), common != "/" {
            common = FilePath.directory(of: common)
        }
        return common
    }
}

extension WorkloadToApply {
    /// The individual host files that the workload receives: secrets, configs, certificates, and small files that are mounted
    /// read-only, except system files.
    package var inputFiles: [String] {
        let mounted: [String] = configuration.images.flatMap(\.volumes).compactMap { volume in
            guard volume.isReadOnly, case .path(let given) = volume.source else { return nil }
            let path: String = MountRoleAssigner.absolutePath(given, in: spec.directory)
            guard !spec.mounts.contains(where: { $0.path == path }),
                FileStatus(path).map({ !$0.isDirectory && $0.size <= Limits.carriedBytesMaximum })
                    == true,
                !MountRoleAssigner.isSystemPath(
                    path, isReadOnly: true, isInProject: path.isWithin(path: spec.directory))
            else { return nil }
            return path
        }
        let granted: [String] = (compose?.files ?? []).compactMap { file in
            switch file.content {
            case .copy(let path): path
            case .output(let command): command.subject.hasPrefix("/") ? command.subject : nil
            case .text: nil
            }
        }
        let base: String = FilePath.directory(of: compose?.file ?? spec.source)
        return mounted + granted
            + spec.placement.sites.flatMap(\.files.values).map {
                MountRoleAssigner.absolutePath($0, in: base)
            }
    }
}

extension LoadedComposeProject {
    /// Returns whether the compose files refer to `path` by an absolute path or by `~`, so that it is the same in every checkout.
    ///
    /// - Parameter texts: all strings in the project, if the caller has already collected them.
    func mentionsAbsoluteOrTildePath(to path: String, in texts: [String]? = nil) -> Bool {
        let home: String = inputs.shell["HOME"] ?? "/"
        let spellings: [String] =
            [path] + (path.isWithin(path: home) ? ["~" + path.dropFirst(home.count)] : [])
        return (texts ?? plan.project.root.allStrings).contains { text in
            spellings.contains { text.isWithin(path: $0) || text.hasPrefix($0 + ":") }
        }
    }
}

extension ComposeValue {
    /// All strings in this value and its descendants.
    fileprivate var allStrings: [String] {
        switch content {
        case .null: []
        case .text(let text, _): [text]
        case .list(let items): items.flatMap(\.allStrings)
        case .mapping(let entries): entries.flatMap(\.value.allStrings)
        }
    }
}
