// Rejects a command that refers to containers or data outside this mesh project, usually in the local docker engine. Without this
// check, such a command would succeed but not have the intended effect.

import Applications
import Deployments
import Glibc
import HostClient
import HostSupport
import Identity
import Orders
import Planning
import Workloads

struct DockerConflictCheck {
    private let request: ParsedProjectCommand

    init(_ request: ParsedProjectCommand) { self.request = request }

    /// A client for the local docker engine. Nil with `--ignore-docker`, or if docker's settings don't select a local engine.
    /// Also nil if this user can't access that engine, unless `--docker` gives another command.
    var client: DockerClient? {
        guard !request.has(.ignoreDocker),
            let socket = try? DockerSettings().engineEndpoint().socket,
            access(socket, W_OK) == 0 || request.dockerCommand != "docker"
        else { return nil }
        return try? DockerClient(unchecked: request.dockerCommand)
    }

    /// Throws if the project's containers are in docker rather than in mesh. Otherwise `mesh stop` would report success while
    /// they keep running, and `mesh start` would start a second set of containers that writes to the same bind mounts.
    func rejectProjectInDocker(_ outline: ComposeProjectSummary) throws(CommandError) {
        let name: String = ComposeProjectIdentity.normalized(outline.name)
        guard request.verb != .ls, !name.isEmpty, let client else { return }
        let existing: [WorkloadName] = DeploymentOrderDiskReader.specs(in: request.paths).keys.filter {
            $0.namespace == outline.namespace
        }
        guard existing.allSatisfy(hasStoredStopOrder) else { return }
        let filter: String = "label=com.docker.compose.project=\(name)"
        // For `restart`, count docker's stopped containers too, because the user expects `restart` to start them. The exception
        // is a project that has ever been applied in mesh, whose stopped docker containers are leftovers.
        let countsStopped: Bool =
            request.verb == .restart && existing.isEmpty
            && KnownProjects(request.paths).localMetadata(ofNamespace: outline.namespace).typedDirectory
                == nil
        guard
            client.outputLines(["ps", "--quiet", "--filter", filter] + (countsStopped ? ["--all"] : []))?
                .isEmpty
                == false
        else { return }
        throw CommandError(
            "the containers of \(name) are in docker, not in mesh; nothing was changed",
            fix: "use \(RealDockerLocator.compose) for this project, or move it with mesh apply --from-docker"
        )
    }

    private func hasStoredStopOrder(for name: WorkloadName) -> Bool {
        DeploymentOrderScope.allCases.contains {
            DeploymentOrderDiskReader.readDeploymentOrder(
                forKey: PlacementOrder.storeKey(of: name), scope: $0, in: request.paths)?.subject.isStopped
                == true
        }
    }

    /// Throws if docker has this project under another name. Compose 1 named a project after the target of a symbolic link.
    func rejectLegacyProjectName(of compose: LoadedComposeProject) throws(CommandError) {
        let real: String = FilePath.resolvingSymlinks(compose.plan.project.directory)
        guard !compose.hasExplicitName, real != compose.plan.project.directory, let client,
            KnownProjects(request.paths).localMetadata(ofNamespace: compose.plan.namespace).typedDirectory
                == nil
        else { return }
        let label: String = "com.docker.compose.project"
        let names: [String]? = client.outputLines([
            "ps", "--all", "--filter", "label=\(label).working_dir=\(real)", "--format",
            "{{.Label \"\(label)\"}}",
        ])
        let former: String = ComposeProjectIdentity.normalized(
            real.split(separator: "/").last.map(String.init) ?? "")
        guard former != compose.plan.project.dockerName, names?.contains(former) == true else { return }
        throw CommandError(
            "docker has this directory's project under the name \(former); nothing was changed",
            fix:
                "add name: \"\(former)\" to the file and run mesh apply --from-docker, or use --ignore-docker to start without its data"
        )
    }

    /// Throws if mesh doesn't have an external volume, or one given to `run -v`, but docker or another project does. mesh scopes
    /// such volumes to the project, so the volume would start empty.
    func rejectForeignVolumes(of workloads: [WorkloadToApply], in compose: LoadedComposeProject?)
        throws(CommandError)
    {
        guard let compose, !request.has(.fromDocker), !request.has(.ignoreDocker) else { return }
        let given: [String] = request.values(.volume).map { String($0.prefix { $0 != ":" }) }
        let mounted = Set(workloads.flatMap { $0.configuration.namedVolumes() })
        var names: [String: String] = [:]
        for volume in compose.plan.project.namedVolumes
        where volume.isExternal || volume.dockerName == volume.key && given.contains(volume.key) {
            let title: String = "\(compose.plan.namespace)/\(volume.meshName)"
            if mounted.contains(title) { names[title] = volume.dockerName }
        }
        guard !names.isEmpty else { return }
        let stored: Set<String> = try KnownProjects(request.paths).fetchVolumeNamesOfAllHosts()
        for (title, name) in names.sorted(by: <) where !stored.contains(title) {
            if let other = try DockerNameIndex(request.paths).volumes.first(where: { $0.names.contains(name) }
            ) {
                throw CommandError(
                    "\(name) is a volume of the project \(other.project), and projects can't share a volume; nothing was changed",
                    fix:
                        "run the program in \(other.project), use mesh volume backup \(other.title), or share a bind"
                )
            }
            guard client?.outputLines(["volume", "ls", "--quiet"])?.contains(name) == true else { continue }
            throw CommandError(
                "\(name) is a volume of docker, and would start empty in mesh; nothing was changed",
                fix: "import it with mesh apply --from-docker, or start empty with mesh apply --ignore-docker"
            )
        }
    }
}
