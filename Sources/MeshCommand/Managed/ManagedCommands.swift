// Commands about workloads that were applied: stop, restart, rm and rollback.

import ArgumentParser
import HostSupport
import Planning

struct Stop: Command {
    static let configuration = CommandConfiguration(
        commandName: "stop", abstract: "Stop a managed workload, until mesh restart or mesh apply.",
        discussion:
            "It stays stopped over a reboot. Exit codes: 0 it has ended; 1 there is none of that name."
    )

    @Argument(help: ManagedNames.optionalHelp) var names: [String] = []
    @OptionGroup var stop: StopOptions
    @OptionGroup var options: ReportOptions

    func answer() throws -> CommandOutput {
        try ManagedNames.answer(.stop, names, options, try stop.lifecycle())
    }
}

struct Restart: Command {
    static let configuration = CommandConfiguration(
        commandName: "restart", abstract: "Restart a managed workload.",
        discussion:
            "Several instances go one after the other; NAME.2 is the second alone. Exit codes: 0 it runs again; 1 it doesn't, or there is none of that name."
    )

    @Argument(help: ManagedNames.optionalHelp) var names: [String] = []
    @OptionGroup var stop: StopOptions
    @OptionGroup var options: ReportOptions

    @Flag(name: .ignored("no-deps"), help: .hidden) var ignored: Int

    func answer() throws -> CommandOutput {
        try ManagedNames.answer(.restart, names, options, try stop.lifecycle())
    }
}

struct Rm: Command, ServiceCommand {
    static let configuration = CommandConfiguration(
        commandName: "rm", abstract: "Stop a managed workload, and remove it.",
        discussion: """
            The file that it was applied from stays, and so do its output (mesh logs), its \
            volumes (mesh volume list) and its data at state.mesh. Exit codes: 0 it is gone; 1 there is none of that name.
            """)

    @OptionGroup var subjects: ManagedNames
    @Flag(name: .shortAndLong, help: "Also remove the anonymous volumes of these compose services.")
    var volumes: Bool = false
    @OptionGroup var options: ReportOptions

    @Flag(name: .ignored("force", "f", "stop", "s", "all", "a"), help: .hidden) var ignored: Int

    var serviceRequest: ProjectRequest? {
        guard volumes else { return nil }
        var request = ProjectRequest(
            verb: .rm, directories: options.directories.value, services: subjects.names)
        request.set([.volumes: true, .stop: true, .json: options.json])
        return request
    }

    func answer() throws -> CommandOutput { try ManagedNames.answer(.remove, subjects.names, options) }
}

struct Rollback: Command {
    static let configuration = CommandConfiguration(
        commandName: "rollback", abstract: "Undo the last mesh apply that changed these workloads.",
        discussion: """
            Instances change one after the other, each once the one before is ready. A second rollback restores the change. \
            Exit codes: 0 all run; 1 one doesn't, or there is none of that name.
            """)

    @OptionGroup var subjects: ManagedNames
    @OptionGroup var options: ReportOptions

    func answer() throws -> CommandOutput { try ManagedNames.answer(.rollback, subjects.names, options) }
}
