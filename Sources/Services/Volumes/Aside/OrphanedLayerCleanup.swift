// Cleans up the writable image layers of instances that no longer run on this host. Volumes that the image declares are kept
// under another name. Data outside volumes (`WritableLayerData`) is kept in the same way if the workload is still deployed with
// the same image. Everything else is removed.
//
// The runner renames an instance's directory to `left.NAMESPACE.NAME.RANDOM`, and starts `mesh` to clean it up. If a cleanup is
// interrupted or finds the disk full, the next cleanup continues the work.

import AgentLogic
import Applications
import Glibc
import HostClient
import HostSupport
import Identity
import Images
import Primitives
import SystemIO
import Workloads

package enum OrphanedLayerCleanup {
    package static func runAndExitIfCleanupSubcommand(_ words: [String]) {
        guard words == [MeshPaths.orphanedChangesSubcommand] else { return }
        let failures = cleanUpOrphanedLayers(.current())
        for failure in failures { AgentLog.write(failure.description) }
        exit(failures.isEmpty ? 0 : 1)
    }

    /// Cleans up the directories of all instances that no longer run on this host. Returns an error for each cleanup that failed.
    package static func cleanUpOrphanedLayers(_ paths: MeshPaths) -> [CommandError] {
        func orphanedDirectoryNames() -> [String] {
            FileBytes.entryNames(inDirectory: paths.imageChangesDirectory).filter {
                $0.hasPrefix(MeshPaths.leftChangesPrefix)
            }
        }
        guard !orphanedDirectoryNames().isEmpty,
            let lock = try? OpenSnapshotFile(paths.imageChangesDirectory, O_RDONLY)
        else {
            return []
        }
        flock(lock.descriptor, LOCK_EX)
        defer { flock(lock.descriptor, LOCK_UN) }
        return orphanedDirectoryNames().compactMap { name in
            let directory = "\(paths.imageChangesDirectory)/\(name)"
            let parts = name.split(separator: ".")
            guard parts.count == 4,
                let workload = try? WorkloadName(namespace: String(parts[1]), name: String(parts[2]))
            else { return nil }
            do {
                for (program, changes) in WritableLayerData.writableLayers(in: directory) {
                    let owner: WorkloadName =
                        (try? WorkloadName(namespace: workload.namespace, name: program)) ?? workload
                    try setAsideImageVolumes(in: changes, of: owner, paths)
                    guard isStillDeployedWithImage(ofLayer: changes, workload: workload, paths),
                        !WritableLayerData.likelyDataDirectories(inWritableLayer: changes).isEmpty
                    else { continue }
                    try moveToSetAsideVolume(
                        changes + "/upper", named: "\(owner.namespace)/\(owner.name)_files", paths)
                }
                _ = try UserNamespaceRunner.removeTrees([directory], staysOnFileSystem: true)
                return nil
            } catch {
                return CommandError(
                    "cannot move the anonymous volumes of \(workload) out of \(directory): "
                        + CommandError(error).what,
                    fix: "free disk space at \(paths.volumesDirectory), and run mesh volume list")
            }
        }
    }

    private static func setAsideImageVolumes(in changes: String, of owner: WorkloadName, _ paths: MeshPaths)
        throws
    {
        let directories = FileBytes.entryNames(inDirectory: changes + "/volumes").map {
            "\(changes)/volumes/\($0)"
        }
        // Skip symbolic links. A link means that the image's volume has since become a named volume (see `VolumesFromImageSharing`).
        for directory in directories where FileStatus(directory, followsLink: false)?.isLink == false {
            let target = ImageStore(paths: paths).declaredVolumePaths.first {
                MeshPaths.imageDeclaredVolumeDirectory(forMountPoint: $0, inChangesDirectory: changes)
                    == directory
            }
            let name = ComposeWorkload.ImageVolume(
                owner: owner, target: target ?? String(directory.suffix(16))
            )
            .name
            try moveToSetAsideVolume(directory, named: "\(owner.namespace)/\(name.prefix(128))", paths)
        }
    }

    /// Returns whether the workload is still deployed with the image that the writable layer `changes` was based on. Also returns
    /// true if the images can't be compared. If the result is false, the layer's files are discarded, as in Docker.
    private static func isStillDeployedWithImage(
        ofLayer changes: String, workload: WorkloadName, _ paths: MeshPaths
    )
        -> Bool
    {
        guard let spec = DeploymentOrderDiskReader.readWorkloadSpec(of: workload, in: paths) else {
            return false
        }
        let base: Substring? = FileBytes.readText(changes + "/base")?.split(separator: "\n").first
        let digests: [String] = spec.imageNames.compactMap { spec.images[$0] }
        return digests.isEmpty || digests.contains { base?.hasPrefix($0) != false }
    }

    private static func moveToSetAsideVolume(_ directory: String, named title: String, _ paths: MeshPaths)
        throws
    {
        let volume = ManagedVolume(title, in: paths)
        let parent = FilePath.directory(of: volume.directory)
        try PrivateDirectory.createWithParents(parent, inStateDirectoryOf: paths)
        let run = try UserNamespaceRunner.runInUserNamespace([
            "sh", "-c", script, "sh", directory, volume.unusedSetAsidePath(paths), "\(parent)/.left",
        ])
        guard run.hasSucceeded else {
            throw CommandError(
                ImageToolErrorTranslator.lastErrorMessage(inToolOutput: run.errorOutput), fix: "")
        }
        for changed in [parent, paths.volumesDirectory] { try DiskSpace.syncFile(changed) }
    }

    /// A shell script that moves the directory `$1` to `$2` unless `$1` is empty. Across file systems, the script first copies to
    /// `$3` and then renames, so that a partial copy is never listed as a volume.
    private static let script = """
        set -e
        rmdir -- "$1" 2>/dev/null && exit
        [ "$(stat -c %d -- "$1")" != "$(stat -c %d -- "${2%/*}")" ] || exec mv -T -- "$1" "$2"
        trap 'rm -rf -- "$3"' EXIT
        rm -rf -- "$3"
        cp -aT -- "$1" "$3"
        sync -f "$3"
        mv -T -- "$3" "$2"
        sync -f "$2"
        rm -rf -- "$1"
        """
}
