// Plans an import from docker by comparing docker's project with the compose files in both directions. Running services and the
// data that they mount need a counterpart in mesh; otherwise the import is rejected before anything is stopped. Some data, such
// as an unused volume, stays in docker with a warning or a note.

import Applications
import Identity
import Workloads

package struct DockerMigrationPlan {
    /// Maps each mesh volume (`NAMESPACE/NAME`) to the docker volume that will be copied into it.
    package private(set) var volumes: [String: String] = [:]
    package private(set) var notes: [String] = []
    private let project: ComposeProjectToImport
    private var namespace: String { project.namespace }

    /// - Parameter started: the workloads that this command starts.
    init(_ project: ComposeProjectToImport, started: Set<WorkloadName>, _ draft: ChangePlanBuilder)
        throws(PlanRefusal)
    {
        self.project = project
        volumes = project.namedVolumes
        if draft.defect != .ignoresLeftoverContainers {
            try rejectConflictingContainers(startedWorkloads: started)
        }
        let containers: [DockerComposeContainer] = project.containers.filter { !$0.isOneOff }
        var matched: [String: String] = [:]
        for container in containers {
            let service: ComposeProjectToImport.Service? = project.services.first {
                $0.name == container.service
            }
            for theirs in container.mounts {
                if let mount = service?.mounts.first(where: { $0.target == theirs.target }) {
                    try matchDockerMount(
                        theirs, of: container, withMeshMount: mount, matchedSources: &matched, draft: draft)
                } else if !canIgnoreDockerMount(theirs, of: service) {
                    throw DockerMigrationPlan.mountMismatchError(
                        dockerMount: theirs, of: container, meshMountDescription: "nothing")
                }
            }
        }
        if let title = volumes.keys.sorted().first(where: project.protectedVolumes.contains) {
            throw .invalid(
                "mesh already has a volume \(title), whose data may differ from docker's",
                fix: "use --replace to set it aside and copy docker's volume")
        }
        let used = Set(volumes.values).union(containers.flatMap(\.mounts).map(\.source))
        notes += project.labelledVolumes.filter { !used.contains($0) }.map {
            "warning: docker's volume \($0) isn't in the file, and stays in docker"
        }
    }

    /// Throws if running docker containers conflict with the import. Either the import would stop a service that mesh won't
    /// start, or it would copy data that a container still uses.
    private func rejectConflictingContainers(startedWorkloads started: Set<WorkloadName>) throws(PlanRefusal)
    {
        let services = Set(project.services.filter { started.contains($0.workload) }.map(\.name))
        let used = Set(project.containers.filter { !$0.isOneOff }.flatMap(\.mounts).map(\.source))
        for container in project.containers where container.isRunning {
            if container.isOneOff {
                guard let shared = container.mounts.first(where: { $0.holdsData && used.contains($0.source) })
                else { continue }
                throw .invalid(
                    "docker's container \(container.name) uses \(shared.source) too; nothing was changed",
                    fix: "wait for it to exit, or stop it")
            }
            guard !services.contains(container.service) else { continue }
            throw .invalid(
                "docker runs the service \(container.service), which this command wouldn't start; nothing was changed",
                fix:
                    "move all services, with \(DockerMigrationPlan.composeFilesAndProfilesHint(for: container)); or stop it first: docker stop \(container.name)"
            )
        }
    }

    /// Returns whether a docker mount that matches none of the service's `mounts` can be ignored without losing data.
    private func canIgnoreDockerMount(
        _ theirs: DockerComposeContainer.Mount, of service: ComposeProjectToImport.Service?
    )
        -> Bool
    {
        guard let service else { return !theirs.isVolume || volumes.values.contains(theirs.source) }
        let isMounted: Bool = service.targets.contains(theirs.target)
        guard !theirs.isVolume else { return isMounted && isHostOrTmpfsBackedVolume(theirs) }
        return theirs.source.isEmpty
            || MountRoleAssigner.isSystemPath(theirs.source, isReadOnly: !theirs.isWritable)
            || isMounted && !theirs.isWritable
    }

    private func isHostOrTmpfsBackedVolume(_ theirs: DockerComposeContainer.Mount) -> Bool {
        project.redirectedVolumes.contains(theirs.source)
    }

    /// Matches a docker mount with its mesh mount, and records the volume to copy.
    ///
    /// - Parameter matched: the docker source found so far for each mesh volume. Two different sources for one volume are an error.
    private mutating func matchDockerMount(
        _ theirs: DockerComposeContainer.Mount, of container: DockerComposeContainer,
        withMeshMount mount: Mount,
        matchedSources matched: inout [String: String], draft: ChangePlanBuilder
    ) throws(PlanRefusal) {
        guard theirs.isVolume || theirs.holdsData else { return }
        let name: String
        switch mount.source {
        case .named(let named) where theirs.isVolume: name = named
        case .image where theirs.isVolume && mount.role == .data: name = mount.volume
        case .image where theirs.isVolume:
            let note =
                "note: \(mount.target) of \(namespace)/\(container.service) is per-instance data, and "
                + "stays in docker"
            if !notes.contains(note) { notes.append(note) }
            return
        case .path(let path)
        where theirs.isVolume
            ? isHostOrTmpfsBackedVolume(theirs)
            : draft.queryText(.realPath(path)) == draft.queryText(.realPath(theirs.source)):
            return
        default:
            throw DockerMigrationPlan.mountMismatchError(
                dockerMount: theirs, of: container, meshMountDescription: mount.displayName)
        }
        let title: String = "\(namespace)/\(name)"
        if let other = matched.updateValue(theirs.source, forKey: title), other != theirs.source {
            throw DockerMigrationPlan.mountMismatchError(
                dockerMount: theirs, of: container,
                meshMountDescription: "\(title), which gets docker's \(other)")
        }
        volumes[title] = theirs.source
    }

    private static func mountMismatchError(
        dockerMount theirs: DockerComposeContainer.Mount, of container: DockerComposeContainer,
        meshMountDescription own: String
    )
        -> PlanRefusal
    {
        .invalid(
            "docker mounts \(theirs.source) at \(theirs.target) of \(container.service), but this file has "
                + "\(own); nothing was changed",
            fix:
                "run this command on that machine, in the project's directory, with \(composeFilesAndProfilesHint(for: container))"
                + (container.isRunning ? "" : "; or remove the container: docker rm \(container.name)"))
    }

    private static func composeFilesAndProfilesHint(for container: DockerComposeContainer) -> String {
        "the files and profiles that docker compose has used"
            + (container.fileOptions.isEmpty ? "" : " (\(container.fileOptions))")
    }
}

extension DockerComposeContainer.Mount {
    package var holdsData: Bool {
        isWritable
            && (isVolume || !source.isEmpty && !MountRoleAssigner.isSystemPath(source, isReadOnly: false))
    }
}
