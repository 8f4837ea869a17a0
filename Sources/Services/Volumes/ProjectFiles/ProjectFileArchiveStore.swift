// This host's archives of project files, stored in `MeshPaths.projectsDirectory`.

import Glibc
import HostClient
import HostSupport
import Primitives
import SystemIO
import Workloads

package struct ProjectFileArchiveStore {
    /// How long an unreferenced archive is retained. An archive arrives before the deployment order that refers to it.
    private static let graceSeconds = 300
    private let paths: MeshPaths

    package init(_ paths: MeshPaths) { self.paths = paths }

    package func hasArchive(withDigest digest: String) -> Bool {
        digest.isArchiveDigest && FileStatus(paths.projectArchivePath(digest)) != nil
    }

    /// Returns the archive's bytes, or nil if this host doesn't have it. A damaged archive is deleted, so that it is fetched again.
    package func readVerifiedArchiveBytes(digest: String) -> [UInt8]? {
        guard digest.isArchiveDigest,
            let bytes = FileBytes.read(
                paths.projectArchivePath(digest), limit: Limits.projectArchiveBytesMaximum)
        else { return nil }
        if FileArchive.digest(of: bytes) == digest { return bytes }
        unlink(paths.projectArchivePath(digest))
        return nil
    }

    package func archive(_ digest: String) -> FileArchive? {
        readVerifiedArchiveBytes(digest: digest).flatMap { try? FileArchive(canonical: $0) }
    }

    /// Stores an archive, and also unpacks the archive of a mounted directory. The archive and the unpacked tree get their final
    /// names only once they are complete and synced to disk.
    package func store(_ bytes: [UInt8], as digest: String) throws(CommandError) {
        let location: String = paths.projectArchivePath(digest)
        guard FileArchive.digest(of: bytes) == digest, let archive = try? FileArchive(canonical: bytes) else {
            throw CommandError("the project files \(digest.prefix(12)) are damaged", fix: "apply them again")
        }
        let needsTree: Bool =
            archive.source == nil && FileStatus(paths.unpackedProjectDirectory(digest)) == nil
        guard needsTree || !hasArchive(withDigest: digest) else {
            utimes(location, nil)
            return
        }
        try PrivateDirectory.createWithParents(paths.projectsDirectory, inStateDirectoryOf: paths)
        let draft: String = "\(location).\(getpid())"
        defer { _ = try? removeTree(draft) }
        do throws(FileError) {
            try removeTree(draft)
            if needsTree {
                try extractAtomically(
                    archive, temporaryPath: draft, to: paths.unpackedProjectDirectory(digest))
            }
            try FileBytes.replace(location, with: bytes, draft: draft)
        } catch { throw FileWriteErrors.unwritable(location, code: error.code) }
    }

    private func extractAtomically(_ archive: FileArchive, temporaryPath draft: String, to tree: String)
        throws(FileError)
    {
        try Directory.createWithParents(draft, parentMode: 0o700)
        try FileArchive.extract(archive.entries, into: draft)
        // Accept a failed rename if the tree exists, because another process may have unpacked the same files first.
        guard chmod(draft, 0o755) == 0, DurableFileOperations.syncFileSystem(of: draft),
            DurableFileOperations.rename(draft, to: tree) || FileStatus(tree) != nil
        else { throw FileError(tree, call: "rename") }
        try removeTree(draft)
    }

    /// The specs that may refer to archives: the specs of current and previous deployment orders, and of this host's instances.
    package var specs: [WorkloadSpec] {
        DeploymentOrderDiskReader.currentAndPreviousSpecs(in: paths)
            + FileBytes.entryNames(inDirectory: paths.managedDirectory).flatMap { namespace in
                let directory: String = "\(paths.managedDirectory)/\(namespace)"
                return FileBytes.entryNames(inDirectory: directory).filter { $0.contains(".") }.compactMap {
                    WorkloadSpec.storedSpec(in: "\(directory)/\($0)")
                }
            }
    }

    /// Removes the archives that no spec refers to.
    ///
    /// - Parameter ended: specs that were just replaced or removed. The archives of these specs get no grace period, because they
    ///   aren't waiting for a deployment order to arrive.
    package func removeUnreferencedArchives(skippingGracePeriodFor ended: [WorkloadSpec] = []) {
        let names: [String] = FileBytes.entryNames(inDirectory: paths.projectsDirectory)
        guard !names.isEmpty else { return }
        let (used, over): (Set<String>, Set<String>) = (
            Set(specs.flatMap(\.archiveDigests)), Set(ended.flatMap(\.archiveDigests))
        )
        for name in names {
            let (digest, path): (String, String) = (
                String(name.prefix { $0 != "." }), "\(paths.projectsDirectory)/\(name)"
            )
            let time: Int =
                [path, paths.projectArchivePath(digest)].compactMap { FileStatus($0)?.modified }.max() ?? 0
            let isDraft: Bool = name != digest && path != paths.unpackedProjectDirectory(digest)
            let isOld: Bool = abs(WallTime.currentSeconds() - time) > ProjectFileArchiveStore.graceSeconds
            guard isDraft ? isOld : !used.contains(digest) && (isOld || over.contains(digest)) else {
                continue
            }
            // Rename before deleting, so that a partly deleted tree isn't mistaken for a complete one.
            let aside: String = "\(paths.projectArchivePath(digest)).gone"
            _ = try? removeTree(rename(path, aside) == 0 ? aside : path)
        }
    }
}

extension WorkloadSpec {
    var archiveDigests: [String] {
        projectDirectories.map(\.digest) + [appliedSource?.digest].compactMap { $0 }
    }
}
