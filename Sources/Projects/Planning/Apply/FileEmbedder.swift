// Embeds secrets, configs and small read-only files in a spec, so that they reach the spec's hosts and are restored by a rollback.

import Applications
import Identity
import Orders
import Primitives
import Workloads

struct FileEmbedder {
    private let draft: ChangePlanBuilder

    init(_ draft: ChangePlanBuilder) { self.draft = draft }

    func embeddingFilesAndPinningImages(of workload: WorkloadToApply, in scope: DeploymentOrderScope)
        -> WorkloadToApply
    {
        var result: WorkloadToApply =
            scope == .host
            ? embeddingFilesForStandaloneHost(workload) : embeddingFilesForAnyDomainHost(workload)
        // Refer to each image by its digest in the deployment, so that a crash or a restart can't change the image.
        result.spec.pinImagesToRecordedDigests()
        result.spec.fileOrigins = originalLocationsOfEmbeddedFiles(
            original: workload, embedded: result,
            on: scope == .host ? "" : draft.facts.domain?.localHostName ?? "")
        return result
    }

    /// Returns the original locations of the user's files that were embedded in the spec as volumes.
    private func originalLocationsOfEmbeddedFiles(
        original applied: WorkloadToApply, embedded carrying: WorkloadToApply, on host: String
    )
        -> [EmbeddedFileSource]
    {
        let spec: WorkloadSpec = applied.spec
        var found: [EmbeddedFileSource] = spec.fileOrigins
        for index in found.indices { found[index].host = host }
        for (before, after) in zip(applied.configuration.programImages, carrying.configuration.programImages)
        {
            for (volume, carried) in zip(before.image.volumes, after.image.volumes) {
                guard case .named(let name) = carried.source else { continue }
                var path: String?
                if case .path(let given) = volume.source {
                    path = MountRoleAssigner.absolutePath(given, in: spec.directory)
                }
                if case .copy(let file)? = applied.compose?.files.first(where: { $0.name == name })?.content {
                    path = file
                }
                guard let path else { continue }
                found.append(
                    EmbeddedFileSource(
                        program: before.program, target: volume.target, path: path,
                        confinement: spec.mounts.first { $0.path == path }?.confiningDirectory, host: host))
            }
        }
        return found
    }

    /// Embeds the files for a standalone host, which needs only the files that mesh generates. A file with a non-root owner is
    /// embedded only if mesh runs as root, because only root can recreate a file with that owner.
    private func embeddingFilesForStandaloneHost(_ applied: WorkloadToApply) -> WorkloadToApply {
        var workload: WorkloadToApply = applied
        var room: Int = Limits.carriedBytesMaximum / 16
        for file in applied.compose?.files ?? [] where draft.facts.isRoot || file.owner ?? "0:0" == "0:0" {
            let found: [EmbeddedFile] = draft.queryFiles(
                .generatedVolume(applied.spec.qualifiedName(ofVolume: file.name)))
            if deductSizeIfFilesFit(found, fromBudget: &room) { workload.spec.files += found }
        }
        return workload
    }

    /// Embeds the workload's files in its spec, so that the workload can run on any host of the domain. Paths that aren't
    /// embedded must exist on the host that runs it, unless mesh provides them, as for data mounts and project directories. A
    /// named volume is embedded only if it is read-only and mesh recognizes it as generated.
    private func embeddingFilesForAnyDomainHost(_ applied: WorkloadToApply) -> WorkloadToApply {
        var workload: WorkloadToApply = applied
        workload.spec.paths += workload.configuration.devices.map(\.hostDeviceName)
        guard !workload.configuration.images.isEmpty else { return workload }
        var room: Int = Limits.carriedBytesMaximum
        let generated: Set<String>? = applied.generatedVolumes
        var spec: WorkloadSpec = workload.spec
        embedReadOnlyMounts(
            &workload.configuration.image.volumes, generatedVolumes: generated, into: &spec,
            remainingBytes: &room)
        for index in workload.configuration.programs.indices {
            embedReadOnlyMounts(
                &workload.configuration.programs[index].image.volumes, generatedVolumes: generated,
                into: &spec, remainingBytes: &room)
        }
        workload.spec = spec
        // Only mounts with relative paths depend on the spec's directory. If there are none, reset the directory to `/`.
        let hasRelativePath: Bool = workload.configuration.images.flatMap(\.volumes).contains { volume in
            if case .path(let path) = volume.source { !path.hasPrefix("/") } else { false }
        }
        if !hasRelativePath { workload.spec.directory = "/" }
        return workload
    }

    /// Embeds the files of the eligible read-only mounts among `volumes` in the spec.
    ///
    /// - Parameter generated: the names of the volumes that mesh generates (see `GeneratedVolumeNaming`). Nil if the workload was read
    ///   from a deployment order, in which case the volumes' files are already on disk.
    private func embedReadOnlyMounts(
        _ volumes: inout [Volume], generatedVolumes generated: Set<String>?, into spec: inout WorkloadSpec,
        remainingBytes room: inout Int
    ) {
        for (index, volume) in volumes.enumerated() {
            switch volume.source {
            case .memory: continue
            case .named(let name):
                guard volume.isReadOnly,
                    generated?.contains(name) ?? GeneratedVolumeNaming.isGeneratedName(name)
                else {
                    continue
                }
                let title: String = spec.qualifiedName(ofVolume: name)
                let found: [EmbeddedFile] = draft.queryFiles(
                    generated == nil ? .storedVolume(title) : .generatedVolume(title))
                guard GeneratedVolumeNaming.isGeneratedVolume(named: name, files: found),
                    deductSizeIfFilesFit(found, fromBudget: &room)
                else {
                    continue
                }
                spec.files += found.filter { !spec.files.contains($0) }
                spec.volumes.removeAll { $0 == title }
            case .path(let path):
                let whole: String = path.hasPrefix("/") ? path : "\(spec.directory)/\(path)"
                let stated: Mount? = spec.mounts.first {
                    $0.target == volume.target
                        && $0.path == MountRoleAssigner.absolutePath(path, in: spec.directory)
                }
                // A writable path is never embedded. Record a path that isn't embedded, because the host may need to have it.
                guard volume.isReadOnly, stated == nil || stated?.role == .carried,
                    var file = draft.queryFiles(.file(whole, confinement: stated?.confiningDirectory)).first,
                    deductSizeIfFilesFit([file], fromBudget: &room)
                else {
                    spec.paths.append(stated?.path ?? whole)
                    continue
                }
                file.name = GeneratedVolumeNaming.volumeName(forFile: whole)
                spec.mounts.removeAll { $0 == stated }
                volumes[index].source = .named(file.name)
                spec.files.append(file)
            }
        }
    }

    /// Subtracts the files' size from the byte budget `room`. Returns false if there are no files, or if they don't fit.
    private func deductSizeIfFilesFit(_ files: [EmbeddedFile], fromBudget room: inout Int) -> Bool {
        let size: Int = files.reduce(0) { $0 + $1.content.count }
        guard !files.isEmpty, size <= room else { return false }
        room -= size
        return true
    }
}
