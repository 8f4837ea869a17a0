// Implements `mesh eject`, which moves a compose project from mesh to docker.
//
// Theory of operation
//
//   Most obstacles are checked before anything changes. Images are loaded first, while the services still run. Then the
//   services stop, and their volumes are moved to this host and copied. If that fails, this run's copies are removed, and the
//   services resume in mesh. mesh's own volumes, images and deployment orders are kept in any case, but a bind mount's data
//   may move to the user's directory.

import AgentLogic
import Applications
import ArgumentParser
import Deployments
import Glibc
import HostClient
import HostSupport
import Identity
import Orders
import Placement
import Planning
import Primitives
import SystemIO
import Volumes
import Workloads

struct Eject: Command {
    static let configuration = CommandConfiguration(
        commandName: "eject", abstract: "Stop a compose project, and copy its volumes and images to Docker.",
        discussion: """
            Afterwards, docker's own compose up runs the same file with the same data. Volumes on other hosts are \
            first moved to this host. mesh's own volumes are left unchanged, and a later mesh apply uses \
            them. Repeating the command skips data that was already copied. If a copy fails, the services \
            resume in mesh.

            Exit codes: 0 the project is ready for docker compose; 1 failed; 2 invalid file.
            """)

    @Argument(
        help: "Compose files of one project (default: the file in the current directory).",
        completion: .file())
    var files: [String] = []

    @Flag(help: "Show what would be done, without changing anything.") var dryRun = false

    @Flag(
        help: "Replace Docker volumes of the same name, and keep the old ones under new names."
    )
    var replace = false

    @Flag(help: "Copy only this host's volumes, without moving any from other hosts.") var local = false

    @Option(help: ArgumentHelp("Command that runs Docker, such as 'sudo docker'.", valueName: "command"))
    var docker = "docker"

    @OptionGroup var compose: ComposeOptions
    @OptionGroup var domain: DomainOption
    @OptionGroup var options: ReportOptions

    func makeOutput() throws -> CommandOutput {
        let paths = options.directories.paths
        let applied = try ApplyInputFiles(
            files, trustDomain: domain.trustDomain, selection: compose.value, directories: paths)
        guard let file = applied.compose else {
            throw CommandError(
                "none of the files is a compose file", fix: "specify a compose file", exitCode: 2)
        }
        try file.checkProjectNameCollision(in: paths)
        let project = try DockerProjectExport(file, options.directories.value, isLocal: local)
        var ejection = ProjectEjector(
            project, to: try DockerClient(docker), options.directories.value, replaces: replace, isDry: dryRun
        )
        let ownFiles: [String] = WritableLayerData.findOnHosts(paths).found.map(\.files).filter {
            $0.workload.hasPrefix(file.plan.namespace + "/")
        }.map {
            "\($0.workload) has files in \($0.directory), which isn't a volume, so they stay in mesh; mesh cp copies them"
        }
        try ejection.ejectProject()
        if !dryRun {
            DockerImportRecord.delete(file.plan.namespace, paths)
            try file.saveToKnownProjects(in: paths, isEjected: true)
        }
        let notes = project.notes + ejection.notes + ownFiles
        guard !options.json else {
            let steps = ejection.steps.map {
                JSON.object([
                    "kind": .text($0.kind), "name": .text($0.name), "outcome": .text($0.outcome.json),
                ])
            }
            let facts = JSON.object([
                "project": .text(project.name), "done": .bool(!dryRun), "steps": .list(steps),
                "notes": .list(notes.map(JSON.text)), "next": .text(dockerUpCommand(file)),
            ])
            return CommandOutput(text: "\(facts)\n")
        }
        let lines =
            ejection.steps.map { "\($0.name): \($0.outcome.text)" } + notes.map { "note: \($0)" }
            + [
                dryRun
                    ? "Nothing was changed."
                    : "The project is ready to run under docker. Next: \(dockerUpCommand(file))"
            ]
        return CommandOutput(text: lines.map { Table.sanitized($0) + "\n" }.joined())
    }

    /// Returns the `docker compose up` command line that starts the same project in docker.
    private func dockerUpCommand(_ file: LoadedComposeProject) -> String {
        let named = files + compose.file
        let isFound =
            compose.file.isEmpty && named.count <= 1
            && ComposeProjectFiles.composeFile(in: file.plan.project.directory) == file.source
        var words = isFound && !named.isEmpty ? ["--project-directory", file.plan.project.directory] : []
        if !isFound { words += named.flatMap { ["-f", $0] } }
        if file.isExport, compose.envFile.isEmpty {
            let names: [String] = [".env", FileArchive.exportedVariablesName].map {
                "\(file.plan.project.directory)/\($0)"
            }
            words += names.filter { FileStatus($0) != nil }.flatMap { ["--env-file", $0] }
        }
        if compose.projectName != nil || file.isExport { words += ["-p", file.plan.project.dockerName] }
        words +=
            compose.envFile.flatMap { ["--env-file", $0] } + compose.profile.flatMap { ["--profile", $0] }
        // `docker` may be a symbolic link to mesh, which an environment variable bypasses. Put that variable directly before
        // `docker`, so that it also takes effect under sudo.
        let command: String =
            RealDockerLocator.isComposeLinked && docker.hasSuffix("docker")
                && docker.dropLast("docker".count).last ?? " " == " "
            ? docker.dropLast("docker".count) + "\(RealDockerLocator.bypass) docker" : docker
        return ([command, "compose"] + words.map(ShellWord.quoted) + ["up", "-d"]).joined(separator: " ")
    }
}

private struct ProjectEjector {
    private(set) var steps: [(kind: String, name: String, outcome: OutcomeText)] = []
    private(set) var notes: [String] = []
    @Boxed private var project: DockerProjectExport
    private let engine: DockerVolumeCopier
    private let directories: MeshDirectories
    private var paths: MeshPaths { directories.paths }
    private let replaces: Bool
    private let isDry: Bool
    /// The docker volumes that this run has created.
    private var made: [String] = []
    private var pauses: [TemporaryServiceStop] = []

    init(
        _ project: DockerProjectExport, to docker: DockerClient, _ directories: MeshDirectories,
        replaces: Bool,
        isDry: Bool
    ) {
        self.project = project
        self.directories = directories
        self.replaces = replaces
        self.isDry = isDry
        engine = DockerVolumeCopier(docker: docker, project: project.name)
    }

    private mutating func addReportLine(kind: String, name: String, outcome: OutcomeText) {
        steps.append(
            (
                kind, name,
                OutcomeText(
                    (isDry ? "would be " : "") + outcome.text,
                    json: (isDry ? "would be " : "is ") + outcome.json)
            ))
    }

    mutating func ejectProject() throws {
        let scratch = paths.runtime + "/eject"
        let lock = isDry ? -1 : try ProjectEjector.lockDirectory(scratch)
        defer { if lock >= 0 { close(lock) } }
        var open: [(volume: DockerVolumeExport, isReplaced: Bool)] = []
        for volume in project.volumes {
            var state = try engine.copyState(of: volume)
            // If the project is still running, treat docker's copy of the volume as outdated, because the programs will write to
            // their volumes when they stop.
            if state == .current, project.isRunning { state = .other }
            guard state != .current else {
                steps.append(
                    (
                        "volume", volume.title,
                        OutcomeText(
                            "skipped, because docker's volume \(volume.name) is already up to date",
                            json: "is in docker's volume \(volume.name) already")
                    ))
                continue
            }
            guard state == .missing || replaces else {
                throw CommandError(
                    "docker already has a volume \(volume.name), whose data may differ from \(volume.title)",
                    fix: "use --replace to keep it under another name and copy mesh's volume in its place")
            }
            try engine.requireNoDockerConflicts(with: volume, isReplaced: state == .other)
            open.append((volume, state == .other))
        }
        if !isDry { try engine.removeTemporaries() }
        // If the project was already moved to docker, load only the images that docker lacks, unless `--replace` is given. The
        // images that docker has may now be newer than mesh's.
        try loadImagesIntoDocker(scratch, all: replaces || !open.isEmpty || project.isRunning)
        do {
            try pauseServices()
            try moveVolumesToLocalHost()
            for (volume, path, _) in project.binds {
                if !isDry,
                    let line = try BindMountSourceDirectory.moveVolumeDataToUserPath(volume, to: path, paths)
                {
                    notes.append(line)
                }
                addReportLine(
                    kind: "bind", name: volume.qualifiedName,
                    outcome: OutcomeText(
                        "placed in the directory \(path), where docker will mount it", json: "put at \(path)")
                )
            }
            for (volume, isReplaced) in open { try copyVolumeToDocker(volume, isReplaced: isReplaced) }
            if !isDry { try engine.createAnonymousVolumePlaceholders(for: project.volumes) }
        } catch {
            throw rollBack(after: CommandError(error))
        }
        // The services are only paused so far. Stop them permanently, which also frees their published ports for docker.
        for (hosts, names) in project.services where !isDry {
            var executor = PlanExecutor(directories)
            try executor.planAndExecute(.change(.stop, WorkloadSelection(names, in: hosts.scope)))
        }
    }

    private static func lockDirectory(_ directory: String) throws(CommandError) -> Int32 {
        try KeyFiles.makeDirectory(FilePath.directory(of: directory))
        try KeyFiles.makeDirectory(directory)
        let file = Glibc.open(directory, O_RDONLY | O_DIRECTORY | O_CLOEXEC)
        guard flock(file, LOCK_EX | LOCK_NB) == 0 else {
            throw CommandError("another mesh eject is running on this host", fix: "wait for it to finish")
        }
        return file
    }

    private mutating func loadImagesIntoDocker(_ scratch: String, all: Bool) throws {
        for image in project.images {
            let tag = image.tags[0]
            if !all, try !engine.docker.run(["images", "--quiet", tag]).isEmpty { continue }
            if !isDry {
                guard let stored = image.storedImage(in: paths) else {
                    notes.append("mesh has no image \(tag), so docker will pull or build it")
                    continue
                }
                try image.loadIntoDocker(stored, using: engine.docker, scratch: scratch, paths)
            }
            addReportLine(kind: "image", name: tag, outcome: "loaded into docker")
        }
    }

    private mutating func pauseServices() throws {
        for (hosts, names) in project.services {
            let specs: [WorkloadSpec] = try names.compactMap {
                try hosts.fetchDeploymentOrderFromRunner(.order($0))?.spec
            }
            for level in StartDependency.shutdownLevels(of: names, among: specs) where !isDry {
                let pause = try TemporaryServiceStop(of: level, hosts)
                pauses.append(pause)
                try pause.pauseServices()
                try hosts.waitUntilInstancesExit(level)
            }
            for name in names { addReportLine(kind: "service", name: name.description, outcome: "stopped") }
        }
        guard !isDry, !VolumeWriterProcesses(of: project.volumes.map(\.title), in: paths).launches.isEmpty
        else {
            return
        }
        throw CommandError(
            "another program, such as one started by mesh run, is still writing to the project's volumes",
            fix: "find it with mesh status, and stop it first")
    }

    private mutating func moveVolumesToLocalHost() throws {
        guard let domain = project.domain, let own = ImageServerWorkload.localHostName(paths) else { return }
        for (title, move) in project.volumes.map({ ($0.title, $0.move) })
            + project.binds.map({ ($0.volume.qualifiedName, $0.move) })
        {
            guard let former = move else { continue }
            // Look up the volume's group again. The services' deployment orders have changed since the last lookup, and this
            // volume may already have moved to this host together with another volume.
            let group = try domain.volumeGroup(withVolume: title)
            if !isDry, group.home != own {
                _ = try VolumeGroupMover(group, to: own, domain).moveAndWaitForServices()
            }
            addReportLine(
                kind: "move", name: title,
                outcome: OutcomeText(
                    "moved from \(former.home) to this host, so that docker can use the data",
                    json: "moved here from \(former.home)"))
        }
    }

    private mutating func copyVolumeToDocker(_ volume: DockerVolumeExport, isReplaced: Bool)
        throws(CommandError)
    {
        if isReplaced {
            let other =
                "\(volume.name).before-\(WallTime.rfc3339(seconds: WallTime.currentSeconds()).filter(\.isNumber))"
            if !isDry { try engine.renameVolume(volume.name, to: other) }
            addReportLine(
                kind: "aside", name: volume.name,
                outcome: OutcomeText(
                    "renamed to \(other), to keep docker's previous data",
                    json: "kept as docker's volume \(other)"))
        }
        if !isDry {
            try engine.copyToDocker(volume)
            made.append(volume.name)
        }
        addReportLine(kind: "volume", name: volume.title, outcome: "copied to docker's volume \(volume.name)")
    }

    /// Removes the docker volumes that this run has created, and resumes the services in mesh. If those volumes stayed, they
    /// would become outdated, and docker compose would start with only part of the data.
    private func rollBack(after failure: CommandError) -> CommandError {
        var facts = steps.filter { $0.kind == "aside" }.map { "\($0.name) \($0.outcome.text)" }
        do {
            try engine.removeTemporaries()
            for name in made { try engine.removeVolume(name) }
        } catch { facts.append("docker may have incomplete volumes") }
        do {
            for pause in pauses.reversed() { try pause.resume() }
            if !pauses.isEmpty { facts.append("the services are running in mesh again") }
        } catch { facts.append("run mesh apply to start the services again") }
        return CommandError(([failure.what] + facts).joined(separator: "; "), fix: failure.fix)
    }
}
