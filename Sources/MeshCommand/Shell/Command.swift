// The parts shared by all reporting commands.

import ArgumentParser
import Glibc
import HostClient
import HostSupport
import Workloads

/// A command that produces its whole output once, and then exits.
protocol Command: ParsableCommand {
    func makeOutput() throws -> CommandOutput
}

extension Command {
    func run() throws { try makeOutput().emit() }
}

extension CommandOutput {
    func emit() throws {
        if !warning.isEmpty { StandardError.write(warning) }
        try StandardOutput.write(Array(text.utf8))
        if exitCode != 0 { throw ExitCode(exitCode) }
    }
}

/// The options that many commands share: the directories, and `--json`.
struct ReportOptions: ParsableArguments {
    @OptionGroup var directories: DirectoryOptions

    @Flag(help: "Print the output as JSON.") var json = false
}

/// The `--all` option of `mesh status` and `mesh top`. On a terminal, these commands normally hide mesh's internal workloads;
/// scripts get all rows.
struct FoldOptions: ParsableArguments {
    @Flag(name: .shortAndLong, help: "Also show mesh's system workloads, which are hidden in a terminal.")
    var all = false

    func hidesSystemWorkload(_ workload: String) -> Bool {
        !all && workload.hasPrefix("mesh/") && isatty(STDOUT_FILENO) == 1
    }

    /// Returns the footer that says how many workloads were hidden, or an empty string if none were.
    func hiddenWorkloadsFooter(count: Int) -> String {
        count == 0 ? "" : "system workloads hidden: \(count); use --all to show them\n"
    }
}

/// Selects the workload that a report is about, either as a positional argument or with `--workload`.
struct SubjectOptions: ParsableArguments {
    @Argument(
        help: ArgumentHelp(
            "Only this workload: NAME or NAMESPACE/NAME.", valueName: "workload"),
        completion: .workloads)
    var name: String?

    @Option(name: .customLong("workload"), help: "Same as the workload argument.", completion: .workloads)
    var option: String?

    var workload: String? { name ?? option }

    /// Returns a warning that the report omits the flow records of the workload's guests: containers that joined the domain
    /// without being hosts. Returns an empty string if the workload has no guests.
    func omittedGuestRecordsWarning(command: String, paths: MeshPaths) -> String {
        workload.map {
            GuestInstance.instances(matching: $0, in: paths).runsInGuestMessage(
                "for its own records, run mesh \(command)")
        }
            ?? ""
    }

    func validate() throws {
        guard name == nil || option == nil || name == option else {
            throw ValidationError("\(name ?? "") can't be combined with --workload \(option ?? "")")
        }
    }
}
