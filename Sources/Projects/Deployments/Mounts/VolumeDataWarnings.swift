// The warnings of `mesh plan` and `mesh apply` about volumes that lose their copies or backups, volumes that start empty, and
// bind mounts that are too large for a snapshot.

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

package struct VolumeDataWarnings {
    /// The time limit for measuring directory sizes, because a large media library would take minutes.
    private static let countingMilliseconds = 5_000

    private let workloads: [WorkloadToApply]
    private let paths: MeshPaths
    /// The volumes that exist on any host, as an original or as a copy.
    private var stored: Set<String> = []
    private var standing: [WorkloadName: WorkloadSpec] = [:]

    private let losses: [String]

    package init(_ workloads: [WorkloadToApply], _ paths: MeshPaths) {
        losses = VolumeProtectionLoss.warnings(forChangedSpecs: workloads.map(\.specWithDataVolumes), paths)
        self.workloads = workloads.filter { !$0.dataVolumes.isEmpty }
        self.paths = paths
        guard !self.workloads.isEmpty else { return }
        standing = DeploymentOrderDiskReader.specs(in: paths)
        stored = Set(ManagedVolume.all(in: paths).map(\.qualifiedName))
        for host in (try? DomainHosts.connectIfDomainStateReceived(paths)?.allHosts()) ?? [] {
            stored.formUnion(
                host.hostStatus.volumes + host.hostStatus.details.volumeRecords.flatMap(\.volumes))
        }
    }

    /// Returns a warning for each external volume that no host has. docker rejects a compose file with such a volume, but earlier
    /// releases of mesh accepted it. The workload therefore still runs, but fails `mesh check` until the file is applied again.
    package func missingExternalVolumes(of workload: WorkloadToApply, in project: ComposeProject)
        -> [ConfigurationError]
    {
        project.namedVolumes.filter(\.isExternal).map { workload.spec.qualifiedName(ofVolume: $0.meshName) }
            .filter { workload.dataVolumes.contains($0) && !stored.contains($0) }.map {
                ConfigurationError(
                    "the external volume \($0) was not found on any host, so it starts empty",
                    fix:
                        "stop its services, run mesh volume restore \($0) FILE, and apply the file again"
                )
            }
    }

    package var lines: [String] {
        losses + Set(workloads.flatMap(notesForVolumesEmptiedByRename)).sorted() + largeBindWarnings
    }

    /// Returns a note for each volume that will start empty because the volume or the project's directory was renamed, or because
    /// the volume replaces a bind mount.
    private func notesForVolumesEmptiedByRename(of workload: WorkloadToApply) -> [String] {
        let name: WorkloadName = workload.spec.workload
        let former: WorkloadSpec? =
            standing[name]
            ?? standing.sorted { $0.key < $1.key }.map(\.value).first {
                $0.workload.name == name.name
                    && $0.configurationWithoutPeers?.image.name == workload.configuration.image.name
                    && FileStatus($0.source) == nil
            }
        guard let former, let before = former.configurationWithoutPeers?.image.volumes else { return [] }
        return workload.configuration.image.volumes.compactMap { volume in
            let bind: Mount? = former.mounts.first {
                $0.target == volume.target && $0.role == .data && $0.path != nil
            }
            var old: String? = bind?.volume
            if bind == nil,
                case .named(let name)? = before.first(where: { $0.target == volume.target })?.source
            {
                old = name
            }
            guard case .named(let new) = volume.source, let old,
                case (let title, let formerTitle) = (
                    workload.spec.qualifiedName(ofVolume: new), former.qualifiedName(ofVolume: old)
                ),
                workload.dataVolumes.contains(title), !stored.contains(title), stored.contains(formerTitle)
            else { return nil }
            return
                "note: \(title) starts empty; the data that \(former.workload) had at \(volume.target) "
                + "stays in \(bind?.path ?? formerTitle)"
        }
    }

    /// A warning if the bind mounts are too large for a snapshot. Measures only the mounts for which copies or backups are being
    /// turned on. If another mount is too large, its copies or backups fail, which reveals the problem.
    private var largeBindWarnings: [String] {
        let protected: [String] = standing.values.filter(\.placement.data.isProtected).flatMap(\.volumes)
        let roots: [String] = workloads.map(\.spec).filter(\.placement.data.isProtected).flatMap { spec in
            spec.mounts.filter {
                $0.role == .data && !protected.contains(spec.qualifiedName(ofVolume: $0.volume))
            }
            .compactMap(\.origin?.path)
        }
        guard !roots.isEmpty,
            let room = [paths.volumesDirectory, paths.state].lazy.compactMap(DiskSpace.availableBytes).first
        else { return [] }
        let share: Int = VolumeDataWarnings.countingMilliseconds / Set(roots).count
        let sizes: [(path: String, bytes: Int)] = Set(roots).sorted().map {
            (
                $0,
                VolumeDataWarnings.diskUsage(
                    in: $0, until: MonotonicTime.millisecondsExcludingSuspend() + share)
            )
        }
        let total: Int = sizes.reduce(0) { $0 + $1.bytes }
        guard total > max(0, room), let largest = sizes.max(by: { $0.bytes < $1.bytes }) else { return [] }
        return [
            "warning: copies and backups need a snapshot of at least \(HumanReadable.bytes(total)), and \(paths.volumesDirectory) has room for"
                + " \(HumanReadable.bytes(max(0, room))); free disk space, "
                + "or list \(largest.path) in local: or shared:"
        ]
    }

    private static func diskUsage(in root: String, until deadline: Int) -> Int {
        var (rest, bytes): ([String], Int) = ([FilePath.resolvingSymlinks(root)], 0)
        var linked: Set<ino_t> = []
        while let path = rest.popLast(), MonotonicTime.millisecondsExcludingSuspend() < deadline {
            var status = stat()
            guard lstat(path, &status) == 0 else { continue }
            if status.st_mode & S_IFMT == S_IFDIR {
                rest += FileBytes.entryNames(inDirectory: path).map { "\(path)/\($0)" }
            } else if status.st_nlink == 1 || linked.insert(status.st_ino).inserted {
                bytes += Int(status.st_blocks) * 512
            }
        }
        return bytes
    }
}
