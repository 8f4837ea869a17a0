// Implements `mesh config export`, which recreates a deployed project's source files. The files come from the archives that the
// project's current deployments refer to.

import Applications
import Glibc
import HostClient
import HostSupport
import Identity
import Planning
import SystemIO
import Volumes
import Workloads

package struct ProjectExport {
    package private(set) var notes: [String] = []
    private var entries: [FileArchive.Entry] = []
    private var sources: [FileArchive.ApplyCommandMetadata] = []
    private let store: ProjectFileArchiveStore

    package var fileCount: Int { Set(entries.filter { $0.kind != .directory }.map(\.path)).count }

    /// Collects the project's files, fetching any archives that this host lacks.
    package init(of project: String, _ paths: MeshPaths) throws {
        store = ProjectFileArchiveStore(paths)
        let all: [WorkloadSpec] = DeploymentOrderDiskReader.specs(in: paths).values.filter {
            !IdentityPattern.meshOwn.matches($0.workload)
        }
        let specs: [WorkloadSpec] = all.filter { $0.workload.namespace == project }.sorted {
            $0.workload < $1.workload
        }
        guard !specs.isEmpty else {
            let known: [String] = Set(all.map(\.workload.namespace)).sorted()
            throw CommandError(
                "there is no project \(project)",
                fix: known.isEmpty ? "see mesh ps" : "use one of: \(known.joined(separator: ", "))")
        }
        if let sealed = specs.first(where: \.isOutline) {
            throw CommandError(
                "this host may not read \(sealed.workload)",
                fix: "run this command on a manager: see mesh hosts")
        }
        let applied: [AppliedConfigArchiveReference] = specs.compactMap(\.appliedSource).sorted {
            $0.time > $1.time
        }
        guard let latest = applied.first else {
            throw CommandError(
                "the files of \(project) are not stored; this happens if an earlier release applied, "
                    + "stopped or restarted it",
                fix: "apply them again; they were at \(specs[0].source)")
        }
        let wanted = Set(applied.map(\.digest) + specs.flatMap(\.projectDirectories).map(\.digest))
        _ = try ProjectArchiveTransfer(paths).fetchArchives(
            wanted.filter { store.readVerifiedArchiveBytes(digest: $0) == nil })
        guard store.hasArchive(withDigest: latest.digest) else {
            throw CommandError(
                "cannot fetch the files of \(project) from any reachable host",
                fix:
                    "run this command on a manager, or bring "
                    + "\(latest.host.isEmpty ? "the host that has applied them" : latest.host) back"
            )
        }
        var seen: Set<String> = []
        for source in applied where seen.insert(source.digest).inserted {
            try addArchiveUnlessConflicting(
                digest: source.digest, usedBy: specs.filter { $0.appliedSource?.digest == source.digest })
        }
        for spec in specs where spec.appliedSource == nil {
            notes.append("the files of \(spec.workload) are not stored")
        }
    }

    /// Adds the files of one archive. If one of these files differs from a file that was already added, skips the whole archive
    /// and adds a note. Files can differ because a namespace may hold workloads from several runs of `mesh apply`.
    private mutating func addArchiveUnlessConflicting(digest: String, usedBy specs: [WorkloadSpec])
        throws(CommandError)
    {
        let names: String = specs.map(\.workload.description).joined(separator: ", ")
        guard let archive = store.archive(digest), let source = archive.source else {
            return notes.append("no reachable host has the files of \(names)")
        }
        let taken: [String: [UInt8]] = Dictionary(entries.map { ($0.path, $0.content) }) { first, _ in first }
        let current: [FileArchive.Entry] = entriesWithEditsApplied(
            archive.entries, of: specs, in: source.directory)
        guard current.allSatisfy({ taken[$0.path] ?? $0.content == $0.content }) else {
            return notes.append("an earlier version of these files is deployed for \(names)")
        }
        entries += current
        sources.append(source)
        var seen: Set<ArchivedProjectDirectory> = []
        for files in specs.flatMap(\.projectDirectories) where seen.insert(files).inserted {
            guard let tree = store.archive(files.digest) else {
                throw CommandError(
                    "no reachable host has ./\(files.relativePath) of \(names)",
                    fix: "bring \(files.host) back")
            }
            entries += tree.entries.map { entry in
                var placed: FileArchive.Entry = entry
                placed.path = [source.directory, files.relativePath, entry.path].filter { !$0.isEmpty }
                    .joined(separator: "/")
                return placed
            }
        }
        notes += source.fixedPaths.compactMap { absolutePathNote(for: $0, in: archive) }
    }

    /// Returns the archive's entries, with the current content of each file that was edited later. The archive lacks such edits,
    /// because a restart embeds edited files in the deployment itself and doesn't update the archive.
    private func entriesWithEditsApplied(
        _ applied: [FileArchive.Entry], of specs: [WorkloadSpec], in directory: String
    )
        -> [FileArchive.Entry]
    {
        var edited: [FileArchive.Entry] = applied
        for spec in specs {
            for origin in spec.fileOrigins {
                let inside: String = MountRoleAssigner.absolutePath(
                    MountRoleAssigner.relativePath(origin.path, to: spec.sourceDirectory), in: "/" + directory
                )
                let paths: [String] = [
                    ProjectSourceArchiver.outsideDirectory + origin.path, String(inside.dropFirst()),
                ]
                guard
                    let index = paths.lazy.compactMap({ path in applied.firstIndex { $0.path == path } })
                        .first,
                    let name = spec.configurationWithoutPeers.flatMap(origin.embeddedFileName),
                    let content = spec.files.first(where: { $0.name == name })?.content,
                    content != applied[index].content
                else { continue }
                edited[index].content = content
            }
        }
        return edited
    }

    private func absolutePathNote(for path: String, in archive: FileArchive) -> String? {
        guard
            let entry = archive.entries.first(where: {
                $0.path == ProjectSourceArchiver.outsideDirectory + path
            })
        else {
            return
                "the files refer to their directory \(path) by absolute path, "
                + "so they apply unchanged only from there"
        }
        return FileBytes.read(path, limit: entry.content.count) == entry.content
            ? nil : "the project reads \(path); copy \(entry.path) there"
    }

    /// Writes the files to a new or empty directory, so that they never mix with a user's files. A new directory is accessible
    /// only to its owner, because the files may contain secrets.
    package func write(to directory: String) throws(CommandError) {
        guard FileStatus(directory)?.isDirectory != false,
            FileBytes.entryNames(inDirectory: directory).isEmpty
        else {
            throw CommandError(
                "\(directory) exists, and isn't an empty directory", fix: "specify a new directory")
        }
        var isNew: Bool = false
        do throws(FileError) {
            isNew = try Directory.createWithParents(directory, parentMode: 0o755)
            try FileArchive.extract(entries, into: directory)
            guard DurableFileOperations.syncFileSystem(of: directory) else {
                throw FileError(directory, call: "fsync")
            }
        } catch {
            for name in Set(entries.map { $0.path.prefix { $0 != "/" } }) {
                _ = try? removeTree("\(directory)/\(name)")
            }
            if isNew { rmdir(directory) }
            throw FileWriteErrors.unwritable(error.path, code: error.code)
        }
    }

    /// Returns the shell commands that apply the exported files.
    package func shellCommandsToApply(in directory: String) -> [String] {
        sources.map { source in
            let place: String = source.directory.isEmpty ? directory : "\(directory)/\(source.directory)"
            return
                (["cd", ShellWord.quoted(place), "&& mesh apply"] + source.arguments.map(ShellWord.quoted))
                .joined(separator: " ")
        }
    }
}
