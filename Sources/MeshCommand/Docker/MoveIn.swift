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
    private let containers: [ComposeContainer]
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
        containers = try ComposeContainer.all(of: project.dockerName, engine.docker)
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
        if let writer = containers.first(where: {
            $0.isRunning && $0.mounts.contains(where: MoveIn.holdsData)
        }) {
            return "runs, and its service \(writer.service) has data"
        }
        if record.isUnfinished { return "was stopped for a move that broke off" }
        let known: Set<String> = try storedVolumes()
        let named: String? = project.namedVolumes.first {
            dockerVolumes.contains($0.dockerName) && !known.contains("\(namespace)/\($0.meshName)")
        }?.dockerName
        let isNew: Bool = !known.contains { $0.hasPrefix(namespace + "/") }
        let unnamed: String? = isNew ? containers.flatMap(\.mounts).first(where: \.isVolume)?.source : nil
        return (named ?? unnamed).map { "has the volume \($0), which would begin empty here" }
    }

    /// The titles of mesh's volumes, on any host.
    private func storedVolumes() throws -> Set<String> {
        Set(try DomainHosts.ofVolumes(paths)?.all().flatMap(\.hostStatus.volumes) ?? [])
            .union(ManagedVolume.all(in: paths).map(\.title))
    }

    private static func holdsData(_ mount: ComposeContainer.Mount) -> Bool {
        mount.isWritable
            && (mount.isVolume
                || !mount.source.isEmpty && !MountRoles.isOfHost(mount.source, isReadOnly: false))
    }

    // MARK: Images

    /// Takes the very images that the containers have, since a newer one of the same name may not read their data.
    mutating func takeImages(of workloads: [AppliedWorkload]) throws {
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
        let store = ImageStore(paths: paths)
        var taken: Set<ImageName> = []
        for service in workloads.compactMap(\.compose).flatMap(\.services) {
            guard let name = try? ImageName(parsing: service.configuration.image.name), name.digest == nil,
                taken.insert(name).inserted
            else { continue }
            let tags: [String] = project.builtImageNames(of: service.service) + [name.familiar]
            guard
                let id = try containers.first(where: { $0.service == service.service })?.image
                    ?? tags.flatMap({ try engine.docker.run(["images", "--quiet", "--no-trunc", $0]) }).first
            else { continue }
            try engine.docker.saveImage(id, as: name, in: store)
            lines.append("\(name.familiar): is taken from docker")
        }
    }

    // MARK: Volumes

    /// The volume of docker's that each of mesh's is to get, by `NAMESPACE/NAME`.
    private mutating func volumes(of applied: AppliedFiles) throws(CommandError) -> [String: String] {
        var found: [String: String] = [:]
        for volume in project.namedVolumes where dockerVolumes.contains(volume.dockerName) {
            found["\(namespace)/\(volume.meshName)"] = volume.dockerName
        }
        for (workload, mount) in applied.mounts.all where workload.namespace == namespace {
            let label: String = mount.program.isEmpty ? workload.name : mount.program
            let theirs: [ComposeContainer.Mount] = containers.filter {
                ProgramName.label($0.service) == label
            }
            .flatMap(\.mounts)
            guard let other = theirs.first(where: { $0.target == mount.target }), MoveIn.holdsData(other)
            else { continue }
            switch mount.source {
            case .named(let name) where other.isVolume: found["\(namespace)/\(name)"] = other.source
            case .image where other.isVolume && mount.role == .data:
                found["\(namespace)/\(mount.volume)"] = other.source
            case .image where other.isVolume:
                lines.append(
                    "note: \(mount.target) of \(workload) is each instance's own, and stays in docker")
            case .path(let path)
            where other.isVolume || FilePath.resolved(path) == FilePath.resolved(other.source):
                guard
                    !other.isVolume
                        || !project.namedVolumes.contains(where: { $0.dockerName == other.source })
                else { fallthrough }
            default:
                throw CommandError(
                    "docker has \(other.source) at \(mount.target) of \(workload), where this file has \(mount.wording); nothing was changed",
                    fix:
                        "type this on that machine, in the directory and with the file that docker compose has used"
                )
            }
        }
        return found
    }

    /// Stops docker's services, and copies their volumes.
    mutating func takeData(of applied: AppliedFiles) throws {
        guard !isCopied || replaces && !isRunningInMesh else { return }
        let volumes: [String: String] = try volumes(of: applied)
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
