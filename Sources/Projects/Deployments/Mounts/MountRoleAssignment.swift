// Classifies the mounts of the applied workloads with `MountRoleAssigner`, and writes the resulting roles into their specs.

import AgentLogic
import Applications
import ConfigFiles
import HostClient
import HostSupport
import Identity
import Images
import Placement
import Planning
import SystemIO
import Volumes
import Workloads

package struct MountRoleAssignment {
    /// The mounts of all workloads, for display in the plan.
    package private(set) var all: [(workload: WorkloadName, mount: Mount)] = []
    /// The reason for a mount's role, by host path. See `MountRoleAssigner`.
    package private(set) var reasons: [String: String] = [:]
    /// The existing bind mounts whose paths now lie inside another bind mount. Each key is the inner mount's volume, as
    /// `NAMESPACE/NAME`, and each value is the outer mount's path.
    package private(set) var absorbed: [String: String] = [:]

    package init() {}

    package init(_ workloads: inout [WorkloadToApply], _ paths: MeshPaths) throws(CommandError) {
        let namespaces = Set(
            workloads.filter { !$0.configuration.images.isEmpty }.map(\.spec.workload.namespace))
        guard !namespaces.isEmpty else { return }
        let hosts: [HostStatus] = ((try? DomainHosts.connectIfDomainStateReceived(paths)?.allHosts()) ?? [])
            .map(
                \.hostStatus)
        var surroundings = MountRoleAssigner.HostAndDeploymentFacts(hosts, paths)
        for workload in workloads {
            surroundings.binds.addWritableMounts(of: workload.configuration, spec: workload.spec)
        }
        for namespace in namespaces.sorted() {
            let indices: [Int] = workloads.indices.filter {
                workloads[$0].spec.workload.namespace == namespace
            }
            surroundings.serviceDirectories =
                KnownProjects(paths).localMetadata(ofNamespace: namespace).serviceDirectories
            let roles: MountRoleAssigner
            do {
                roles = try MountRoleAssigner(
                    indices.map {
                        MountRoleAssignment.makeMountRolesService(for: workloads[$0], paths: paths)
                    }, surroundings)
            } catch { throw CommandError(error.what, fix: error.fix, exitCode: 2) }
            for (index, mounts) in zip(indices, roles.mounts) {
                MountRoleAssignment.applyClassifiedMounts(mounts, to: &workloads[index])
                all += mounts.map { (workloads[index].spec.workload, $0) }
                // Remember this workload's spec, so that its directories count as in use when the same `mesh apply` classifies
                // the mounts of later projects.
                surroundings.standing.append(workloads[index].spec)
            }
            reasons.merge(roles.reasons) { first, _ in first }
            for (volume, path) in roles.absorbed { absorbed["\(namespace)/\(volume)"] = path }
        }
        workloads = SyncPlanner.extendedToGroups(workloads)
    }

    /// Throws if a symbolic link inside a writable bind mount points outside that mount. The paths of secrets, env files and
    /// build contexts are checked too, because their content also reaches workloads.
    package static func rejectSymlinkEscapes(
        of workloads: [WorkloadToApply], _ compose: LoadedComposeProject?, _ directories: MeshPaths
    ) throws(CommandError) {
        let binds: WritableBindMounts = MountRoleAssigner.HostAndDeploymentFacts([], directories).binds
        for workload in workloads { binds.addWritableMounts(of: workload.configuration, spec: workload.spec) }
        var paths: [String] = (compose?.inputs.files.sorted() ?? []) + workloads.flatMap(\.inputFiles)
        for workload in workloads {
            for case .path(let path) in workload.configuration.images.flatMap(\.volumes).map(\.source) {
                paths.append(MountRoleAssigner.absolutePath(path, in: workload.spec.directory))
            }
        }
        for case let build? in workloads.compactMap(\.compose).flatMap(\.services).map(\.build) {
            paths += [build.context, build.dockerfile ?? ""] + build.directories.values
            for case .copy(let path) in build.secrets.values { paths.append(path) }
        }
        for path in paths where path.hasPrefix("/") {
            do throws(ConfigurationError) { try binds.requireNoSymlinkEscape(of: path) } catch {
                throw CommandError("\(error.what); nothing was changed", fix: error.fix, exitCode: 2)
            }
        }
    }

    private static func applyClassifiedMounts(_ mounts: [Mount], to workload: inout WorkloadToApply) {
        // If a writable mount is classified as part of the host (`host`) rather than data, record that in the spec. Other hosts
        // can't tell that the path is a socket or device here, and would treat it as data.
        workload.spec.mounts = mounts.filter { mount in
            mount.needsExplicitRole || mount.role == .project
                || mount.role == .host && !mount.isReadOnly
                    && !MountRoleAssigner.isSystemPath(mount.path ?? "/", isReadOnly: false)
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
                case "sync": placement.data.sync = .unset
                case "independent": placement.data.isIndependent = false
                case "pause": break
                default: placement.data.backup = nil
                }
            }
        }
        workload.spec.placement = placement
        workload.configuration.placement.data = placement.data
    }

    private static func makeMountRolesService(for workload: WorkloadToApply, paths: MeshPaths)
        -> MountRoleAssigner.Service
    {
        var service = MountRoleAssigner.Service(spec: workload.spec, configuration: workload.configuration)
        service.generated = workload.generatedVolumes ?? []
        for image in workload.configuration.images {
            service.declared[image.name] = ImageStore(paths: paths).volumeTargets(
                ofImage: image.name, workload.spec.images)
        }
        return service
    }
}
