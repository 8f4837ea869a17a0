// When a project is applied from another checkout, keeps the mount paths that are already deployed, so that applying identical
// files changes nothing. This applies only to a path that merely identifies data or files that the hosts already store.

import Applications
import Workloads

extension WorkloadToApply {
    mutating func preserveDeployedMountPaths(
        from standing: WorkloadSpec, configuration standingConfiguration: WorkloadConfiguration
    ) {
        let before: [(program: String, image: ImageSettings)] = standingConfiguration.programImages
        let leader: String? = configuration.primaryProgram?.name
        func deployedVolumes(_ program: String) -> [Volume] {
            before.first { $0.program == program }?.image.volumes ?? []
        }
        configuration.image.volumes = configuration.image.volumes.map {
            substituteDeployedPathIfEquivalent($0, of: "", deployedVolumes: deployedVolumes(""), standing)
        }
        for (index, program) in configuration.programs.enumerated() {
            let name: String = program.name == leader ? "" : program.name
            configuration.programs[index].image.volumes = program.image.volumes.map {
                substituteDeployedPathIfEquivalent(
                    $0, of: name, deployedVolumes: deployedVolumes(name), standing)
            }
        }
    }

    private mutating func substituteDeployedPathIfEquivalent(
        _ volume: Volume, of program: String, deployedVolumes former: [Volume], _ standing: WorkloadSpec
    ) -> Volume {
        guard let old = former.first(where: { $0.target == volume.target }),
            old.isReadOnly == volume.isReadOnly, old.source != volume.source
        else { return volume }
        switch (volume.source, old.source) {
        case (.named(let name), .named(let oldName))
        where [name, oldName].allSatisfy(GeneratedVolumeNaming.isSingleFileVolumeName):
            guard let index = spec.files.firstIndex(where: { $0.name == name }),
                let file = standing.files.first(where: { $0.name == oldName }),
                file.content == spec.files[index].content, file.mode & 0o755 == spec.files[index].mode & 0o755
            else { return volume }
            spec.files[index] = file
        case (.path(let path), .path(let oldPath)) where oldPath.hasPrefix("/"):
            guard
                let index = spec.mounts.firstIndex(where: {
                    $0.program == program && $0.target == volume.target
                })
            else { return volume }
            var mount: Mount = spec.mounts[index]
            mount.source = .path(oldPath)
            guard mount.isBackedByImplicitVolume || mount.files != nil,
                mount == standing.mount(withSameTargetAs: mount)
            else {
                return volume
            }
            spec.mounts[index] = mount
            if let place = spec.paths.firstIndex(of: path) { spec.paths[place] = oldPath }
        default: return volume
        }
        return old
    }
}
