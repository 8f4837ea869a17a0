// Compares docker's project with the files in both directions. Everything that docker runs or stores needs a counterpart in mesh,
// or the move is refused before anything stops.

import Applications
import HostClient
import HostSupport
import Identity
import Workloads

package struct MoveInPlan {
    /// The volume of docker's that each of mesh's is to get, by `NAMESPACE/NAME`.
    package private(set) var volumes: [String: String] = [:]
    package private(set) var notes: [String] = []
    private let project: ComposeProject
    private let namespace: String

    /// - Parameters:
    ///   - containers: without those of `docker compose run`.
    ///   - existing: the names of all of docker's volumes.
    package init(
        _ compose: AppliedCompose, _ workloads: [AppliedWorkload], _ mounts: AppliedMounts,
        containers: [ComposeContainer], existing: Set<String>
    ) throws(CommandError) {
        (project, namespace) = (compose.plan.project, compose.plan.namespace)
        for volume in project.namedVolumes where existing.contains(volume.dockerName) {
            volumes["\(namespace)/\(volume.meshName)"] = volume.dockerName
        }
        let services: [ComposeWorkload] = workloads.compactMap(\.compose).flatMap(\.services)
        var matched: [String: String] = [:]
        for container in containers {
            let service: ComposeWorkload? = services.first { $0.service == container.service }
            let own: [Mount] = mounts.all.filter { workload, mount in
                workload.namespace == namespace
                    && (mount.program.isEmpty ? workload.name : mount.program)
                        == ProgramName.label(container.service)
            }.map(\.mount)
            for theirs in container.mounts {
                if let mount = own.first(where: { $0.target == theirs.target }) {
                    try match(theirs, of: container, with: mount, &matched)
                } else if !isCovered(theirs, by: service) {
                    throw MoveInPlan.refusal(theirs, of: container, "nothing")
                }
            }
        }
    }

    /// Refuses to stop a service that mesh wouldn't start, and to copy data under a container that stays.
    package static func refuseLeftovers(_ containers: [ComposeContainer], started: [AppliedWorkload])
        throws(CommandError)
    {
        let services = Set(started.compactMap(\.compose).flatMap(\.services).map(\.service))
        let used = Set(containers.filter { !$0.isOneOff }.flatMap(\.mounts).map(\.source))
        for container in containers where container.isRunning {
            if container.isOneOff {
                guard let shared = container.mounts.first(where: { $0.holdsData && used.contains($0.source) })
                else {
                    continue
                }
                throw CommandError(
                    "docker's container \(container.name) uses \(shared.source) too; nothing was changed",
                    fix: "wait for its end, or stop it")
            }
            guard !services.contains(container.service) else { continue }
            throw CommandError(
                "docker runs the service \(container.service), which this command wouldn't start; nothing was changed",
                fix:
                    "move all services, with \(options(of: container)); or stop it first: docker stop \(container.name)"
            )
        }
    }

    /// For a mount without a role in mesh.
    private func isCovered(_ theirs: ComposeContainer.Mount, by service: ComposeWorkload?) -> Bool {
        guard let service else { return !theirs.isVolume || volumes.values.contains(theirs.source) }
        let isMounted: Bool = service.configuration.image.volumes.contains { $0.target == theirs.target }
        guard !theirs.isVolume else { return isMounted && isRedirected(theirs) }
        return theirs.source.isEmpty || MountRoles.isOfHost(theirs.source, isReadOnly: !theirs.isWritable)
            || isMounted && !theirs.isWritable
    }

    private func isRedirected(_ theirs: ComposeContainer.Mount) -> Bool {
        project.redirectedVolumes.contains { $0.dockerName == theirs.source }
    }

    /// - Parameter matched: the volumes that containers have shown so far. Two sources for one volume can't both move.
    private mutating func match(
        _ theirs: ComposeContainer.Mount, of container: ComposeContainer, with mount: Mount,
        _ matched: inout [String: String]
    ) throws(CommandError) {
        guard theirs.isVolume || theirs.holdsData else { return }
        let name: String
        switch mount.source {
        case .named(let named) where theirs.isVolume: name = named
        case .image where theirs.isVolume && mount.role == .data: name = mount.volume
        case .image where theirs.isVolume:
            let note =
                "note: \(mount.target) of \(namespace)/\(container.service) is each instance's own, and stays in docker"
            if !notes.contains(note) { notes.append(note) }
            return
        case .path(let path)
        where theirs.isVolume
            ? isRedirected(theirs) : FilePath.resolved(path) == FilePath.resolved(theirs.source):
            return
        default: throw MoveInPlan.refusal(theirs, of: container, mount.wording)
        }
        let title: String = "\(namespace)/\(name)"
        if let other = matched.updateValue(theirs.source, forKey: title), other != theirs.source {
            throw MoveInPlan.refusal(theirs, of: container, "\(title), which gets docker's \(other)")
        }
        volumes[title] = theirs.source
    }

    private static func refusal(
        _ theirs: ComposeContainer.Mount, of container: ComposeContainer, _ own: String
    )
        -> CommandError
    {
        CommandError(
            "docker has \(theirs.source) at \(theirs.target) of \(container.service), where this file has \(own); nothing was changed",
            fix: "type this on that machine, in the project's directory, with \(options(of: container))"
                + (container.isRunning ? "" : "; or remove the container: docker rm \(container.name)"))
    }

    private static func options(of container: ComposeContainer) -> String {
        "the files and profiles that docker compose has used"
            + (container.files.isEmpty
                ? "" : " (\(container.files.map { "-f " + ShellWord.quoted($0) }.joined(separator: " ")))")
    }
}

extension ComposeContainer.Mount {
    package var holdsData: Bool {
        isWritable && (isVolume || !source.isEmpty && !MountRoles.isOfHost(source, isReadOnly: false))
    }
}
