// Writes the files embedded in a deployment order to this host's volumes. Earlier releases also embedded the files of some user
// volumes (see `GeneratedVolumeNaming`). Those files never replace existing data.

import Glibc
import Identity
import Orders
import Placement
import Primitives
import SystemIO
import Workloads

final class EmbeddedFileWriter {
    private let paths: MeshPaths
    private let log: (String) -> Void
    /// The volumes that mesh generated from secrets, configs and read-only files embedded in deployment orders, as `NAMESPACE/NAME`.
    private var volumes: Set<String> = []

    init(paths: MeshPaths, log: @escaping (String) -> Void) {
        self.paths = paths
        self.log = log
    }

    func writeEmbeddedFilesToVolumes(
        of spec: WorkloadSpec, _ own: PlacementContext, _ placing: PlacementContext?
    )
        throws(RunnerFailure)
    {
        let spared = spec.frozenVolumes.filter { volume in
            var status = stat()
            return lstat("\(paths.volumesDirectory)/\(volume)", &status) == 0
                || spec.decodedConfiguration?.writableVolumes.contains(volume) == true
                || [own, placing].contains {
                    $0?.works.values.contains { $0.volumes.contains(volume) } == true
                }
        }
        for file in spec.files where !spared.contains(spec.qualifiedName(ofVolume: file.volume)) {
            try writeFile(file, of: spec.workload)
        }
        volumes.formUnion(spec.generatedVolumes.map(spec.qualifiedName(ofVolume:)))
    }

    /// Finds the generated volumes that were on disk before this runner process started. A regular file with the name of a
    /// generated volume counts as such a volume, whether an earlier runner or a `mesh` command wrote the file.
    func discoverVolumesOfPreviousRunner(_ supervisor: InstanceSupervisor) {
        let directory: String = paths.volumesDirectory
        let left: [String] = FileBytes.entryNames(inDirectory: directory).flatMap { namespace in
            FileBytes.entryNames(inDirectory: "\(directory)/\(namespace)").filter(
                GeneratedVolumeNaming.isSingleFileVolumeName
            ).map {
                "\(namespace)/\($0)"
            }
        }.filter { title in
            var status = stat()
            return lstat("\(directory)/\(title)", &status) == 0 && status.st_mode & S_IFMT == S_IFREG
        }
        let specs: [WorkloadSpec] = supervisor.kept.values.map(\.spec)
        volumes = Set(left + specs.flatMap { $0.generatedVolumes.map($0.qualifiedName(ofVolume:)) })
    }

    /// Deletes the unused volumes that mesh generated from secrets, configs and read-only files embedded in deployment orders, so
    /// that old secrets don't stay on disk. Applying such an order again recreates its files.
    func removeUnusedGeneratedVolumes(
        _ supervisor: InstanceSupervisor, _ own: PlacementContext, _ placing: PlacementContext?
    ) {
        // Wait while an instance is stopping, because its program may still read its old files.
        guard !volumes.isEmpty, !supervisor.kept.values.contains(where: \.phase.isEnding) else {
            return
        }
        let ordered: [WorkloadSpec] = [own, placing].flatMap {
            $0?.orders.values.compactMap(\.order.spec) ?? []
        }
        var unused: Set<String> = volumes
        for spec in ordered + supervisor.kept.values.map(\.spec) where !unused.isEmpty {
            unused.subtract(spec.files.map { spec.qualifiedName(ofVolume: $0.volume) } + spec.volumes)
        }
        for title in unused where access("\(paths.lineageDirectory)/\(title)", F_OK) != 0 {
            do throws(FileError) { _ = try removeTree("\(paths.volumesDirectory)/\(title)") } catch {
                log("\(error)")
            }
        }
        volumes.subtract(unused)
    }

    /// Writes a file embedded in a deployment order to its volume, with the content, mode and (as root) owner that it had on the
    /// applying host.
    private func writeFile(_ file: EmbeddedFile, of workload: WorkloadName) throws(RunnerFailure) {
        let path = paths.volumeDirectory(file.name, of: workload.namespace)
        let (mode, isRoot): (mode_t, Bool) = (mode_t(file.mode & 0o777), geteuid() == 0)
        if FileBytes.read(path, limit: file.content.count, followsLink: false) == file.content {
            // The file's content is unchanged. Still repair its mode and owner, which may have been lost in a power failure under
            // an earlier release.
            var status = stat()
            guard lstat(path, &status) == 0,
                status.st_mode & 0o777 != mode
                    || isRoot && (status.st_uid, status.st_gid) != (file.user, file.group)
            else { return }
            if isRoot { lchown(path, file.user, file.group) }
            if chmod(path, mode) == 0 { _ = DurableFileOperations.sync(path) }
            return
        }
        var directory = paths.volumeDirectory("", of: workload.namespace)
        try makePrivateDirectory(directory)
        // Use mode 0755, so that any user of an image may enter the volume's directories.
        for part in file.name.split(separator: "/").dropLast() {
            directory += part + "/"
            if mkdir(directory, 0o755) == 0 {
                DurableFileOperations.syncDirectoryEntry(String(directory.dropLast()))
            }
            var status = stat()
            guard lstat(String(directory.dropLast()), &status) == 0, status.st_mode & S_IFMT == S_IFDIR else {
                throw RunnerFailure(
                    "\(directory) is not a directory", fix: "remove it with mesh volume remove")
            }
        }
        try performWriteOrThrowRunnerFailure(
            FileBytes.replace(path, with: file.content) { draft in
                if isRoot { fchown(draft, file.user, file.group) }
                return fchmod(draft, mode) == 0
            })
    }
}
