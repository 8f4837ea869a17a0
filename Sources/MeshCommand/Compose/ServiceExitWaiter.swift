// Implements `mesh compose wait`, and the waiting for `up --abort-on-container-exit`.

import Deployments
import HostClient
import HostSupport
import Identity
import Orders
import Workloads

struct ServiceExitWaiter {
    private let request: ParsedProjectCommand
    private let project: DeployedComposeProject

    init(_ request: ParsedProjectCommand, _ project: DeployedComposeProject) {
        self.request = request
        self.project = project
    }

    func makeOutput() throws -> CommandOutput {
        let services: [ComposeProjectSummary.Service] = try project.outline.selectedServices(request.services)
        return request.abortsOnExit ? try stopAllAtFirstExit(of: services) : try waitForAll(of: services)
    }

    private func waitForAll(of services: [ComposeProjectSummary.Service]) throws -> CommandOutput {
        let running: [ServiceContainer] = try project.containers(of: services).filter(\.isAlive)
        guard !running.isEmpty else {
            throw CommandError(
                "no container of \(request.services.joined(separator: ", ")) is running",
                fix: "ps -a shows exit codes")
        }
        var codes: [Slot: Int32] = [:]
        try watchExits(running) { container, code in
            codes[container.slot] = code
            return codes.count == Set(running.map(\.slot)).count
        }
        var answer = CommandOutput(
            text: running.map { "container \"\($0.id)\" exited with status code \(codes[$0.slot] ?? 0)\n" }
                .joined(),
            exitCode: running.compactMap { codes[$0.slot] }.last { $0 != 0 } ?? 0)
        if request.has(.downProject) { answer.warning = try runLifecycleCommand(.down, [], .removeOrphans) }
        return answer
    }

    private func stopAllAtFirstExit(of services: [ComposeProjectSummary.Service]) throws -> CommandOutput {
        let watched: [ServiceContainer] = try project.containers(of: services)
        let decisive: String? = request.value(.exitCodeFrom)
        // Collect the jobs that other services depend on with the condition `completed`. Such a job is expected to exit successfully.
        let jobs = Set(watched.flatMap(\.spec.needs).filter { $0.condition == .completed }.map(\.workload))
        var (cause, remaining): ((name: String, code: Int32)?, Int) = (nil, watched.count)
        try watchExits(watched) { container, code in
            let isExpected: Bool =
                request.has(.abortOnFailure)
                || jobs.contains(container.spec.workload) && container.service.name != decisive
            if code != 0 || !isExpected {
                cause = (project.outline.containerName(of: container.service, number: container.number), code)
            }
            remaining -= 1
            return cause != nil || remaining == 0
        }
        if let cause {
            UserNotices.send(Table.sanitized("\(cause.name) exited with code \(cause.code)") + "\n")
        }
        UserNotices.send(try runLifecycleCommand(.stop, request.services))
        guard let decisive,
            let container = try project.containers(of: project.outline.selectedServices([decisive])).first
        else {
            return CommandOutput(text: "", exitCode: cause?.code ?? 0)
        }
        return CommandOutput(text: "", exitCode: try ServiceExitWaiter.exitCode(of: container))
    }

    /// Waits for the containers to exit or restart, and calls `isEnough` with each one's exit code. Returns once `isEnough`
    /// returns true, or all have exited.
    private func watchExits(
        _ containers: [ServiceContainer], until isEnough: (ServiceContainer, Int32) -> Bool
    )
        throws
    {
        var open: [ServiceContainer] = containers
        try project.runner?.wait(deadline: nil, recheckMilliseconds: RunnerClient.clockRecheck) {
            let current: [ServiceContainer] = try project.containers(of: open.map(\.service))
            for before in open {
                guard let now = current.first(where: { $0.slot == before.slot }) else {
                    throw CommandError(
                        "\(before.slot) was removed, so its exit code is unknown", fix: "see mesh history")
                }
                let hasRestarted: Bool = now.instance?.restarts ?? 0 > before.instance?.restarts ?? 0
                guard hasRestarted || ![.running, .created].contains(now.state) else { continue }
                open.removeAll { $0.slot == before.slot && $0.service.name == before.service.name }
                if isEnough(before, try ServiceExitWaiter.exitCode(of: now)) { return true }
            }
            return open.isEmpty
        }
    }

    private static func exitCode(of container: ServiceContainer) throws(CommandError) -> Int32 {
        guard container.state != .dead, let code = container.instance?.exitCode else {
            throw CommandError(
                "the exit code of \(container.slot) is unknown: it hasn't run, or its host is not "
                    + "responding or runs an earlier release",
                fix: "see mesh ps")
        }
        return code
    }

    /// Runs a lifecycle command such as `stop` on the services, and returns its output for printing to standard error.
    private func runLifecycleCommand(
        _ verb: ParsedProjectCommand.Verb, _ services: [String], _ flags: ProjectRequestOption...
    ) throws
        -> String
    {
        var change = ParsedProjectCommand(verb: verb, directories: request.directories, services: services)
        for flag in flags + [.compose] { change.addEnabledFlags([flag: true]) }
        change.setOptionValues([.timeout: request.values(.timeout)])
        let answer: CommandOutput = try ServiceLifecycleCommands(change, project).makeOutput()
        guard answer.exitCode == 0 else { throw CommandError(answer.warning, fix: "repeat the command") }
        return answer.warning + answer.text
    }
}
