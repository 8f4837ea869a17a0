// The changes of instances that have left this host. Volumes that their images declare are set aside, and so are
// `OwnFiles` with data if the workload continues elsewhere with the same image. The rest is removed.
//
// The runner renames an instance's changes to `left.NAMESPACE.NAME.NUMBER`, and starts `mesh` for the rest. A sweep that was
// interrupted, or found the disk full, is continued by the next one.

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

package enum OrphanedChanges {
    package static func runIfNamed(_ words: [String]) {
        guard words == [MeshPaths.orphanedChangesSubcommand] else { return }
        let failures = sweep(.current())
        for failure in failures { AgentLog.write(failure.description) }
        exit(failures.isEmpty ? 0 : 1)
    }

    /// - Returns: an error for each directory that stays.
    package static func sweep(_ paths: MeshPaths) -> [CommandError] {
        func left() -> [String] {
            FileBytes.names(in: paths.imageChangesDirectory).filter {
                $0.hasPrefix(MeshPaths.leftChangesPrefix)
            }
        }
        guard !left().isEmpty, let lock = try? CopiedFile(paths.imageChangesDirectory, O_RDONLY) else {
            return []
        }
        flock(lock.descriptor, LOCK_EX)
        defer { flock(lock.descriptor, LOCK_UN) }
        return left().compactMap { name in
            let directory = "\(paths.imageChangesDirectory)/\(name)"
            let parts = name.split(separator: ".")
            guard parts.count == 4,
                let workload = try? WorkloadName(namespace: String(parts[1]), name: String(parts[2]))
            else { return nil }
            do {
                for (program, changes) in OwnFiles.layers(in: directory) {
                    let owner: WorkloadName =
                        (try? WorkloadName(namespace: workload.namespace, name: program)) ?? workload
                    try setVolumesAside(in: changes, of: owner, paths)
                    guard isStillOrdered(changes, of: workload, paths), !OwnFiles.data(in: changes).isEmpty
                    else { continue }
                    try setAside(changes + "/upper", as: "\(owner.namespace)/\(owner.name)_files", paths)
                }
                _ = try UserNamespaceRun.removeTrees([directory], staysOnFileSystem: true)
                return nil
            } catch {
                return CommandError(
                    "cannot move the anonymous volumes of \(workload) out of \(directory): "
                        + CommandError(error).what,
                    fix: "free disk space at \(paths.volumesDirectory), and run mesh volume list")
            }
        }
    }

    private static func setVolumesAside(in changes: String, of owner: WorkloadName, _ paths: MeshPaths) throws
    {
        let directories = FileBytes.names(in: changes + "/volumes").map { "\(changes)/volumes/\($0)" }
        // A link leads to a volume that has a name by now (`SharedVolumes`).
        for directory in directories where FileStatus(directory, followsLink: false)?.isLink == false {
            let target = ImageStore(paths: paths).declaredTargets.first {
                MeshPaths.imageVolume(at: $0, in: changes) == directory
            }
            let name = ComposeWorkload.ImageVolume(
                owner: owner, target: target ?? String(directory.suffix(16))
            )
            .name
            try setAside(directory, as: "\(owner.namespace)/\(name.prefix(128))", paths)
        }
    }

    /// docker, too, discards a container's files with the container, and for a new image.
    private static func isStillOrdered(_ changes: String, of workload: WorkloadName, _ paths: MeshPaths)
        -> Bool
    {
        guard let spec = StoredOrders.spec(of: workload, in: paths) else { return false }
        let base: Substring? = FileBytes.text(changes + "/base")?.split(separator: "\n").first
        let digests: [String] = spec.imageNames.compactMap { spec.images[$0] }
        return digests.isEmpty || digests.contains { base?.hasPrefix($0) != false }
    }

    private static func setAside(_ directory: String, as title: String, _ paths: MeshPaths) throws {
        let volume = ManagedVolume(title, in: paths)
        let parent = FilePath.directory(of: volume.directory)
        try PrivateDirectory.make(parent, in: paths)
        let run = try UserNamespaceRun.run([
            "sh", "-c", script, "sh", directory, volume.placeAside(paths), "\(parent)/.left",
        ])
        guard run.hasSucceeded else {
            throw CommandError(ImageToolErrors.lastOutput(run.errorOutput), fix: "")
        }
        for changed in [parent, paths.volumesDirectory] { try DiskSpace.syncOne(changed) }
    }

    /// Moves `$1` to `$2`, unless it is empty. A copy to another disk is made at `$3`, so that no half of it is listed.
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
