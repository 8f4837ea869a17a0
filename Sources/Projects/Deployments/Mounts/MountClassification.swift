// Classifies the mounts of the applied workloads with `MountRoles`, and writes the resulting roles into their specs.

import AgentLogic
import Applications
import ConfigFiles
import HostClient
import HostSupport
import Identity
import Images
import Placement
import SystemIO
import Volumes
import Workloads

package struct MountClassification {
    /// The mounts of all workloads, for display in the plan.
    package private(set) var all: [(workload: WorkloadName, mount: Mount)] = []
    /// The reason for a mount's role, by host path. See `MountRoles`.
    package private(set) var reasons: [String: String] = [:]
    /// The volumes of existing bind mounts whose paths now lie inside another bind mount. Maps the volume's `NAMESPACE/NAME` to
    /// the path of the enclosing mount.
    package private(set) var absorbed: [String: String] = [:]

    package init() {}

    package init(_ workloads: inout [AppliedWorkload], _ paths: MeshPaths) throws(CommandError) {
        let namespaces = Set(
            workloads.filter { !$0.configuration.images.isEmpty }.map(\.spec.workload.namespace))
        guard !namespaces.isEmpty else { return }
        let hosts: [HostStatus] = ((try? DomainHosts.connectIfDomainStateReceived(paths)?.allHosts()) ?? [])
            .map(
                \.hostStatus)
        var surroundings = MountRoles.HostContext(hosts, paths)
        for workload in workloads { surroundings.binds.addMounts(workload.configuration, workload.spec) }
        for namespace in namespaces.sorted() {
            let indices: [Int] = workloads.indices.filter {
                workloads[$0].spec.workload.namespace == namespace
            }
            surroundings.serviceDirectories =
                KnownProjects(paths).localMetadata(ofNamespace: namespace).serviceDirectories
            let roles: MountRoles
            do {
                roles = try MountRoles(
                    indices.map { MountClassification.mountRolesInput(workloads[$0], paths) }, surroundings)
            } catch { throw CommandError(error.what, fix: error.fix, exitCode: 2) }
            for (index, mounts) in zip(indices, roles.mounts) {
                MountClassification.storeMounts(mounts, into: &workloads[index])
                all += mounts.map { (workloads[index].spec.workload, $0) }
                // Add this workload's spec to the known specs, so that later projects in the same `mesh apply` see its
                // directories as in use.
                surroundings.standing.append(workloads[index].spec)
            }
            reasons.merge(roles.reasons) { first, _ in first }
            for (volume, path) in roles.absorbed { absorbed["\(namespace)/\(volume)"] = path }
        }
    }

    /// Throws if a symbolic link inside a writable bind mount points outside that mount. The paths of secrets, env files and
    /// build contexts are checked too, because their content also reaches workloads.
    package static func rejectSymlinkEscapes(
        of workloads: [AppliedWorkload], _ compose: LoadedComposeProject?, _ directories: MeshPaths
    ) throws(CommandError) {
        let binds: WritableBindMounts = MountRoles.HostContext([], directories).binds
        for workload in workloads { binds.addMounts(workload.configuration, workload.spec) }
        var paths: [String] = (compose?.inputs.files.sorted() ?? []) + workloads.flatMap(\.inputFiles)
        for workload in workloads {
            for case .path(let path) in workload.configuration.images.flatMap(\.volumes).map(\.source) {
                paths.append(MountRoles.absolutePath(path, in: workload.spec.directory))
            }
        }
        for case let build? in workloads.compactMap(\.compose).flatMap(\.services).map(\.build) {
            paths += [build.context, build.dockerfile ?? ""] + build.directories.values
            for case .copy(let path) in build.secrets.values { paths.append(path) }
        }
        for path in paths where path.hasPrefix("/") {
            do throws(ConfigurationError) { try binds.requireNoEscape(of: path) } catch {
                throw CommandError("\(error.what); nothing was changed", fix: error.fix, exitCode: 2)
            }
        }
    }

    private static func storeMounts(_ mounts: [Mount], into workload: inout AppliedWorkload) {
        // Store writable mounts that have the `host` role explicitly in the spec. Other hosts can't tell that a path is a socket
        // or device on this host, and would treat the path as data.
        workload.spec.mounts = mounts.filter { mount in
            mount.needsExplicitRole || mount.role == .project
                || mount.role == .host && !mount.isReadOnly
                    && !MountRoles.isSystemPath(mount.path ?? "/", isReadOnly: false)
        }
        var placement: PlacementSettings = workload.spec.placement
        let isSingleWriter: Bool =
            placement.count == .number(1) && placement.range == nil
            && !placement.data.exceptions.shared.isEmpty
            && mounts.contains { $0.role == .shared && !$0.isReadOnly }
        if isSingleWriter || mounts.contains(where: \.pinsWorkloadToHost) { placement.isExclusive = true }
        if !mounts.contains(where: { $0.role == .data || $0.role == .pinned }) {
            for key in workload.compose?.inheritedKeys ?? [] {
                switch key {
                case "copies": placement.data.copies = 1
                case "takeover": placement.data.takesOver = false
                case "independent": placement.data.isIndependent = false
                case "pause": break
                default: placement.data.backup = nil
                }
            }
        }
        workload.spec.placement = placement
        workload.configuration.placement.data = placement.data
    }

    private static func mountRolesInput(_ workload: AppliedWorkload, _ paths: MeshPaths) -> MountRoles.Service
    {
        var service = MountRoles.Service(spec: workload.spec, configuration: workload.configuration)
        service.generated = workload.generatedVolumes ?? []
        for image in workload.configuration.images {
            service.declared[image.name] = ImageStore(paths: paths).volumeTargets(
                ofImage: image.name, workload.spec.images)
        }
        return service
    }
}
