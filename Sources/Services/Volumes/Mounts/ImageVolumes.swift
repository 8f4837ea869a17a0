// A volume that an image declares begins among an instance's changes, unless its order gives it a name.

import Glibc
import HostClient
import HostSupport
import Identity
import Images
import Orders
import SystemIO
import Workloads

package enum ImageVolumes {
    /// Moves the data of a volume that was an instance's own to its name. A program that runs goes on writing to it, and a link
    /// in the former directory serves the former version, should that come back.
    ///
    /// - Parameter isInUse: if so, nothing is copied to another disk, which would take the files from under the program.
    package static func adopt(
        _ volume: ManagedVolume, at target: String, of owner: WorkloadName, program: String = "",
        isInUse: Bool, _ paths: MeshPaths
    ) throws(CommandError) {
        let changes = paths.managedChangesDirectory(owner)
        let former = FileBytes.names(in: changes).sorted().map {
            MeshPaths.imageVolume(
                at: target, in: "\(changes)/\($0)" + (program.isEmpty ? "" : "/programs/\(program)"))
        }
        .first { FileStatus($0, followsLink: false)?.isDirectory == true }
        guard let former, FileStatus(volume.directory) == nil else { return }
        let parent: String = FilePath.directory(of: volume.directory)
        try PrivateDirectory.make(parent, in: paths)
        guard !isInUse || device(of: former) == device(of: parent) else { return }
        let moved = try UserNamespaceRun.run(["mv", "-T", "--", former, volume.directory])
        guard moved.hasSucceeded else {
            throw CommandError(
                "cannot convert \(target) of \(owner) to the volume \(volume.name): "
                    + ImageToolErrors.lastOutput(moved.errorOutput),
                fix: "check free disk space")
        }
        symlink(volume.directory, former)
        for changed in [volume.directory, former] { Durable.syncName(changed) }
    }

    /// The next workload of that name begins with new ones, as under docker. Those that the file protects stay as named volumes do.
    static func release(_ request: VolumeExamination, _ paths: MeshPaths) throws {
        guard !request.isProtected else { return }
        let others: [String] = StoredOrders.specs(in: paths).filter { $0.key != request.workload }.values
            .flatMap(\.volumes)
        for mount in request.mounts where mount.source == .image {
            let volume = ManagedVolume("\(request.workload.namespace)/\(mount.volume)", in: paths)
            guard !others.contains(volume.title) else { continue }
            // An empty one leaves nothing behind.
            rmdir(volume.directory)
            try volume.setAside(paths)
        }
    }

    private static func device(of path: String) -> dev_t {
        var status = stat()
        return stat(path, &status) == 0 ? status.st_dev : 0
    }
}
