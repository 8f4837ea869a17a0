// The way in: a compose project goes from docker to mesh. It is the mirror of `Eject`.
//
// Theory of operation
//
//   Images come first, and every refusal, while docker's services still run. Then those stop, their volumes are copied, and the
//   project is applied. If that fails, mesh's services stop and docker's start again. docker's data stays in any case.
//
//   A record on the disk lets the same command finish a move that broke off. Once the copies are whole, mesh may have written to
//   them, so they are never made a second time unless docker's containers have run since.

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
import SystemIO
import Volumes
import Workloads

struct DockerOptions: ParsableArguments {
    @Flag(help: "Stop docker's project of this name, and take its volumes and images.") var fromDocker = false
    @Flag(help: "With --from-docker: where mesh has such volumes already, keep those aside.") var replace =
        false
    @Flag(help: "Start without the data that docker's project of this name has.") var ignoreDocker = false

    @Option(
        name: .customLong("docker"),
        help: ArgumentHelp("How docker is run, such as 'sudo docker'.", valueName: "command"))
    var command = "docker"

    func validate() throws {
        guard fromDocker ? !ignoreDocker : !replace else {
            throw ValidationError("--from-docker goes with --replace, and not with --ignore-docker")
        }
    }
}

struct MoveIn {
    private(set) var lines: [String] = []
    private let project: ComposeProject
    private let namespace: String
    private let engine: DockerVolumes
    private let directories: DirectoryOptions
    /// The services' containers. Those of `docker compose run` are neither moved nor stopped.
    private let containers: [ComposeContainer]
    private let oneOffs: [ComposeContainer]
    private let dockerVolumes: Set<String>
    private var record: MoveInRecord
    private let isRunningInMesh: Bool
    private let replaces: Bool
    private var hasStopped = false

    private var paths: MeshPaths { directories.paths }
    /// Whether mesh has docker's data as it is.
    private var isCopied: Bool { record.runs.map { Set(containers.map(\.run)).isSubset(of: $0) } == true }

    init(_ compose: AppliedCompose, _ options: DockerOptions, _ directories: DirectoryOptions) throws {
        (project, namespace) = (compose.plan.project, compose.plan.namespace)
        (self.directories, replaces) = (directories, options.replace)
        engine = DockerVolumes(docker: try DockerClient(options.command), project: project.dockerName)
        record = try MoveInRecord(of: namespace, directories.paths, locks: options.fromDocker)
        let all: [ComposeContainer] = try ComposeContainer.all(of: project.dockerName, engine.docker)
        (containers, oneOffs) = (all.filter { !$0.isOneOff }, all.filter(\.isOneOff))
        dockerVolumes = Set(try engine.volumes())
        let names = Set(compose.workloads.map(\.spec.workload))
        isRunningInMesh = try StandingWork.all(directories.value).contains {
            $0.isWanted && names.contains($0.workload)
        }
    }

    // MARK: Noticing

    /// Refuses to start a project beside docker's, or without its data.
    static func refuseBeside(
        _ compose: AppliedCompose, _ options: DockerOptions, _ directories: DirectoryOptions
    ) throws {
        let variables: [String: String] = ProcessEnvironment.environment()
        let sockets: [String] = ["/var/run/docker.sock", "\(variables["XDG_RUNTIME_DIR"] ?? "")/docker.sock"]
        let mayHaveEngine: Bool =
            options.command != "docker" || variables["DOCKER_HOST"] != nil
            || sockets.contains { FileStatus($0) != nil }
        guard mayHaveEngine, !options.ignoreDocker,
            case let names = Set(compose.workloads.map(\.spec.workload)),
            try !StandingWork.all(directories.value).contains(where: {
                $0.isWanted && names.contains($0.workload)
            })
        else { return }
        guard let move = try? MoveIn(compose, options, directories) else {
            let name: String = compose.plan.project.dockerName
            return Notices.send(
                "note: docker doesn't answer, so a project \(name) of its own can't be seen; --docker 'sudo docker' asks as root\n"
            )
        }
        guard let reason = try move.danger() else { return }
        throw CommandError(
            "docker's project \(move.project.dockerName) \(reason); nothing was changed",
            fix: "mesh apply --from-docker moves it here with its data, and --ignore-docker starts without")
    }

    private func danger() throws -> String? {
        if let writer = (containers + oneOffs).first(where: {
            $0.isRunning && $0.mounts.contains(where: \.holdsData)
        }) {
            return "runs, and its service \(writer.service) has data"
        }
        if record.isUnfinished { return "was stopped for a move that broke off" }
        let known: Set<String> = try storedVolumes()
        let named: String? = project.namedVolumes.first {
            dockerVolumes.contains($0.dockerName) && !known.contains("\(namespace)/\($0.meshName)")
        }?.dockerName
        let isNew: Bool = !isCopied && !known.contains { $0.hasPrefix(namespace + "/") }
        let unnamed: String? = isNew ? containers.flatMap(\.mounts).first(where: \.isVolume)?.source : nil
        return (named ?? unnamed).map { "has the volume \($0), which would begin empty here" }
    }

    /// The titles of mesh's volumes, on any host.
    private func storedVolumes() throws -> Set<String> {
        Set(try DomainHosts.ofVolumes(paths)?.all().flatMap(\.hostStatus.volumes) ?? [])
            .union(ManagedVolume.all(in: paths).map(\.title))
    }

    // MARK: Images

    /// Takes the very images that the containers have, since a newer one of the same name may not read their data.
    ///
    /// - Parameter started: the workloads that this command starts.
    mutating func takeImages(of workloads: [AppliedWorkload], started: [AppliedWorkload]) throws {
        guard
            !containers.isEmpty || record.runs != nil
                || project.namedVolumes.contains(where: { dockerVolumes.contains($0.dockerName) })
        else {
            throw CommandError(
                "docker has no project \(project.dockerName)",
                fix: "name it by -p as docker compose ls shows it, or leave --from-docker out")
        }
        guard !isCopied || replaces && !isRunningInMesh else {
            return lines.append("note: docker's project was moved here before, and nothing is copied again")
        }
        guard !isRunningInMesh else {
            throw CommandError(
                "\(namespace) runs in mesh already, and nothing was changed",
                fix: "mesh stop '\(namespace)/*', and add --replace")
        }
        try MoveInPlan.refuseLeftovers(containers + oneOffs, started: started)
        let store = ImageStore(paths: paths)
        var taken: [String: StoredImage] = [:]
        for workload in workloads {
            for service in workload.compose?.services ?? [] {
                guard let name = try? ImageName(parsing: service.configuration.image.name),
                    name.digest == nil,
                    let id = try image(of: service, named: name)
                else { continue }
                let known: StoredImage? = taken["\(name.full) \(id)"]
                let image: StoredImage = try known ?? engine.docker.saveImage(id, as: name, in: store)
                taken["\(name.full) \(id)"] = image
                try store.noteTaken(image, as: name, for: workload.spec.workload)
                if known == nil { lines.append("\(name.familiar): is taken from docker") }
            }
        }
    }

    private func image(of service: ComposeWorkload, named name: ImageName) throws -> String? {
        let tags: [String] = project.builtImageNames(of: service.service) + [name.familiar]
        return try containers.first { $0.service == service.service }?.image
            ?? tags.flatMap { try engine.docker.run(["images", "--quiet", "--no-trunc", $0]) }.first
    }

    // MARK: Volumes

    /// Stops docker's services, and copies their volumes.
    mutating func takeData(of applied: AppliedFiles) throws {
        guard !isCopied || replaces && !isRunningInMesh, let compose = applied.compose else { return }
        let plan = try MoveInPlan(
            compose, applied.workloads, applied.mounts, containers: containers, existing: dockerVolumes)
        let volumes: [String: String] = plan.volumes
        let left: [String] = try engine.volumesOfProject().filter { name in
            !volumes.values.contains(name) && !containers.flatMap(\.mounts).contains { $0.source == name }
        }
        lines +=
            plan.notes + left.map { "warning: docker's volume \($0) isn't in the file, and stays in docker" }
        let stored: Set<String> = try storedVolumes()
        if !replaces,
            let title = volumes.keys.sorted().first(where: {
                stored.contains($0) && !record.volumes.contains($0)
            })
        {
            throw CommandError(
                "mesh has a volume \(title), which may hold other data than docker's",
                fix: "--replace keeps it aside, and copies docker's in its place")
        }
        for name in volumes.values { try engine.refuseWriters(to: name, besides: containers.map(\.id)) }
        try record.begin(containers, volumes: Array(volumes.keys))
        hasStopped = true
        // A container with `restart: always` would come back with its engine, as a second writer.
        if !containers.isEmpty {
            try engine.docker.run(["update", "--restart", "no"] + containers.map(\.id))
            for container in containers.reversed() where container.isRunning {
                try engine.docker.run(["stop", container.id])
            }
            lines.append("docker's project \(project.dockerName): is stopped, and keeps its data")
        }
        try engine.clean()
        for (title, name) in volumes.sorted(by: { $0.key < $1.key }) {
            Notices.send("mesh: copies docker's volume \(name)\n")
            try engine.copy(name, to: ManagedVolume(title, in: paths), paths)
            lines +=
                ["\(title): is copied from docker's volume \(name)"]
                + (try VolumeRecovery.afterRestore(of: title, paths))
        }
        try engine.clean()
        try awaitStatus(with: Set(volumes.keys))
        try record.finish(containers)
    }

    /// A home is chosen by the hosts' statuses, which have to show the new volumes first.
    private func awaitStatus(with volumes: Set<String>) throws {
        guard DomainHosts.couldTakePart(paths), let own = ImageHost.ownName(paths) else { return }
        let hosts: DomainHosts = try DomainHosts.needed(directories.value)
        let isShown: Bool = try hosts.runner.wait(deadline: monotonicMilliseconds() + 60_000) {
            () throws(CommandError) in
            try hosts.all().contains {
                $0.hostStatus.host == own && volumes.isSubset(of: $0.hostStatus.volumes)
            }
        }
        if !isShown { throw CommandError("this host doesn't report its new volumes", fix: "see mesh check") }
    }

    // MARK: Going back

    /// Starts docker's services again, but only once mesh's have ended: both would write to the same binds.
    mutating func goBack(_ workloads: [WorkloadName], _ options: ReportOptions) -> String? {
        guard hasStopped || record.isUnfinished else { return nil }
        do {
            _ = try StandingWork.change(workloads, by: .stop, options)
            try? engine.clean()
            try record.undo(by: engine.docker, among: containers)
            return "docker's project runs as before"
        } catch {
            return
                "docker's project stays stopped (\(CommandError(error).what)); docker compose up -d starts it"
        }
    }

    mutating func succeed() throws { try record.close() }
}
