// Imports a compose project from docker into mesh. This is the reverse of `Eject`.
//
// Theory of operation
//
//   Images are imported and the checks are made while docker's services still run. Then those services stop, their volumes
//   are copied, and the project is applied. If that fails, mesh's services stop and docker's are restarted. docker's data is
//   kept in any case.
//
//   An on-disk record lets the same command finish an interrupted import. Once the copies are complete, mesh may have written
//   to them, so they aren't made again unless docker's containers have run since, or `--replace` is given.

import AgentLogic
import Applications
import ArgumentParser
import Deployments
import Glibc
import HostClient
import HostSupport
import Identity
import Images
import Placement
import Planning
import Primitives
import SystemIO
import Volumes
import Workloads

struct DockerOptions: ParsableArguments {
    @Flag(help: "Stop the Docker project of the same name, and import its volumes and images.")
    var fromDocker = false
    @Flag(help: "With --from-docker: set existing mesh volumes aside and replace them.") var replace =
        false
    @Flag(help: "Start without the data of the Docker project of the same name.") var ignoreDocker = false

    @Option(
        name: .customLong("docker"),
        help: ArgumentHelp("Command that runs Docker, such as 'sudo docker'.", valueName: "command"))
    var command = "docker"

    func validate() throws {
        guard fromDocker ? !ignoreDocker : !replace else {
            throw ValidationError(
                "--replace requires --from-docker, which can't be combined with --ignore-docker")
        }
    }

    func applyOptions(to request: inout ParsedProjectCommand) {
        request.addEnabledFlags([.fromDocker: fromDocker, .replace: replace, .ignoreDocker: ignoreDocker])
        request.dockerCommand = command
    }
}

struct DockerImport {
    private(set) var lines: [String] = []
    private let project: ComposeProject
    private let namespace: String
    private let engine: DockerVolumeCopier
    private let directories: MeshDirectories
    /// The containers of the project's services. One-off containers of `docker compose run` are neither imported nor stopped.
    private let containers: [DockerComposeContainer]
    private let oneOffs: [DockerComposeContainer]
    private let dockerVolumes: Set<String>
    private var record: DockerImportRecord
    private let isRunningInMesh: Bool
    private let replaces: Bool
    private var hasStopped = false

    private var paths: MeshPaths { directories.paths }
    /// Whether mesh's copies of docker's volumes are up to date: the copying completed, and no docker container has been started since.
    private var isCopied: Bool { record.runs.map { Set(containers.map(\.run)).isSubset(of: $0) } == true }

    init(_ compose: LoadedComposeProject, _ request: ParsedProjectCommand) throws {
        (project, namespace) = (compose.plan.project, compose.plan.namespace)
        (directories, replaces) = (request.directories, request.has(.replace))
        engine = DockerVolumeCopier(
            docker: try DockerClient(request.dockerCommand), project: project.dockerName)
        record = try DockerImportRecord(of: namespace, request.paths, locks: request.has(.fromDocker))
        let all: [DockerComposeContainer] = try DockerComposeContainer.listContainers(
            ofProject: project.dockerName, engine.docker)
        (containers, oneOffs) = (all.filter { !$0.isOneOff }, all.filter(\.isOneOff))
        dockerVolumes = Set(try engine.volumes())
        let names = Set(compose.workloads.map(\.spec.workload))
        isRunningInMesh = try DomainHosts.isAnyWorkloadDeployedToRun(among: names, request.directories)
    }

    // MARK: Detecting an existing docker project

    /// Throws if starting the project in mesh would run it alongside a docker container that has data, or without docker's data.
    static func requireNoConflictWithDocker(
        _ compose: LoadedComposeProject, _ request: ParsedProjectCommand
    ) throws {
        let variables: [String: String] = ProcessEnvironment.environment()
        let sockets: [String] =
            ["/var/run/docker.sock", "\(variables["XDG_RUNTIME_DIR"] ?? "")/docker.sock"]
            + [try? DockerSettings().engineEndpoint().socket].compactMap { $0 }
        let mayHaveEngine: Bool =
            request.dockerCommand != "docker" || variables["DOCKER_HOST"] != nil
            || sockets.contains { FileStatus($0) != nil }
        guard mayHaveEngine, !request.has(.ignoreDocker),
            case let names = Set(compose.workloads.map(\.spec.workload)),
            try !DomainHosts.isAnyWorkloadDeployedToRun(among: names, request.directories)
        else { return }
        guard let move = try? DockerImport(compose, request) else {
            let name: String = compose.plan.project.dockerName
            return UserNotices.send(
                "note: docker is not responding, so mesh cannot check it for a project \(name); use "
                    + "--docker 'sudo docker' to check as root\n"
            )
        }
        guard let reason = try move.dockerProjectConflictReason() else { return }
        throw CommandError(
            "docker's project \(move.project.dockerName) \(reason); nothing was changed",
            fix: "run mesh apply --from-docker to import it with its data, or use --ignore-docker to "
                + "start without the data")
    }

    private func dockerProjectConflictReason() throws -> String? {
        if let writer = (containers + oneOffs).first(where: {
            $0.isRunning && $0.mounts.contains(where: \.holdsData)
        }) {
            return "is running, and its service \(writer.service) has data"
        }
        if record.isUnfinished { return "was stopped for an import that was interrupted" }
        let known: Set<String> = try meshVolumeNamesOnAllHosts()
        let named: String? = volumesMissingInMesh(meshVolumes: known).values.min()
        let isNew: Bool = !isCopied && !known.contains { $0.hasPrefix(namespace + "/") }
        let unnamed: String? = isNew ? containers.flatMap(\.mounts).first(where: \.isVolume)?.source : nil
        return (named ?? unnamed).map { "has the volume \($0), which would start empty here" }
    }

    /// Returns the `NAMESPACE/NAME` of mesh's volumes on all hosts.
    private func meshVolumeNamesOnAllHosts() throws -> Set<String> {
        try KnownProjects(paths).fetchVolumeNamesOfAllHosts()
    }

    /// Maps `NAMESPACE/NAME` to the docker name, for each volume in the compose file that exists in docker.
    private var namedVolumes: [String: String] {
        let pairs: [(String, String)] = project.namedVolumes.filter { dockerVolumes.contains($0.dockerName) }
            .map {
                ("\(namespace)/\($0.meshName)", $0.dockerName)
            }
        return Dictionary(pairs) { _, last in last }
    }

    private func volumesMissingInMesh(meshVolumes stored: Set<String>) -> [String: String] {
        namedVolumes.filter { !stored.contains($0.key) }
    }

    // MARK: Images

    /// Imports the exact images that the containers use, because a newer image with the same name may be unable to read their data.
    mutating func importContainerImages(of workloads: [WorkloadToApply]) throws {
        guard
            !containers.isEmpty || record.runs != nil || !namedVolumes.isEmpty
        else {
            throw CommandError(
                "docker has no project \(project.dockerName)",
                fix: "use -p with a name from \(RealDockerLocator.compose) ls, or omit --from-docker")
        }
        guard !isCopied || replaces && !isRunningInMesh else {
            return try importMissingVolumes(of: workloads)
        }
        guard !isRunningInMesh else {
            throw CommandError(
                "\(namespace) is already running in mesh; nothing was changed",
                fix: "run mesh stop '\(namespace)/*', and add --replace")
        }
        try importImages(of: workloads)
    }

    /// Imports the volumes that mesh lacks after an earlier import, such as those of another file of the project.
    private mutating func importMissingVolumes(of workloads: [WorkloadToApply]) throws {
        let missing: [String: String] = volumesMissingInMesh(meshVolumes: try meshVolumeNamesOnAllHosts())
        guard !missing.isEmpty else {
            return lines.append("note: docker's project was already imported, so nothing is copied again")
        }
        for name in missing.values { try engine.requireNoOtherContainers(using: name, except: []) }
        try rejectAlreadyImported(Array(missing.values))
        let existing: [WorkloadName: WorkloadSpec] = DeploymentOrderDiskReader.specs(in: paths)
        try importImages(of: workloads.filter { existing[$0.spec.workload] == nil })
        let imports: [ImportedVolume] = try copyVolumes(missing)
        try record.addImportedVolumes(imports)
    }

    private mutating func importImages(of workloads: [WorkloadToApply]) throws {
        let store = ImageStore(paths: paths)
        var taken: [String: StoredImage] = [:]
        for workload in workloads {
            for service in workload.compose?.services ?? [] {
                guard let name = try? ContainerImageName(parsing: service.configuration.image.name),
                    name.digest == nil,
                    let id = try dockerImageID(of: service, named: name)
                else { continue }
                let known: StoredImage? = taken["\(name.fullName) \(id)"]
                let image: StoredImage =
                    try known ?? engine.docker.copyImageFromDocker(id, as: name, into: store)
                taken["\(name.fullName) \(id)"] = image
                try store.recordDockerImport(image, as: name, for: workload.spec.workload)
                if known == nil { lines.append("\(name.shortName): imported from docker") }
            }
        }
    }

    private func dockerImageID(of service: ComposeWorkload, named name: ContainerImageName) throws -> String?
    {
        let tags: [String] = project.builtImageNames(of: service.service) + [name.shortName]
        return try containers.first { $0.service == service.service }?.image
            ?? tags.flatMap { try engine.docker.run(["images", "--quiet", "--no-trunc", $0]) }.first
    }

    // MARK: Volumes

    /// Returns a description of the docker project for the planner to import, or nil if the project's data has already been imported.
    func projectAwaitingImport(from applied: ApplyInputFiles) throws -> ComposeProjectToImport? {
        guard !hasStopped, !isCopied || replaces && !isRunningInMesh else { return nil }
        var found = ComposeProjectToImport(namespace: namespace)
        for workload in applied.workloads {
            for service in workload.compose?.services ?? [] {
                let mounts: [Mount] = applied.mounts.all.filter { name, mount in
                    name.namespace == namespace
                        && (mount.program.isEmpty ? name.name : mount.program)
                            == ProgramName.sanitized(service.service)
                }.map(\.mount)
                found.services.append(
                    ComposeProjectToImport.Service(
                        name: service.service, workload: workload.spec.workload,
                        targets: service.configuration.image.volumes.map(\.target), mounts: mounts))
            }
        }
        found.namedVolumes = namedVolumes
        found.redirectedVolumes = Set(project.redirectedVolumes.map(\.dockerName))
        found.labelledVolumes = try engine.volumesOfProject()
        found.containers = containers + oneOffs
        found.protectedVolumes = replaces ? [] : try meshVolumeNamesOnAllHosts().subtracting(record.volumes)
        return found
    }

    mutating func stopDockerContainers(for plan: DockerMigrationPlan) throws {
        let volumes: [String: String] = plan.volumes
        for name in volumes.values {
            try engine.requireNoOtherContainers(using: name, except: containers.map(\.id))
        }
        try rejectAlreadyImported(Array(volumes.values))
        lines += plan.notes + (try dataLeftInDockerWarnings(about: Array(volumes.values)))
        try record.recordImportStart(containers, volumes: Array(volumes.keys))
        hasStopped = true
        // Disable the restart policies first, because a container with `restart: always` would start again with the engine and
        // become a second writer.
        if !containers.isEmpty {
            try engine.docker.run(["update", "--restart", "no"] + containers.map(\.id))
            for container in containers.reversed() where container.isRunning {
                try engine.docker.run(["stop", container.id])
            }
            lines.append(
                "docker's project \(project.dockerName): stopped; its original volumes stay in docker, unchanged"
            )
        }
    }

    /// Throws if another project has already imported one of these docker volumes, because docker's copy is then outdated.
    private func rejectAlreadyImported(_ volumes: [String]) throws {
        guard !replaces else { return }
        for other in try DockerNameIndex(paths).volumes where !other.title.hasPrefix(namespace + "/") {
            guard let name = volumes.first(where: other.names.contains) else { continue }
            throw CommandError(
                "\(name) is in mesh as \(other.title), and projects can't share a volume; nothing was changed",
                fix:
                    "use a bind for shared data, or add --replace to get a separate copy of docker's outdated volume"
            )
        }
    }

    private func dataLeftInDockerWarnings(about volumes: [String]) throws -> [String] {
        let own = Set((containers + oneOffs).map(\.id))
        let shared: [String] = try volumes.sorted().filter {
            !own.isSuperset(of: try engine.containerIDs(mounting: $0))
        }
        .map {
            "warning: other containers use docker's volume \($0), and won't see what this project writes from now on"
        }
        return try shared
            + containers.flatMap { container in
                try engine.dataDirectoriesOutsideMounts(of: container).map {
                    "warning: \(container.name) has files in \($0), which isn't a volume, so they stay in docker; to save them: "
                        + "\(RealDockerLocator.bypass) docker cp \(container.name):\(ShellWord.quoted($0)) DIR"
                }
            }
    }

    mutating func copyVolumesAndRecord(_ plan: DockerMigrationPlan) throws {
        let imports: [ImportedVolume] = try copyVolumes(plan.volumes)
        try record.recordCopiesComplete(containers, of: project.dockerName, imports: imports)
    }

    private mutating func copyVolumes(_ volumes: [String: String]) throws -> [ImportedVolume] {
        try engine.removeTemporaries()
        var imports: [ImportedVolume] = []
        for (title, name) in volumes.sorted(by: { $0.key < $1.key }) {
            UserNotices.send("mesh: copying docker's volume \(name)\n")
            let digest: String = try engine.copyFromDocker(name, to: ManagedVolume(title, in: paths), paths)
            imports.append(ImportedVolume(name: name, title: title, digest: digest))
            lines +=
                ["\(title): copied from docker's volume \(name)"]
                + (try VolumeRecovery.switchServiceToRestoredData(of: title, paths).lines)
        }
        try engine.removeTemporaries()
        try waitUntilHostListsVolumes(Set(volumes.keys))
        return imports
    }

    /// Waits until this host's status report lists the new volumes. mesh uses these reports to choose the host that stores a
    /// service's data.
    private func waitUntilHostListsVolumes(_ volumes: Set<String>) throws {
        guard DomainHosts.isEligibleForDomainScheduling(paths) else { return }
        try VolumeRecovery.waitUntilHostStatusShowsVolumes(
            volumes.sorted(), try DomainHosts.connectOrStart(directories))
    }

    // MARK: Rollback

    /// Stops mesh's services and then restarts docker's, in that order, because both would write to the same bind mounts.
    ///
    /// - Returns: a description of the outcome, or nil if docker's project wasn't stopped.
    mutating func rollBackToDocker(stopping workloads: [WorkloadName]) -> String? {
        guard hasStopped || record.isUnfinished else { return nil }
        do {
            var executor = PlanExecutor(directories)
            try executor.planAndExecute(.change(.stop, WorkloadSelection(workloads)))
            try? engine.removeTemporaries()
            try record.restoreStoppedContainers(using: engine.docker, existingContainers: containers)
            // Mark the project as ejected (moved back to docker). mesh then rejects the project's `docker compose` commands and
            // forwards its other `docker` commands to docker, instead of acting on its own stopped services and outdated volume
            // copies.
            let projects = KnownProjects(paths)
            var notes: KnownProjects.LocalMetadata = projects.localMetadata(ofNamespace: namespace)
            notes.isEjected = true
            try? projects.saveProject(project.identity, metadata: notes)
            return "docker's project is running as before"
        } catch {
            return
                "docker's project stays stopped (\(CommandError(error).what)); run \(RealDockerLocator.compose) up -d "
                + "to start it"
        }
    }

    mutating func markImportComplete() throws {
        try record.markComplete()
        UserNotices.send(
            "note: docker keeps outdated volumes under their names, and plain docker commands use them; "
                + "mesh prune-docker removes them\n")
    }
}
