// Commands about workloads that were applied: stop, restart, rm and rollback.

import ArgumentParser
import HostSupport
import Planning

struct Stop: Command {
    static let configuration = CommandConfiguration(
        commandName: "stop", abstract: "Stop a managed workload until the next mesh restart or mesh apply.",
        discussion: "The workload stays stopped after a reboot. Exit codes: 0 stopped; 1 no such workload."
    )

    @Argument(help: ManagedNames.optionalHelp) var names: [String] = []
    @OptionGroup var stop: StopOptions
    @OptionGroup var options: ReportOptions

    func makeOutput() throws -> CommandOutput {
        try ManagedNames.applyLifecycleChange(.stop, names, options, try stop.lifecycleOptions())
    }
}

struct Restart: Command {
    static let configuration = CommandConfiguration(
        commandName: "restart", abstract: "Restart a managed workload.",
        discussion:
            """
            Instances are restarted one at a time; NAME.2 restarts only the second. Exit codes: 0 restarted; \
            1 failed, or no such workload.
            """
    )

    @Argument(help: ManagedNames.optionalHelp) var names: [String] = []
    @OptionGroup var stop: StopOptions
    @OptionGroup var options: ReportOptions

    @Flag(name: .ignoredComposeOptions("no-deps"), help: .hidden) var ignored: Int

    func makeOutput() throws -> CommandOutput {
        try ManagedNames.applyLifecycleChange(.restart, names, options, try stop.lifecycleOptions())
    }
}

struct Rm: Command, ServiceCommand {
    static let configuration = CommandConfiguration(
        commandName: "rm", abstract: "Stop and remove a managed workload.",
        discussion: """
            Keeps the workload's source file, logs (mesh logs), volumes (mesh volume list) and state.mesh \
            data. Exit codes: 0 removed; 1 no such workload.
            """)

    @OptionGroup var subjects: ManagedNames
    @Flag(name: .shortAndLong, help: "Also remove the anonymous volumes of these compose services.")
    var volumes: Bool = false
    @OptionGroup var options: ReportOptions

    @Flag(name: .ignoredComposeOptions("force", "f", "stop", "s", "all", "a"), help: .hidden) var ignored: Int

    var serviceRequest: ParsedProjectCommand? {
        guard volumes else { return nil }
        var request = ParsedProjectCommand(
            verb: .rm, directories: options.directories.value, services: subjects.names)
        request.addEnabledFlags([.volumes: true, .stop: true, .json: options.json])
        return request
    }

    func makeOutput() throws -> CommandOutput {
        try ManagedNames.applyLifecycleChange(.remove, subjects.names, options)
    }
}

struct Rollback: Command {
    static let configuration = CommandConfiguration(
        commandName: "rollback", abstract: "Undo the last mesh apply that changed these workloads.",
        discussion: """
            Instances are replaced one at a time, each after the previous one is ready. A second rollback \
            restores the change. Exit codes: 0 all instances are running; 1 an instance is not running, or \
            no such workload.
            """)

    @OptionGroup var subjects: ManagedNames
    @OptionGroup var options: ReportOptions

    func makeOutput() throws -> CommandOutput {
        try ManagedNames.applyLifecycleChange(.rollback, subjects.names, options)
    }
}
