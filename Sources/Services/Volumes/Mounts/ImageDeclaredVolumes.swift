// Manages the volumes that an image declares with `VOLUME`. Such a volume is stored with the instance's writable image layer,
// unless the workload's deployment makes it a named volume.

import Glibc
import HostClient
import HostSupport
import Identity
import Images
import Orders
import SystemIO
import Workloads

package enum ImageDeclaredVolumes {
    /// Moves an instance's anonymous volume to the named `volume`. A running program keeps writing to the directory after the
    /// move. A link is left at the old path, for a rollback to the workload's previous version.
    ///
    /// - Parameter isInUse: if true, the data isn't moved to another disk, because the running program would lose its files.
    package static func convertAnonymousToNamedVolume(
        _ volume: ManagedVolume, at target: String, of owner: WorkloadName, program: String = "",
        isInUse: Bool, _ paths: MeshPaths
    ) throws(CommandError) {
        let changes = paths.managedWritableLayersDirectory(of: owner)
        let former = FileBytes.entryNames(inDirectory: changes).sorted().map {
            MeshPaths.imageDeclaredVolumeDirectory(
                forMountPoint: target,
                inChangesDirectory: "\(changes)/\($0)" + (program.isEmpty ? "" : "/programs/\(program)"))
        }
        .first { FileStatus($0, followsLink: false)?.isDirectory == true }
        guard let former, FileStatus(volume.directory) == nil else { return }
        let parent: String = FilePath.directory(of: volume.directory)
        try PrivateDirectory.createWithParents(parent, inStateDirectoryOf: paths)
        guard !isInUse || deviceID(of: former) == deviceID(of: parent) else { return }
        let moved = try UserNamespaceRunner.runInUserNamespace(["mv", "-T", "--", former, volume.directory])
        guard moved.hasSucceeded else {
            throw CommandError(
                "cannot convert \(target) of \(owner) to the volume \(volume.name): "
                    + ImageToolErrorTranslator.lastErrorMessage(inToolOutput: moved.errorOutput),
                fix: "check free disk space")
        }
        symlink(volume.directory, former)
        for changed in [volume.directory, former] { DurableFileOperations.syncDirectoryEntry(changed) }
    }

    /// Sets aside (keeps under another name) the volumes that a removed workload's image declared. As in Docker, the next
    /// workload of that name then starts with new volumes. Volumes that the config file protects, or that another workload uses,
    /// stay in place.
    static func setAsideVolumesOfRemovedWorkload(_ request: VolumeCheckRequest, _ paths: MeshPaths) throws {
        guard !request.isProtected else { return }
        let others: [String] = DeploymentOrderDiskReader.specs(in: paths).filter {
            $0.key != request.workload
        }.values
            .flatMap(\.volumes)
        for mount in request.mounts where mount.source == .image {
            let volume = ManagedVolume("\(request.workload.namespace)/\(mount.volume)", in: paths)
            guard !others.contains(volume.qualifiedName) else { continue }
            // Delete the directory if it is empty, so that the next line doesn't keep an empty volume under another name.
            rmdir(volume.directory)
            try volume.setAsideAndRemoveRecords(paths)
        }
    }

    private static func deviceID(of path: String) -> dev_t {
        var status = stat()
        return stat(path, &status) == 0 ? status.st_dev : 0
    }
}
