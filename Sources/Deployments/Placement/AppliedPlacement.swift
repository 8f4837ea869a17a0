// Derives a spec's placement and host requirements from its config.

import Applications
import CLinuxShims
import Glibc
import HostClient
import HostSupport
import Identity
import Primitives
import SystemIO
import Workloads

package enum AppliedPlacement {
    /// - Parameter host: the only one that may run them; nil for those that their files permit.
    package static func complete(_ workloads: [AppliedWorkload], on host: String?) throws -> [AppliedWorkload]
    {
        guard host.map(WorkloadName.isLabel) != false else {
            throw CommandError("\(host ?? "") isn't a host's name", fix: "see mesh hosts", exitCode: 2)
        }
        return try workloads.map { applied in
            var workload = applied
            let configuration = workload.configuration
            try AppliedTimes.refuseUnknownZone(of: configuration, in: workload.spec.source)
            // The state lives where the workload runs, and an instance started elsewhere wouldn't have it yet.
            if configuration.hasState { workload.spec.placement.endsFirst = true }
            if let host {
                workload.spec.placement.conditions.append(
                    PlacementSettings.Condition(label: "host", value: host, isWanted: true))
            }
            workload.spec.volumes = workload.volumes
            if configuration.image.name.isEmpty {
                workload.spec.programs =
                    ([configuration.command] + configuration.programs.filter { !$0.hasImage }.map(\.command))
                    .compactMap(\.first)
            }
            return workload
        }
    }

    /// The workloads that orders of a scope name for it: itself, and the one that opens its published ports.
    ///
    /// - Parameter former: the spec that holds so far.
    static func parts(
        of workload: AppliedWorkload, after former: WorkloadSpec? = nil, in scope: OrderScope,
        _ paths: MeshPaths
    ) -> [AppliedWorkload] {
        PortPublishing(scope: scope, paths: paths)
            .split(scope == .host ? withOwnFiles(workload, paths) : carrying(workload, paths), after: former)
    }

    /// Secrets and configs that mesh has written stand in the spec, so that a version that comes back has its own again.
    /// Only root can write them again with another owner.
    private static func withOwnFiles(_ applied: AppliedWorkload, _ paths: MeshPaths) -> AppliedWorkload {
        var workload = applied
        var room = carriedBytesMaximum / 16
        for kept in applied.compose?.files ?? [] where geteuid() == 0 || kept.owner ?? "0:0" == "0:0" {
            let location = paths.volumeDirectory(kept.name, of: applied.spec.workload.namespace)
            if let file = file(location, as: kept.name, &room) { workload.spec.files.append(file) }
        }
        return workload
    }

    /// Generated volumes and read-only files come along, where they are small. Other paths have to be on the host. A named volume
    /// with data never travels in an order, also if this workload only reads it.
    private static func carrying(_ applied: AppliedWorkload, _ paths: MeshPaths) -> AppliedWorkload {
        var workload = applied
        workload.spec.paths += workload.configuration.devices.map(\.onHost)
        guard !workload.configuration.images.isEmpty else { return workload }
        workload.spec.orderImages()
        var room = carriedBytesMaximum
        let generated = applied.generatedVolumes
        carry(&workload.configuration.image.volumes, generated, of: &workload.spec, paths, &room)
        for index in workload.configuration.programs.indices {
            carry(
                &workload.configuration.programs[index].image.volumes, generated, of: &workload.spec, paths,
                &room)
        }
        // Only relative paths are seen from there.
        if !workload.configuration.images.flatMap(\.volumes).contains(where: { volume in
            if case .path(let path) = volume.source { !path.hasPrefix("/") } else { false }
        }) {
            workload.spec.directory = "/"
        }
        return workload
    }

    private static func carry(
        _ volumes: inout [Volume], _ generated: Set<String>?, of spec: inout WorkloadSpec, _ paths: MeshPaths,
        _ room: inout Int
    ) {
        let namespace = spec.workload.namespace
        for (index, volume) in volumes.enumerated() {
            switch volume.source {
            case .memory: continue
            case .named(let name):
                var left = room
                guard volume.isReadOnly, generated?.contains(name) != false,
                    let found = files(paths.volumeDirectory(name, of: namespace), as: name, &left),
                    GeneratedVolume.isOne(name, with: found)
                else { continue }
                room = left
                spec.files += found.filter { !spec.files.contains($0) }
                spec.volumes.removeAll { $0 == "\(namespace)/\(name)" }
            case .path(let path):
                let whole = path.hasPrefix("/") ? path : "\(spec.directory)/\(path)"
                let stated: Mount? = spec.mounts.first {
                    $0.target == volume.target && $0.path == MountRoles.whole(path, in: spec.directory)
                }
                let name = GeneratedVolume.name(ofFile: whole)
                // A path that the program may write is used in place.
                guard volume.isReadOnly, stated == nil || stated?.role == .carried,
                    let file = file(whole, as: name, &room, if: { mayCarry($0, for: stated, paths) })
                else {
                    spec.paths.append(stated?.path ?? whole)
                    continue
                }
                spec.mounts.removeAll { $0 == stated }
                volumes[index].source = .named(name)
                spec.files.append(file)
            }
        }
    }

    static let carriedBytesMaximum = 1 << 20

    /// A file, or all of a directory; nil where there is no room for them.
    private static func files(_ path: String, as name: String, _ room: inout Int) -> [CarriedFile]? {
        guard FileStatus(path)?.isDirectory == true else { return file(path, as: name, &room).map { [$0] } }
        var found: [CarriedFile] = []
        for entry in FileBytes.names(in: path) {
            guard let files = files("\(path)/\(entry)", as: "\(name)/\(entry)", &room) else { return nil }
            found += files
        }
        return found.isEmpty ? nil : found
    }

    /// Judges the file that was opened, since a workload may change a link between a test of its path and the read.
    private static func mayCarry(_ real: String, for mount: Mount?, _ paths: MeshPaths) -> Bool {
        ![paths.state, paths.runtime, paths.domain].contains { real.isWithin(path: FilePath.resolved($0)) }
            && mount?.confinement.map { real.isWithin(path: FilePath.resolved($0)) } != false
    }

    /// - Parameter isAllowed: gets the path of the open file, without links.
    private static func file(
        _ path: String, as name: String, _ room: inout Int, if isAllowed: (String) -> Bool = { _ in true }
    ) -> CarriedFile? {
        // Opening a device or a pipe for reading could have an effect, or block.
        let handle: Int32 = open(path, Int32(MESH_PLACE_ONLY) | O_CLOEXEC)
        guard handle >= 0 else { return nil }
        defer { close(handle) }
        let opened: String = "/proc/self/fd/\(handle)"
        var status = stat()
        guard fstat(handle, &status) == 0, status.st_mode & S_IFMT == S_IFREG, status.st_size <= room,
            isAllowed(FilePath.resolved(opened)), let content = try? FileContent.read(opened, atMost: room)
        else { return nil }
        room -= content.count
        return CarriedFile(
            name: name, mode: status.st_mode & 0o777, user: status.st_uid, group: status.st_gid,
            content: content)
    }
}
