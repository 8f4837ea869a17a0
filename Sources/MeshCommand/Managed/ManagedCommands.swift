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
    @OptionGroup var options: ReportOptions

    func answer() throws -> CommandOutput { try ManagedNames.answer(.stop, names, options) }
}

struct Restart: Command {
    static let configuration = CommandConfiguration(
        commandName: "restart", abstract: "Restart a managed workload.",
        discussion:
            "Several instances go one after the other; NAME.2 is the second alone. Exit codes: 0 it runs again; 1 it doesn't, or there is none of that name."
    )

    @Argument(help: ManagedNames.optionalHelp) var names: [String] = []
    @OptionGroup var options: ReportOptions

    func answer() throws -> CommandOutput { try ManagedNames.answer(.restart, names, options) }
}

struct Rm: Command {
    static let configuration = CommandConfiguration(
        commandName: "rm", abstract: "Stop a managed workload, and remove it.",
        discussion: """
            The file that it was applied from stays, and so do its output (mesh logs), its \
            volumes (mesh volume list) and its data at state.mesh. Exit codes: 0 it is gone; 1 there is none of that name.
            """)

    @OptionGroup var subjects: ManagedNames
    @OptionGroup var options: ReportOptions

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
