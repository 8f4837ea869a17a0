// Implements `stop`, `start`, `restart`, `kill`, `rm` and `down` with docker compose's defaults. Each command selects its
// services, and then normally builds a `PlannerRequest`.

import Deployments
import Glibc
import HostClient
import HostSupport
import Identity
import Images
import Inspection
import Planning
import Primitives
import Workloads

struct ServiceLifecycleCommands {
    private let request: ParsedProjectCommand
    private let project: DeployedComposeProject
    private var lifecycle: LifecycleOptions
    private var outline: ComposeProjectSummary { project.outline }

    /// - Parameter checkout: the directory of the compose file that the command has read.
    init(_ request: ParsedProjectCommand, _ project: DeployedComposeProject, checkout: String? = nil) {
        self.request = request
        self.project = project
        lifecycle = request.lifecycle
        lifecycle.checkout = checkout
        if request.verb == .down, request.has(.removeOrphans) { lifecycle.endsRunsIn = outline.namespace }
    }

    func makeOutput() throws -> CommandOutput {
        let chosen: [ComposeProjectSummary.Service] = try outline.selectedServices(request.services)
        let orphans: [ComposeProjectSummary.Service] = request.has(.removeOrphans) ? project.orphans : []
        switch request.verb {
        case .stop: return try applyLifecycleChange(.stop, chosen, lifecycle)
        case .restart:
            if outline.isChosenByName, !request.services.isEmpty,
                let missing = chosen.first(where: { project.specs[$0.workload] == nil })
            {
                throw CommandError("no such service: \(missing.name)", fix: "run ps -a to list the services")
            }
            return try applyLifecycleChange(
                .restart, request.has(.noDeps) ? chosen : outline.includingRestartDependents(of: chosen),
                lifecycle)
        case .start where outline.isChosenByName && request.services.isEmpty:
            return try start(chosen.filter { project.specs[$0.workload] != nil })
        case .start: return try start(outline.withDependencies(chosen))
        case .kill: return try kill(chosen + orphans)
        case .rm: return try remove(chosen)
        default: return try runDownCommand(chosen + orphans)
        }
    }

    private func run(_ intent: PlannerRequest) throws -> CommandOutput {
        var executor: PlanExecutor = request.makePlanExecutor()
        guard !request.has(.diff) else {
            return CommandOutput(text: try executor.makePlan(for: intent).dryRunText)
        }
        try executor.planAndExecute(intent)
        return executor.output(json: request.isJSON)
    }

    private func applyLifecycleChange(
        _ change: LifecycleAction, _ services: [ComposeProjectSummary.Service], _ options: LifecycleOptions
    ) throws -> CommandOutput {
        let names: [WorkloadName] = services.workloads.filter { project.specs[$0] != nil }
        return names.isEmpty
            ? CommandOutput(text: "") : try run(.change(change, WorkloadSelection(names), options))
    }

    private func start(_ services: [ComposeProjectSummary.Service]) throws -> CommandOutput {
        let existing = Set(try project.containers(of: services).map(\.service.name))
        if let missing = services.first(where: { $0.hasReplicas && !existing.contains($0.name) }) {
            throw CommandError(
                "service \(missing.name) has no container to start; nothing was changed", fix: "use up -d")
        }
        return try run(.start(services.workloads, named: Set(services.workloads), lifecycle))
    }

    private func kill(_ services: [ComposeProjectSummary.Service]) throws -> CommandOutput {
        let text: String = request.value(.signal) ?? "KILL"
        guard let signal = Int32(text) ?? ImageSettings.signalNumber(text.uppercased()),
            (1...64).contains(signal), signal != SIGSTOP
        else {
            throw CommandError(
                "cannot send signal \(text)", fix: "use a name such as HUP, TERM or USR1, or a number")
        }
        let containers: [ServiceContainer] = try project.containers(of: services)
        if signal != SIGKILL, let lost = containers.first(where: { $0.state == .dead }) {
            throw CommandError(
                "cannot signal \(lost.spec.workload), because its host is unreachable; nothing was changed",
                fix: "see mesh hosts")
        }
        let living: [ComposeProjectSummary.Service] = containers.filter { $0.isAlive || $0.state == .dead }
            .map(
                \.service)
        guard !living.isEmpty else { return CommandOutput(text: "No container to kill\n") }
        guard signal != SIGKILL else {
            // Implement SIGKILL as a stop with a zero timeout, because docker doesn't restart a killed container either.
            var options: LifecycleOptions = lifecycle
            options.stopTimeout = .milliseconds(0)
            return try applyLifecycleChange(.stop, living, options)
        }
        let names: [WorkloadName] = living.workloads
        if !request.has(.diff) {
            _ = try project.queryHosts(
                InstanceProcesses.makeProcessQuery(about: names, signal: signal), about: names)
        }
        return CommandOutput(
            text: names.map { "\(request.has(.diff) ? "dry run: " : "")\($0): sent signal \(signal)\n" }
                .joined())
    }

    private func remove(_ services: [ComposeProjectSummary.Service]) throws -> CommandOutput {
        let living = Set(
            request.has(.stop)
                ? []
                : try project.containers(of: services).filter { $0.isAlive || $0.state == .dead }.map(
                    \.spec.workload))
        let removed: [ComposeProjectSummary.Service] = services.filter {
            project.specs[$0.workload] != nil && !living.contains($0.workload)
        }
        guard !removed.isEmpty else { return CommandOutput(text: "No stopped containers\n") }
        var data = RemovedServiceData()
        (data.anonymousVolumes, data.removesAnonymous) = (
            removed.flatMap(\.anonymousVolumes), request.has(.volumes)
        )
        return try run(.discard(removed.workloads, data, lifecycle))
    }

    private func runDownCommand(_ services: [ComposeProjectSummary.Service]) throws -> CommandOutput {
        guard outline.source != nil || !request.has(.volumes) else {
            throw CommandError(
                "down -v needs the compose file of \(outline.name) to identify external volumes; nothing "
                    + "was changed",
                fix: "specify the file with -f, or use mesh volume remove")
        }
        if outline.isChosenByName, request.has(.volumes) { try requireKnownVolumes(of: services) }
        var data = RemovedServiceData()
        data.anonymousVolumes = services.flatMap(\.anonymousVolumes)
        if request.has(.volumes) {
            (data.removesAnonymous, data.volumes) = (true, services.flatMap(\.volumes))
            data.states = services.filter(\.hasState).workloads
        }
        var answer: CommandOutput = try run(.discard(services.workloads, data, lifecycle))
        if answer.exitCode == 0, !request.has(.diff) {
            answer.text += try ServiceLifecycleCommands.removeImages(of: services, request)
        }
        return answer
    }

    /// Throws if a deployed service is missing from the compose file and has volumes, because mesh can't tell whether those
    /// volumes are declared `external`. If the project is selected by name, docker compose's `down -v` would remove those volumes
    /// too.
    private func requireKnownVolumes(of services: [ComposeProjectSummary.Service]) throws(CommandError) {
        let known = Set(services.flatMap { $0.volumes + $0.anonymousVolumes })
        for service in services where service.isOrphan {
            guard let spec = project.specs[service.workload] else { continue }
            // Ignore the volumes that mesh generates to deliver read-only files to other hosts, because they hold no user data.
            let generated = Set(spec.generatedVolumes.map(spec.qualifiedName(ofVolume:)))
            let volumes: [String] = spec.configurationWithoutPeers?.namedVolumes() ?? []
            guard let title = volumes.first(where: { !known.contains($0) && !generated.contains($0) }) else {
                continue
            }
            throw CommandError(
                "down -v can't tell whether \(title) is external, since the file has no service \(service.name); nothing was changed",
                fix: "specify all of the project's files with -f, or use down and then mesh volume remove")
        }
    }

    /// Removes the images selected by `--rmi` from this host, unless another workload uses them.
    ///
    /// - Returns: one line of output per removed image.
    static func removeImages(of services: [ComposeProjectSummary.Service], _ request: ParsedProjectCommand)
        throws
        -> String
    {
        guard let which = request.value(.rmi) else { return "" }
        let store = ImageStore(paths: request.paths)
        let used = Set(DeploymentOrderDiskReader.specs(in: request.paths).values.flatMap(\.imageNames))
        let names: [ContainerImageName] = services.filter { which == "all" || $0.hasUnnamedImage }.compactMap
        {
            try? ContainerImageName(parsing: $0.image)
        }
        var lines: String = ""
        for name in names where !used.contains(name) {
            guard let image = store.image(name) else { continue }
            try store.remove(image)
            lines += "\(name.shortName): removed\n"
        }
        if !lines.isEmpty { try store.removeUnusedImageData() }
        return lines
    }
}
