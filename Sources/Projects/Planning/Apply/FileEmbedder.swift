// Embeds secrets, configs and small read-only files in a spec, so that they reach the spec's hosts and are restored by a rollback.

import Applications
import Identity
import Orders
import Primitives
import Workloads

struct FileEmbedder {
    private let draft: PlanDraft

    init(_ draft: PlanDraft) { self.draft = draft }

    func withFilesAdded(to workload: AppliedWorkload, in scope: DeploymentOrderScope) -> AppliedWorkload {
        var result: AppliedWorkload =
            scope == .host ? withFilesEmbeddedForHost(workload) : withFilesEmbeddedForDomain(workload)
        // Pin the image digests in each deployment order, so that a crash or a restart can't change the image.
        result.spec.pinImagesToRecordedDigests()
        result.spec.fileOrigins = embeddedFileOrigins(
            original: workload, embedded: result,
            on: scope == .host ? "" : draft.facts.domain?.localHostName ?? "")
        return result
    }

    /// Returns the original locations of the user's files that were embedded in the spec as volumes.
    private func embeddedFileOrigins(
        original applied: AppliedWorkload, embedded carrying: AppliedWorkload, on host: String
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
                    path = MountRoles.absolutePath(given, in: spec.directory)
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
    private func withFilesEmbeddedForHost(_ applied: AppliedWorkload) -> AppliedWorkload {
        var workload: AppliedWorkload = applied
        var room: Int = Limits.carriedBytesMaximum / 16
        for file in applied.compose?.files ?? [] where draft.facts.isRoot || file.owner ?? "0:0" == "0:0" {
            let found: [EmbeddedFile] = draft.filesAnswer(
                .generatedVolume(applied.spec.qualifiedName(ofVolume: file.name)))
            if reserveSpace(found, from: &room) { workload.spec.files += found }
        }
        return workload
    }

    /// Embeds the files for a domain. Paths that aren't embedded must exist on the workload's host. A named volume with data is
    /// never embedded, even if it is mounted read-only.
    private func withFilesEmbeddedForDomain(_ applied: AppliedWorkload) -> AppliedWorkload {
        var workload: AppliedWorkload = applied
        workload.spec.paths += workload.configuration.devices.map(\.hostDeviceName)
        guard !workload.configuration.images.isEmpty else { return workload }
        var room: Int = Limits.carriedBytesMaximum
        let generated: Set<String>? = applied.generatedVolumes
        var spec: WorkloadSpec = workload.spec
        embedFiles(&workload.configuration.image.volumes, generated, of: &spec, &room)
        for index in workload.configuration.programs.indices {
            embedFiles(&workload.configuration.programs[index].image.volumes, generated, of: &spec, &room)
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
    private func embedFiles(
        _ volumes: inout [Volume], _ generated: Set<String>?, of spec: inout WorkloadSpec, _ room: inout Int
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
                let found: [EmbeddedFile] = draft.filesAnswer(
                    generated == nil ? .storedVolume(title) : .generatedVolume(title))
                guard GeneratedVolumeNaming.isGeneratedVolume(named: name, files: found),
                    reserveSpace(found, from: &room)
                else {
                    continue
                }
                spec.files += found.filter { !spec.files.contains($0) }
                spec.volumes.removeAll { $0 == title }
            case .path(let path):
                let whole: String = path.hasPrefix("/") ? path : "\(spec.directory)/\(path)"
                let stated: Mount? = spec.mounts.first {
                    $0.target == volume.target && $0.path == MountRoles.absolutePath(path, in: spec.directory)
                }
                // A writable path is never embedded; it is mounted from the host.
                guard volume.isReadOnly, stated == nil || stated?.role == .carried,
                    var file = draft.filesAnswer(.file(whole, confinement: stated?.confiningDirectory)).first,
                    reserveSpace([file], from: &room)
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
    private func reserveSpace(_ files: [EmbeddedFile], from room: inout Int) -> Bool {
        let size: Int = files.reduce(0) { $0 + $1.content.count }
        guard !files.isEmpty, size <= room else { return false }
        room -= size
        return true
    }
}
