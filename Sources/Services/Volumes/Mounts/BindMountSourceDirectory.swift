// Manages the user's original directory of a bind mount. While that directory holds the data, mesh's volume is a symbolic link to
// the directory. mesh never deletes the directory: instead of overwriting it, mesh renames it.

import AgentLogic
import Glibc
import HostClient
import HostSupport
import Identity
import Images
import Placement
import SystemIO
import Workloads

package enum BindMountSourceDirectory {
    static func symlinkVolume(_ volume: ManagedVolume, to path: String, _ paths: MeshPaths) throws {
        guard volume.linkTarget != path else { return }
        let parent: String = FilePath.directory(of: volume.directory)
        try PrivateDirectory.createWithParents(parent, inStateDirectoryOf: paths)
        let draft = "\(parent)/.link.\(getpid())"
        unlink(draft)
        guard symlink(path, draft) == 0, DurableFileOperations.rename(draft, to: volume.directory) else {
            throw DiskSpace.writeError(volume.directory)
        }
    }

    /// Creates the directory of a new bind mount, as Docker does.
    package static func createDirectory(_ path: String, _ paths: MeshPaths) throws {
        if path.isWithin(path: paths.volumesDirectory) {
            try PrivateDirectory.createWithParents(FilePath.directory(of: path), inStateDirectoryOf: paths)
        }
        do { try Directory.createDurably(path, mode: 0o755) } catch {
            throw FileWriteErrors.unwritable(error.path, code: error.code)
        }
    }

    /// Moves bind mount data from mesh's volumes back to the user's original paths. Covers the bind mounts of `group` whose data
    /// started on this host.
    ///
    /// - Returns: a message for each bind mount that was moved or failed to move.
    package static func moveDataBackToOriginalPaths(of group: VolumeGroup, _ paths: MeshPaths) -> [String] {
        let own: String? = ImageServerWorkload.localHostName(paths)
        var origins: [String: String] = [:]
        for mount in group.mounts
        where mount.role == .data && (group.home.isEmpty || mount.origin?.host == own) {
            origins["\(group.namespace)/\(mount.volume)"] = mount.origin?.path
        }
        return origins.sorted { $0.key < $1.key }.compactMap { title, path in
            let volume = ManagedVolume(title, in: paths)
            do { return try moveVolumeDataToUserPath(volume, to: path, paths) } catch {
                return "the data of \(path) stays in \(volume.directory): \(CommandError(error).what)"
            }
        }
    }

    /// Moves a volume's data to `path`, and renames any directory that is already there. Throws if a program is using the volume.
    ///
    /// - Returns: a message for the user, or nil if the volume's directory is missing or is already a symbolic link.
    package static func moveVolumeDataToUserPath(_ volume: ManagedVolume, to path: String, _ paths: MeshPaths)
        throws
        -> String?
    {
        guard FileStatus(volume.directory, followsLink: false)?.isLink == false else { return nil }
        guard VolumeWriterProcesses(of: [volume.qualifiedName], in: paths, withReaders: true).launches.isEmpty
        else {
            throw CommandError("the volume is in use by a program", fix: "stop the program first")
        }
        // Resolve symbolic links, because the user may have linked the path to a larger disk.
        let real: String = FilePath.resolvingSymlinks(path)
        var stale = "\(real).mesh-\(ManagedVolume.timestamp)"
        while FileStatus(stale, followsLink: false) != nil || FileStatus(stale + ".new") != nil {
            stale += "+"
        }
        var undelivered: String = ""
        if let own = ImageServerWorkload.localHostName(paths),
            let user = try? WorkloadName(namespace: volume.namespace, name: "service"),
            case let bind = BindMountWithDataElsewhere(
                volume: volume.qualifiedName, directory: path, home: own, workload: user),
            case let edits = BindMountEditSender(bind, paths),
            case let found = edits.previewEditsAndConflicts(), !found.isFirst,
            (try? edits.deliverEditsToHomeHost()) == nil
        {
            undelivered =
                "; your edits of \(bind.abbreviatedPathList(of: found.files)) were not applied, and are only in that directory"
        }
        let records = VolumeLineageStore(paths: paths)
        try records.withLock(volume.qualifiedName) {
            let run = try UserNamespaceRunner.runInUserNamespace([
                "sh", "-c", script, "sh", volume.directory, real, stale,
            ])
            guard run.hasSucceeded else {
                throw CommandError(
                    ImageToolErrorTranslator.lastErrorMessage(inToolOutput: run.errorOutput), fix: "")
            }
            try symlinkVolume(volume, to: path, paths)
            BindMountListing.remove(for: volume.qualifiedName, paths)
            var record: VolumeIdentityRecord =
                records.record(of: volume.qualifiedName) ?? VolumeIdentityRecord()
            record.location = path
            // Rewrite the volume's marker (`VolumeMarkerAttribute`), because a move to another file system may have dropped it.
            record.marked = nil
            if let marker = record.markerToWrite, VolumeMarkerAttribute.write(marker, at: path) {
                record.marked = marker.point
            }
            try records.write(record, of: volume.qualifiedName)
        }
        guard FileStatus(stale, followsLink: false) != nil else { return "the data is at \(path) again" }
        for aside in ManagedVolume.all(in: paths)
        where aside.qualifiedName.hasPrefix(volume.qualifiedName + "@") && aside.linkTarget == path {
            try? symlinkVolume(aside, to: stale, paths)
        }
        return "the data is at \(path) again; the previous directory was renamed to \(stale)" + undelivered
    }

    /// A script that renames `$2` to `$3`, and moves `$1` to `$2`. It tests the rename first, to detect a mount point before
    /// anything is copied.
    private static let script = """
        set -e
        if [ -e "$2" ]; then mv -T -- "$2" "$3"; mv -T -- "$3" "$2"; fi
        if ! mv -T -- "$1" "$3.new"; then [ ! -e "$1" ] || rm -rf -- "$3.new"; exit 1; fi
        sync -f "$3.new"
        [ ! -e "$2" ] || mv -T -- "$2" "$3"
        mv -T -- "$3.new" "$2"
        sync -f "$2"
        """
}
