// Receives a project from another machine, and installs its files in the project's permanent directory on this host.
//
// Theory of operation
//
//   All files are first written to a staging directory, and `mesh apply` makes its first plan from there. So neither an
//   incomplete upload nor a rejection of that plan changes the installed files. A writable bind mount receives its files only
//   once, when it is new. Any other file is replaced or deleted only if it still has content that was sent earlier, as
//   recorded in the file `sent`. A mount that isn't sent this time keeps its files.

import AgentLogic
import Applications
import Glibc
import HostClient
import HostSupport
import Identity
import Images
import Planning
import Primitives
import SystemIO
import Volumes
import Workloads

package final class ProjectReceiver {
    package let project: SentProjectMetadata
    /// `top` is the project's permanent directory, and `coming` is the staging directory for incoming files.
    package let top: String
    private let coming: String
    private var kept: [String: (hash: String, isDirectory: Bool)] = [:]
    /// The initial entries of writable bind mounts that keep their owners. Omits the entries that belong to root or to
    /// `project.ownUser`.
    private var owners: [(path: String, owner: String)] = []
    /// The writable bind mounts that get their initial files from the sender.
    private var newBinds: [String] = []
    /// The read-only bind mounts and secrets that weren't sent, and whose existing files are preserved.
    private var spared: [String] = []
    private var isInstalled: Bool = false
    private var stagingDirectory: String { coming + "/kept" }

    /// A description of the received project, with the paths at which its files can currently be read.
    package var receivedProject: ReceivedProjectContext {
        ReceivedProjectContext(
            variables: project.variables, top: top, currentTop: isInstalled ? top : stagingDirectory,
            contexts: coming + "/context", directory: "\(top)/\(project.directory)",
            origin: project.origin, identity: project.identity)
    }

    /// Reads the whole project from standard input. Blocks while another command holds the project's lock.
    package init() throws {
        project = try SentProjectMetadata(canonical: try ProjectReceiver.readFrame())
        guard let home = ProcessEnvironment.environment()["HOME"], home.hasPrefix("/") else {
            throw CommandError("this user has no home directory", fix: "create a home directory for the user")
        }
        top = "\(FilePath.resolvingSymlinks(home))/mesh-projects/\(project.name)"
        coming = top + "/coming"
        try Directory.createWithParents(top, parentMode: 0o700)
        // The descriptor is never closed, so that the lock is held until this process exits.
        let lock: Int32 = open(top, O_RDONLY | O_DIRECTORY | O_CLOEXEC)
        if flock(lock, LOCK_EX | LOCK_NB) != 0 {
            UserNotices.send("mesh: waiting for another command on \(project.name) to finish\n")
            flock(lock, LOCK_EX)
        }
        _ = try? removeTree(coming)
        do { try receiveFiles() } catch {
            cleanUp()
            throw error
        }
    }

    /// Reads the next length-prefixed frame from standard input.
    package static func readFrame() throws -> [UInt8] {
        let broken = CommandError(
            "the project upload was incomplete, so nothing was changed", fix: "try again")
        func readExactly(_ count: Int) throws -> [UInt8] {
            var (bytes, filled): ([UInt8], Int) = ([UInt8](repeating: 0, count: count), 0)
            while filled < count {
                let size: Int = bytes[filled...].withUnsafeMutableBytes {
                    read(STDIN_FILENO, $0.baseAddress, $0.count)
                }
                guard size > 0 || size < 0 && errno == EINTR else { throw broken }
                filled += max(0, size)
            }
            return bytes
        }
        let prefix: [UInt8] = try readExactly(LengthPrefix.byteCount)
        return try readExactly(
            try LengthPrefix.bodyLength(in: prefix, atMost: 2 * Limits.projectBytesMaximum) ?? 0)
    }

    private func receiveFiles() throws {
        try Directory.createWithParents("\(coming)/kept/\(project.directory)", mode: 0o755, parentMode: 0o755)
        while case let frame = try ProjectReceiver.readFrame(),
            let part = frame.first.flatMap(SentProjectMetadata.ArchiveFrameKind.init),
            part != .end
        {
            let entries: [FileArchive.Entry] = try FileArchive(canonical: Array(frame.dropFirst())).entries
            let tree: String = part == .context ? "context" : "kept"
            do throws(FileError) {
                try FileArchive.extract(
                    entries, into: "\(coming)/\(tree)", keepsSharedWritePermissions: part != .kept)
            } catch {
                throw FileWriteErrors.unwritable(error.path, code: error.code)
            }
            for entry in entries where part == .seed && entry.user != 0 && entry.user != project.ownUser {
                owners.append((entry.path, "\(entry.user):\(entry.group)"))
            }
            for entry in entries where part == .kept {
                kept[entry.path] = (FileArchive.digest(of: entry.content), entry.kind == .directory)
            }
        }
    }

    /// Removes the staging directory, and the project's directory if it is empty.
    package func cleanUp() {
        _ = try? removeTree(coming)
        rmdir(top)
    }

    /// Changes to the project's directory within the staging directory, and prepares this process to read the staged files as the
    /// sender did.
    ///
    /// - Returns: a note to the user for each writable bind mount, which says where its data is.
    package func prepareAndEnterStagingDirectory(_ paths: MeshPaths) throws -> [String] {
        let specs: [WorkloadSpec] = DeploymentOrderDiskReader.specs(in: paths).values.filter {
            $0.workload.namespace == project.namespace || $0.source.isWithin(path: top)
        }
        newBinds = project.binds.filter { isBindMountWithoutData($0, among: specs, paths: paths) }
        spared = project.unsent + unsentReadOnlyBindMounts(of: specs)
        // The sender omitted some read-only bind mounts and secrets. Link their paths in the staging directory to this host's
        // existing copies, so that the command finds them.
        for path in project.unsent
        where FileStatus("\(top)/\(path)") != nil && !newBinds.contains(where: path.isWithin(path:)) {
            try Directory.createWithParents(
                FilePath.directory(of: "\(stagingDirectory)/\(path)"), mode: 0o755, parentMode: 0o755)
            symlink("\(top)/\(path)", "\(stagingDirectory)/\(path)")
        }
        try enterProjectAndCacheSecrets(under: stagingDirectory)
        return project.binds.map { bind in
            let name: String = MountRoleAssigner.relativePath("/" + bind, to: "/" + project.directory)
            return "note: ./\(name) "
                + (newBinds.contains(bind)
                    ? "is created as \(top)/\(bind) from your local files; later applies don't overwrite them"
                    : FileStatus("\(top)/\(bind)")?.isDirectory != false
                        && FileBytes.entryNames(inDirectory: "\(top)/\(bind)").isEmpty
                        ? "keeps the project's existing data; mesh volume list shows where"
                        : "is \(top)/\(bind), and keeps its files")
        }
    }

    /// Moves the staged files into the project's permanent directory, from which the command reads them afterwards.
    package func installStagedFiles() throws {
        try syncStagedFilesIntoProject(initializingBinds: newBinds, preserving: spared)
        isInstalled = true
        try enterProjectAndCacheSecrets(under: top)
    }

    /// Installs the files that the sender has edited since the last `mesh apply`, and enters the project's permanent directory.
    /// Prints a note instead if no deployed workload was applied from that directory.
    package func installEdits(_ paths: MeshPaths) throws {
        guard
            DeploymentOrderDiskReader.specs(in: paths).values.contains(where: {
                $0.source.isWithin(path: top)
            })
        else {
            return UserNotices.send(
                "note: \(project.name) wasn't sent to this host, so edits of your files aren't sent either\n")
        }
        try syncStagedFilesIntoProject(initializingBinds: [], preserving: spared, keepsLocalEdits: true)
        isInstalled = true
        try enterProjectAndCacheSecrets(under: top)
    }

    /// Returns where the content of `path` can currently be read: in the staging directory, if the file was sent but isn't
    /// installed yet.
    package func stagedOrInstalledPath(of path: String) -> String {
        guard !isInstalled, path.hasPrefix(top + "/") else { return path }
        let inner = String(path.dropFirst(top.count + 1))
        return kept[inner] != nil || newBinds.contains(where: inner.isWithin(path:))
            ? "\(stagingDirectory)/\(inner)" : path
    }

    private func enterProjectAndCacheSecrets(under currentTop: String) throws {
        let directory: String = "\(currentTop)/\(project.directory)"
        guard chdir(directory) == 0 else { throw FileWriteErrors.unwritable(directory) }
        func moved(_ text: String) -> String {
            let isNear: Bool =
                text.hasPrefix("/") && text != "/" && FileStatus(text) == nil
                || text.isWithin(path: project.origin)
            return (isNear ? project.remotePath(of: text) : nil).map { "\(currentTop)/\($0)" } ?? text
        }
        for (command, output) in project.secrets {
            let forms: [(String) -> String] = [moved, { $0 == command.subject ? moved($0) : $0 }]
            for form in forms {
                let same = SecretCommand(
                    command.words.map(form), in: moved(command.directory), for: moved(command.subject))
                SecretCommandExecutor.cacheOutput(output, of: same)
            }
        }
    }

    /// Returns whether a writable bind mount has no data yet. If the project was earlier applied from another directory, the
    /// mount already has data, even if its path is missing in this directory.
    private func isBindMountWithoutData(_ bind: String, among specs: [WorkloadSpec], paths: MeshPaths) -> Bool
    {
        let (path, directory): (String, String) = ("\(top)/\(bind)", "\(top)/\(project.directory)")
        let enclosing: [String] = path.split(separator: "/").map { String(path[..<$0.endIndex]) }
            .filter { $0.hasPrefix(top + "/") }
        let isMounted: Bool = specs.contains { spec in
            spec.mounts.filter { !$0.isReadOnly }.compactMap(\.path).contains { own in
                enclosing.contains {
                    spec.bindMount(at: own, correspondsTo: $0, inProjectDirectory: directory)
                }
            }
        }
        let volume = ManagedVolume(
            "\(project.namespace)/\(MountRoleAssigner.volumeName(ofBind: path, in: directory))", in: paths)
        return !isMounted
            && [path, volume.directory].allSatisfy { FileStatus($0, followsLink: false) == nil }
    }

    /// Returns the read-only bind mounts that deployed workloads use, but whose files the other machine didn't send this time.
    /// This happens, for example, if a mount belongs to another compose profile or file, or if the sender runs release 0.3.0 and
    /// omitted the mount.
    private func unsentReadOnlyBindMounts(of specs: [WorkloadSpec]) -> [String] {
        specs.flatMap { spec -> [String] in
            (spec.configurationWithoutPeers?.images.flatMap(\.volumes) ?? []).compactMap { volume in
                guard case .path(let given) = volume.source,
                    case let path = MountRoleAssigner.absolutePath(given, in: spec.directory),
                    path.hasPrefix(top + "/"),
                    volume.isReadOnly
                else { return nil }
                return String(path.dropFirst(top.count + 1))
            }
        }.filter { kept[$0] == nil }
    }

    // MARK: Installing files

    private func contentHash(at path: String) -> String? {
        (try? FileArchive.Entry(at: "\(top)/\(path)", as: path, followsLink: false)).flatMap { $0 }
            .map { FileArchive.digest(of: $0.content) }
    }

    /// Moves the staged files into the permanent directory, and deletes unmodified files that are no longer sent.
    ///
    /// - Parameter keepsOwnEdits: whether to preserve a file that was changed only on this host, instead of failing the command.
    private func syncStagedFilesIntoProject(
        initializingBinds binds: [String], preserving unsent: [String],
        keepsLocalEdits keepsOwnEdits: Bool = false
    )
        throws
    {
        let list: String = top + "/sent"
        let former = Set(
            (FileBytes.read(list, limit: Limits.projectBytesMaximum) ?? []).split(separator: 0).map {
                String(decoding: $0, as: UTF8.self)
            })
        func matchesPreviouslySentContent(_ path: String) -> Bool {
            contentHash(at: path).map { former.contains("\($0) \(path)") } == true
        }
        let files: [String: String] = kept.filter { !$0.value.isDirectory }.mapValues(\.hash)
        let changed: [String] = files.filter { path, sent in
            contentHash(at: path) != sent && !(keepsOwnEdits && former.contains("\(sent) \(path)"))
        }.keys.sorted()
        // Check that a path resolves inside the project, because a service may have replaced a directory of its writable bind
        // mount with a symbolic link.
        func resolvesInsideProject(_ path: String) -> Bool {
            FilePath.resolvingSymlinks(FilePath.directory(of: "\(top)/\(path)")).isWithin(path: top)
        }
        for path in changed + binds {
            let location: String = "\(top)/\(path)"
            guard resolvesInsideProject(path),
                files[path] == nil || FileStatus(location, followsLink: false) == nil
                    || matchesPreviouslySentContent(path)
            else {
                throw CommandError(
                    "\(location) was changed on this host, so nothing was applied",
                    fix: "merge that change into your project, and remove the file from the host")
            }
        }
        func path(in line: String) -> String { String(line.drop { $0 != " " }.dropFirst()) }
        let spared: Set<String> = former.filter { line in
            let file: String = path(in: line)
            // When installing only the sender's edits, don't delete files in directories that weren't sent. The sender may have
            // read different compose files than the last `mesh apply` did.
            let isOutside: Bool = keepsOwnEdits && kept[FilePath.directory(of: file)] == nil
            return files[file] == nil && (isOutside || unsent.contains(where: file.isWithin(path:)))
        }
        let present: Set<String> = spared.union(files.map { "\($0.value) \($0.key)" })
        try KeyFiles.writeAtomically(list, former.union(present).flatMap { $0.utf8 + [0] })
        try Directory.createWithParents("\(top)/\(project.directory)", mode: 0o755, parentMode: 0o755)
        for bind in binds where FileStatus("\(stagingDirectory)/\(bind)") != nil {
            try installInitialFiles(ofBindMount: bind)
        }
        for gone in former.subtracting(present).map(path(in:)) where files[gone] == nil {
            if resolvesInsideProject(gone), matchesPreviouslySentContent(gone) { unlink("\(top)/\(gone)") }
        }
        for (path, entry) in kept where entry.isDirectory && resolvesInsideProject(path) {
            try Directory.createWithParents("\(top)/\(path)", mode: 0o755, parentMode: 0o755)
        }
        // Skip files that are no longer in the staging directory. A file inside a new writable bind mount has already been moved
        // together with that mount.
        for path in changed where FileStatus("\(stagingDirectory)/\(path)", followsLink: false) != nil {
            try moveStagedFile(path, to: path)
        }
        guard DurableFileOperations.syncFileSystem(of: top) else { throw DiskSpace.writeError(top) }
        try KeyFiles.writeAtomically(list, present.flatMap { $0.utf8 + [0] })
    }

    /// Moves the initial files of a writable bind mount into place. If the mount contains the project's directory, which already
    /// exists, its entries are moved individually.
    private func installInitialFiles(ofBindMount bind: String) throws {
        guard !project.directory.isWithin(path: bind) else {
            for name in FileBytes.entryNames(inDirectory: "\(stagingDirectory)/\(bind)") {
                try installInitialFiles(ofBindMount: "\(bind)/\(name)")
            }
            return
        }
        let foreign: [(path: String, owner: String)] =
            geteuid() == 0 ? [] : owners.filter { $0.path.isWithin(path: bind) }
        guard !foreign.isEmpty else { return try moveStagedFile(bind, to: bind) }
        // Move the directory to a temporary name next to its destination before changing its owners. An unprivileged user can
        // rename another user's directory only within the same parent directory.
        let draft: String = bind + ".mesh-seed"
        _ = try UserNamespaceRunner.removeTrees(["\(top)/\(draft)"])
        try moveStagedFile(bind, to: draft)
        for (owner, entries) in Dictionary(grouping: foreign, by: \.owner) {
            let places: [String] = entries.map { "\(top)/\(draft)\($0.path.dropFirst(bind.count))" }
            for start in stride(from: 0, to: places.count, by: 100) {
                let run: ExternalToolResult = try UserNamespaceRunner.runInUserNamespace(
                    ["chown", "-h", owner, "--"] + places[start...].prefix(100))
                guard run.hasSucceeded else {
                    throw CommandError(
                        "cannot change the owner of \(top)/\(bind) to \(owner): "
                            + "\(ImageToolErrorTranslator.lastErrorMessage(inToolOutput: run.errorOutput))",
                        fix: "give this host's user subordinate ids (usermod --add-subuids)")
                }
            }
        }
        guard DurableFileOperations.rename("\(top)/\(draft)", to: "\(top)/\(bind)") else {
            throw FileWriteErrors.unwritable("\(top)/\(bind)")
        }
    }

    private func moveStagedFile(_ path: String, to target: String) throws {
        try Directory.createWithParents(
            FilePath.directory(of: "\(top)/\(target)"), mode: 0o755, parentMode: 0o755)
        guard rename("\(stagingDirectory)/\(path)", "\(top)/\(target)") == 0 else {
            throw FileWriteErrors.unwritable("\(top)/\(target)")
        }
    }
}
