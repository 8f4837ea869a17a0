// Warns if a new mount covers a volume declared by the image, and so hides the data that the instances have stored there.

import Applications
import HostClient
import Identity
import Volumes
import Workloads

package enum ShadowedImageVolumeCheck {
    package static func hiddenDataWarnings(for workloads: [WorkloadToApply], _ paths: MeshPaths) -> [String] {
        workloads.flatMap { workload -> [String] in
            let mounts: [Volume] = workload.configuration.images.flatMap(\.volumes)
            guard !mounts.isEmpty,
                let former = DeploymentOrderDiskReader.readWorkloadSpec(
                    of: workload.spec.workload, in: paths),
                let before = former.configurationWithoutPeers, mounts != before.images.flatMap(\.volumes)
            else { return [] }
            let shared: [String] = workload.compose?.imageVolumes.map(\.target) ?? []
            // Don't warn if the new config mounts the image-declared volume by name at the same path. That volume's data stays visible.
            var unstated: WorkloadSpec = former
            unstated.mounts = former.mounts.filter { mount in
                !mount.isBackedByImplicitVolume
                    || mounts.contains { $0.target == mount.target && $0.source == .named(mount.volume) }
            }
            return UnreplicatedWritableMount.findAll(in: before, spec: unstated, paths: paths).compactMap {
                mount in
                guard case .declaredByImage(let target) = mount,
                    mounts.contains(where: { $0.target == target }),
                    !shared.contains(target)
                else { return nil }
                return
                    "warning: \(former.workload): the new mount at \(target) hides the existing data "
                    + "there; mesh rollback"
                    + " restores access to the data, and mesh rm sets it aside (docs/reference/volumes.md)"
            }
        }
    }
}
