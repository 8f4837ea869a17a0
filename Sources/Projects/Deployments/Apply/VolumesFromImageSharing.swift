// Implements `volumes_from` for image-declared volumes. Such a volume is private to an instance unless another service inherits
// it. An inherited volume gets a name, like the anonymous volumes that the file declares.

import Applications
import HostClient
import HostSupport
import Identity
import Images
import Primitives
import Volumes
import Workloads

package enum VolumesFromImageSharing {
    /// Adds the shared image-declared volumes to both the owning and the inheriting services, for the images that this host has.
    package static func addInheritedImageVolumes(to workloads: inout [WorkloadToApply], in paths: MeshPaths) {
        var declared: [WorkloadName: [ComposeWorkload.ImageVolume]] = [:]
        let store = ImageStore(paths: paths)
        for compose in workloads.compactMap(\.compose).flatMap(\.services) where compose.sharesVolumes {
            guard let name = try? ContainerImageName(parsing: compose.configuration.image.name) else {
                continue
            }
            let owner = compose.configuration.workload
            let targets = (store.image(name)?.volumes ?? []).compactMap {
                try? ConfigurationGrammar.parseMountTarget($0)
            }
            let covered = Set(compose.configuration.image.volumes.map(\.target))
            declared[owner] = targets.sorted().filter { !covered.contains($0) }
                .map { .init(owner: owner, target: $0) }
                .filter { (try? ConfigurationGrammar.parseVolumeName($0.name)) != nil }
        }
        guard !declared.isEmpty else { return }
        for index in workloads.indices {
            guard let compose = workloads[index].compose else { continue }
            var shared: [ComposeWorkload.ImageVolume] = []
            for (number, service) in compose.services.enumerated() {
                let (volumes, added) = VolumesFromImageSharing.volumesIncludingShared(of: service, declared)
                shared += added
                guard !added.isEmpty || !compose.imageVolumes.isEmpty else { continue }
                if compose.members.isEmpty {
                    workloads[index].configuration.image.volumes = volumes
                } else {
                    workloads[index].configuration.programs[number].image.volumes = volumes
                }
            }
            workloads[index].compose?.imageVolumes = shared
        }
    }

    private static func volumesIncludingShared(
        of service: ComposeWorkload, _ declared: [WorkloadName: [ComposeWorkload.ImageVolume]]
    ) -> (all: [Volume], added: [ComposeWorkload.ImageVolume]) {
        var volumes = service.configuration.image.volumes
        var shared: [ComposeWorkload.ImageVolume] = []
        let own = (workload: service.configuration.workload, isReadOnly: false)
        for source in service.volumeSources.map({ (workload: $0.workload, isReadOnly: $0.isReadOnly) }) + [
            own
        ] {
            for volume in declared[source.workload] ?? []
            where !volumes.contains(where: { $0.target == volume.target }) {
                volumes.append(Volume(.named(volume.name), at: volume.target, isReadOnly: source.isReadOnly))
                shared.append(volume)
            }
        }
        return (volumes, shared)
    }

    /// Converts existing per-instance volumes to the named volumes that are now shared.
    static func convertToNamedVolumes(_ workloads: [WorkloadToApply], in paths: MeshPaths)
        throws(CommandError)
    {
        for volume in Set(workloads.flatMap { $0.compose?.imageVolumes ?? [] }) {
            try ImageDeclaredVolumes.convertAnonymousToNamedVolume(
                ManagedVolume("\(volume.owner.namespace)/\(volume.name)", in: paths), at: volume.target,
                of: volume.owner, isInUse: false, paths)
        }
    }
}
