// Finds the files of a project that another host needs, and writes them to a stream.

import AgentLogic
import Applications
import Glibc
import HostClient
import HostSupport
import Identity
import Placement
import Primitives
import SystemIO
import Volumes
import Workloads

package struct ProjectSender {
    package private(set) var notes: [String] = []
    /// The read-only bind mounts and secrets that aren't sent, for example because they are missing here, unreadable or too large.
    package private(set) var unsent: [String] = []
    package private(set) var project: SentProjectMetadata
    /// The files and directories to send, each with its ignore patterns.
    private var sources:
        [(part: SentProjectMetadata.ArchiveFrameKind, path: String, ignored: DockerIgnoreRules)] = []
    @Boxed private var compose: LoadedComposeProject?
    private var writable: [String] = []

    /// Collects the project's files to send.
    ///
    /// - Parameters:
    ///   - named: the absolute paths of the files on the command line or, if none were given, of the files found by default.
    ///   - runs: whether the command runs or builds the project, and therefore needs its secrets and build contexts.
    package init(
        _ workloads: [WorkloadToApply], compose: LoadedComposeProject?, otherFiles: [String],
        named: SentProjectMetadata.CommandLineFilePaths,
        words: [String], runs: Bool
    ) throws(CommandError) {
        self.compose = compose
        let others: [String] = otherFiles + workloads.map(\.spec.source).filter { $0 != compose?.source }
        let origin: String =
            compose?.plan.project.directory
            ?? ProjectSourceArchiver.commonDirectory(of: others.map(FilePath.directory(of:)))
        let last: String = origin.split(separator: "/").last.map(String.init) ?? "project"
        // Use the project name that is written in the compose files, even if the project runs under another name. The bind mount
        // paths on the remote host contain the name, and must not change when the project is renamed.
        let written: String? = compose.map { ComposeProjectIdentity.normalized($0.plan.project.name) }
        let name: String = (written?.isEmpty == true ? compose?.plan.namespace : written) ?? last
        project = SentProjectMetadata(
            name: name, namespace: compose?.plan.namespace ?? "", words: words, origin: origin)
        project.identity = compose?.plan.project.identity
        project.named = SentProjectMetadata.CommandLineFilePaths(
            files: try named.files.map(relativePath), composeFiles: try named.composeFiles.map(relativePath),
            envFiles: named.envFiles.map { MountRoleAssigner.relativePath(pathToSendAs(for: $0), to: origin) }
        )
        let mounted: Set<String> = addBindMounts(of: workloads)
        let read = Set(others + (compose?.inputs.files ?? []) + workloads.flatMap(\.inputFiles))
        for path in read.subtracting(mounted).sorted() where FileStatus(path)?.isDirectory == false {
            if !named.envFiles.contains(path) { _ = try relativePath(path) }
            sources.append((.kept, path, DockerIgnoreRules("")))
        }
        for path in Set(workloads.flatMap(\.inputFiles)).sorted()
        where isSentWithProject(path) && FileStatus(path) == nil {
            skipFileWithWarning(path, because: "it doesn't exist here")
        }
        project.unsent = unsent.compactMap(project.remotePath)
        let users: [Substring] = workloads.map { $0.configuration.user.spelling.prefix { $0 != ":" } }
        project.ownUser = users.contains("\(geteuid())") ? nil : geteuid()
        if let compose { addUsedEnvironmentVariables(of: compose) }
        let services: [ComposeWorkload] = runs ? workloads.compactMap(\.compose).flatMap(\.services) : []
        for case let build? in services.map(\.build) { try addImageBuildInputs(of: build) }
        for case .output(let command) in services.flatMap({
            $0.files.map(\.content) + ($0.build.map { Array($0.secrets.values) } ?? [])
        }) {
            _ = try SecretCommandExecutor.output(of: command)
        }
        project.secrets = SecretCommandExecutor.all
    }

    /// Returns whether `path` is sent with the project, rather than referring to a file of the remote host.
    private func isSentWithProject(_ path: String) -> Bool {
        pathViaProjectDirectorySymlink(path).isWithin(path: project.origin)
            || project.remotePath(of: path) != nil && compose?.mentionsAbsoluteOrTildePath(to: path) == false
    }

    /// If the project's directory (`project.origin`) is a symbolic link, rewrites a real path inside the link's target to go
    /// through the link. Needed because files other than compose files are identified by their real paths.
    private func pathViaProjectDirectorySymlink(_ path: String) -> String {
        let real: String = FilePath.resolvingSymlinks(project.origin)
        return real != project.origin && path.isWithin(path: real)
            ? project.origin + path.dropFirst(real.count) : path
    }

    private func relativePath(_ path: String) throws(CommandError) -> String {
        guard isSentWithProject(path) else {
            throw CommandError(
                "cannot send \(path) to another host with the project",
                fix: "use a path relative to the project directory, with at most two ../", exitCode: 2)
        }
        return MountRoleAssigner.relativePath(pathViaProjectDirectorySymlink(path), to: project.origin)
            .nonEmpty ?? "."
    }

    /// Returns the path under which a file is sent. A file given by `--env-file` may be anywhere, so if necessary it is placed
    /// next to the project's directory.
    private func pathToSendAs(for path: String) -> String {
        isSentWithProject(path)
            ? pathViaProjectDirectorySymlink(path)
            : MountRoleAssigner.absolutePath("../env" + path.replacing("/", with: "_"), in: project.origin)
    }

    /// Adds the sources of the workloads' bind mounts to the files to send.
    ///
    /// - Returns: the source paths that are single files, or that refer to the remote host's own files.
    private mutating func addBindMounts(of workloads: [WorkloadToApply]) -> Set<String> {
        var isReadOnly: [String: Bool] = [:]
        for workload in workloads {
            for volume in workload.configuration.images.flatMap(\.volumes) {
                guard case .path(let given) = volume.source else { continue }
                let path: String = MountRoleAssigner.absolutePath(given, in: workload.spec.directory)
                isReadOnly[path] = isReadOnly[path] != false && volume.isReadOnly
            }
        }
        let own: [String] = isReadOnly.keys.filter(isSentWithProject).sorted()
        writable = own.filter { isReadOnly[$0] == false }
        for path in own {
            let isWritten: Bool = writable.contains { path != $0 && path.isWithin(path: $0) }
            if isReadOnly[path] == false, !isWritten {
                project.binds += [project.remotePath(of: path)].compactMap { $0 }
            }
            guard isReadOnly[path] == true || !isWritten else { continue }
            let status: FileStatus? = FileStatus(path)
            let obstacle: String? = status?.isDirectory == true ? FileArchive.archivingProblem(in: path) : nil
            if status != nil, obstacle == nil {
                sources.append((isReadOnly[path] == true ? .kept : .seed, path, DockerIgnoreRules("")))
            } else if isReadOnly[path] == true, !isWritten {
                skipFileWithWarning(path, because: obstacle ?? "it doesn't exist here")
            } else if let obstacle {
                notes.append("warning: the files of \(path) stay here, since \(obstacle)")
            }
        }
        return Set(isReadOnly.keys.filter { !isSentWithProject($0) || FileStatus($0)?.isDirectory == false })
    }

    private mutating func skipFileWithWarning(_ path: String, because reason: String) {
        unsent.append(path)
        notes.append(
            "warning: \(path) isn't sent, since \(reason); the other host keeps its existing files")
    }

    private mutating func addUsedEnvironmentVariables(of compose: LoadedComposeProject) {
        project.variables = compose.inputs.referencedShellVariables(includingHome: false)
        project.variables["HOME"] = nil
        for name in ["COMPOSE_PROJECT_NAME", ComposeReaderInputs.exportVariable] {
            project.variables[name] = compose.inputs.shell[name]
        }
    }

    private mutating func addImageBuildInputs(of build: ComposeBuild) throws(CommandError) {
        var files: [String] = build.directories.values.filter { $0.hasPrefix("/") }
        for case .copy(let path) in build.secrets.values { files.append(path) }
        if build.isLocal {
            let dockerfiles: [String] =
                build.dockerfile.map { [$0] }
                ?? ["Dockerfile", "dockerfile", "Containerfile"].map { "\(build.context)/\($0)" }
            let lists: [String] =
                dockerfiles.map { $0 + ".dockerignore" }
                + [".containerignore", ".dockerignore"].map { "\(build.context)/\($0)" }
            let list: [UInt8] = lists.lazy.compactMap { FileBytes.read($0) }.first ?? []
            _ = try relativePath(build.context)
            sources.append(
                (.context, build.context, DockerIgnoreRules(String(decoding: list, as: UTF8.self))))
            files += dockerfiles + lists
        }
        for path in files where FileStatus(path) != nil {
            _ = try relativePath(path)
            sources.append((.context, path, DockerIgnoreRules("")))
        }
    }

    /// Removes the initial content of writable bind mounts from the files to send. A restart doesn't need that content.
    package mutating func omitWritableBindMountContents() { sources.removeAll { $0.part == .seed } }

    /// The paths of the world-writable bind mounts whose initial content is sent. A remote host on release 0.3.0 creates them
    /// without write permission for others.
    package var worldWritableBinds: [String] {
        sources.filter { $0.part == .seed && (FileStatus($0.path)?.permissions ?? 0) & 0o002 != 0 }.map(
            \.path)
    }

    /// Returns a `DIGEST PATH` line for each sent file that the workload reads or mounts read-only. The receiving host uses the
    /// same format in its file named `sent`.
    package func sentFileManifest(of workload: WorkloadToApply) throws(CommandError) -> Set<String> {
        var read = Set(workload.inputFiles)
        for case .path(let path) in workload.configuration.images.flatMap(\.volumes).map(\.source) {
            read.insert(MountRoleAssigner.absolutePath(path, in: workload.spec.directory))
        }
        var lines: Set<String> = []
        for source in sources where source.part == .kept && read.contains(source.path) {
            guard let top = project.remotePath(of: source.path) else { continue }
            try forEachArchiveEntry(source.path, as: top, source.ignored, .kept) { entry in
                if entry.kind != .directory {
                    lines.insert("\(FileArchive.digest(of: entry.content)) \(entry.path)")
                }
            }
        }
        return lines
    }

    // MARK: Sending

    /// Serializes the project and its files.
    ///
    /// - Parameter send: called with each frame.
    package func writeFrames(using send: ([UInt8]) throws(CommandError) -> Void) throws(CommandError) {
        try send(project.encoded())
        // Track the sent paths to avoid sending a file twice: a file that mesh reads may also be part of a writable bind mount's
        // initial content.
        var sent: Set<String> = []
        for part in [SentProjectMetadata.ArchiveFrameKind.kept, .seed, .context] {
            if part == .context { sent = [] }
            var (batch, bytes): ([FileArchive.Entry], Int) = ([], 0)
            for source in sources where source.part == part {
                guard let top = project.remotePath(of: pathToSendAs(for: source.path)) else { continue }
                try forEachArchiveEntry(source.path, as: top, source.ignored, part) {
                    (entry) throws(CommandError) in
                    guard entry.kind == .directory || sent.insert(entry.path).inserted else { return }
                    batch.append(entry)
                    bytes += entry.content.count
                    guard batch.count >= 1_000 || bytes >= 8 << 20 else { return }
                    try send([part.rawValue] + FileArchive(batch).encoded())
                    (batch, bytes) = ([], 0)
                }
            }
            try send([part.rawValue] + FileArchive(batch).encoded())
        }
        try send([SentProjectMetadata.ArchiveFrameKind.end.rawValue])
    }

    private func forEachArchiveEntry(
        _ root: String, as top: String, _ ignored: DockerIgnoreRules,
        _ part: SentProjectMetadata.ArchiveFrameKind,
        _ take: (FileArchive.Entry) throws(CommandError) -> Void
    ) throws(CommandError) {
        var open: [String] = [""]
        while let path = open.popLast() {
            let (location, isIgnored): (String, Bool) = (root + path, ignored.isIgnored(path))
            guard !isIgnored || ignored.hasExceptions,
                path.isEmpty || part != .kept || !writable.contains(location),
                let status = FileStatus(location, followsLink: path.isEmpty)
            else { continue }
            if status.isDirectory {
                open += FileBytes.entryNames(inDirectory: location).map { "\(path)/\($0)" }
            }
            guard !isIgnored else { continue }
            guard status.size <= Limits.projectBytesMaximum, status.isLink || access(location, R_OK) == 0
            else {
                throw CommandError(
                    "\(location) is unreadable or larger than \(Limits.projectBytesMaximum >> 20) MiB",
                    fix: "exclude it from the build with .dockerignore, or build here and push the image",
                    exitCode: 2)
            }
            if var entry = try FileArchive.Entry(
                at: location, as: top + path, followsLink: path.isEmpty, isExact: part != .kept)
            {
                // The files of a build belong to root in the image, whoever owns them here.
                if part == .context { (entry.user, entry.group) = (0, 0) }
                try take(entry)
            }
        }
    }
}

extension String {
    fileprivate var nonEmpty: String? { isEmpty ? nil : self }
}
