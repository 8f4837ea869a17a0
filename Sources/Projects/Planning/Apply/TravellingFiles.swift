// Puts secrets, configs and small read-only files into a spec, so that they reach its hosts and return with a rollback.

import Applications
import Identity
import Orders
import Primitives
import Workloads

struct TravellingFiles {
    private let draft: PlanDraft

    init(_ draft: PlanDraft) { self.draft = draft }

    func added(to workload: AppliedWorkload, in scope: OrderScope) -> AppliedWorkload {
        var result: AppliedWorkload = scope == .host ? withOwnFiles(workload) : carrying(workload)
        // A crash or a restart must not change the image, so each order pins its digests.
        result.spec.orderImages()
        result.spec.fileOrigins = origins(
            from: workload, to: result, on: scope == .host ? "" : draft.facts.domain?.here ?? "")
        return result
    }

    /// Lists the user's files that have become volumes of the workload.
    private func origins(from applied: AppliedWorkload, to carrying: AppliedWorkload, on host: String)
        -> [FileOrigin]
    {
        let spec: WorkloadSpec = applied.spec
        var found: [FileOrigin] = spec.fileOrigins
        for index in found.indices { found[index].host = host }
        for (before, after) in zip(applied.configuration.programImages, carrying.configuration.programImages)
        {
            for (volume, carried) in zip(before.image.volumes, after.image.volumes) {
                guard case .named(let name) = carried.source else { continue }
                var path: String?
                if case .path(let given) = volume.source {
                    path = MountRoles.whole(given, in: spec.directory)
                }
                if case .copy(let file)? = applied.compose?.files.first(where: { $0.name == name })?.content {
                    path = file
                }
                guard let path else { continue }
                found.append(
                    FileOrigin(
                        program: before.program, target: volume.target, path: path,
                        confinement: spec.mounts.first { $0.path == path }?.confinement, host: host))
            }
        }
        return found
    }

    /// On one host only the files that mesh writes are needed. Only root can write them again with another owner.
    private func withOwnFiles(_ applied: AppliedWorkload) -> AppliedWorkload {
        var workload: AppliedWorkload = applied
        var room: Int = Limits.carriedBytesMaximum / 16
        for file in applied.compose?.files ?? [] where draft.facts.isRoot || file.owner ?? "0:0" == "0:0" {
            let found: [CarriedFile] = draft.files(.generatedVolume(applied.spec.title(ofVolume: file.name)))
            if take(found, from: &room) { workload.spec.files += found }
        }
        return workload
    }

    /// Other paths have to be on the host. A named volume with data never travels in an order, even if it is only read.
    private func carrying(_ applied: AppliedWorkload) -> AppliedWorkload {
        var workload: AppliedWorkload = applied
        workload.spec.paths += workload.configuration.devices.map(\.onHost)
        guard !workload.configuration.images.isEmpty else { return workload }
        var room: Int = Limits.carriedBytesMaximum
        let generated: Set<String>? = applied.generatedVolumes
        var spec: WorkloadSpec = workload.spec
        carry(&workload.configuration.image.volumes, generated, of: &spec, &room)
        for index in workload.configuration.programs.indices {
            carry(&workload.configuration.programs[index].image.volumes, generated, of: &spec, &room)
        }
        workload.spec = spec
        // Only relative paths depend on the directory.
        let hasRelativePath: Bool = workload.configuration.images.flatMap(\.volumes).contains { volume in
            if case .path(let path) = volume.source { !path.hasPrefix("/") } else { false }
        }
        if !hasRelativePath { workload.spec.directory = "/" }
        return workload
    }

    /// - Parameter generated: nil for a workload that was read from an order, whose files are on the disk already.
    private func carry(
        _ volumes: inout [Volume], _ generated: Set<String>?, of spec: inout WorkloadSpec, _ room: inout Int
    ) {
        for (index, volume) in volumes.enumerated() {
            switch volume.source {
            case .memory: continue
            case .named(let name):
                guard volume.isReadOnly, generated?.contains(name) ?? GeneratedVolume.isName(name) else {
                    continue
                }
                let title: String = spec.title(ofVolume: name)
                let found: [CarriedFile] = draft.files(
                    generated == nil ? .storedVolume(title) : .generatedVolume(title))
                guard GeneratedVolume.isOne(name, with: found), take(found, from: &room) else { continue }
                spec.files += found.filter { !spec.files.contains($0) }
                spec.volumes.removeAll { $0 == title }
            case .path(let path):
                let whole: String = path.hasPrefix("/") ? path : "\(spec.directory)/\(path)"
                let stated: Mount? = spec.mounts.first {
                    $0.target == volume.target && $0.path == MountRoles.whole(path, in: spec.directory)
                }
                // A path that the program may write is used in place.
                guard volume.isReadOnly, stated == nil || stated?.role == .carried,
                    var file = draft.files(.file(whole, confinement: stated?.confinement)).first,
                    take([file], from: &room)
                else {
                    spec.paths.append(stated?.path ?? whole)
                    continue
                }
                file.name = GeneratedVolume.name(ofFile: whole)
                spec.mounts.removeAll { $0 == stated }
                volumes[index].source = .named(file.name)
                spec.files.append(file)
            }
        }
    }

    /// - Returns: false if there are no files, or no room for them.
    private func take(_ files: [CarriedFile], from room: inout Int) -> Bool {
        let size: Int = files.reduce(0) { $0 + $1.content.count }
        guard !files.isEmpty, size <= room else { return false }
        room -= size
        return true
    }
}
