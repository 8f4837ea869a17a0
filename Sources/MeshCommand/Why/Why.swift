import ArgumentParser
import HostClient
import HostSupport
import Identity
import Inspection

struct Why: Command {
    static let configuration = CommandConfiguration(
        commandName: "why",
        abstract: "List recently refused connections, and the config line that would allow each.",
        discussion: """
            Problems with a strong state, and egress rules that can't work, are listed first. For a workload \
            deployed to the domain, also shows why each host does or doesn't run it. Refusals come from the \
            flow records, so they include programs that have exited. Repeated refusals are listed once, with \
            a count. In a domain, all hosts are queried.

            Exit codes: 0 success, even if nothing was refused; 1 unknown name, or a host did not respond.
            """)

    @Argument(
        help:
            "Show only refusals that involve this workload: NAME, NAMESPACE/NAME, POOL/NAMESPACE/NAME or an instance ID.",
        completion: .workloads)
    var workload: String?

    @Option(
        name: [.customShort("n", allowingJoined: true), .long], help: "Maximum number of refusals to show.")
    var last: Int = 10

    @OptionGroup var hosts: ViewOptions
    @OptionGroup var options: ReportOptions

    func validate() throws {
        guard (1...1000).contains(last) else {
            throw ValidationError("--last \(last) is out of range; use 1 to 1000")
        }
    }

    func makeOutput() throws -> CommandOutput {
        let paths = options.directories.paths
        let workload: String? = workload.map { WorkloadArgument.resolved($0, in: paths) }
        var report = try RefusedConnectionsReport(about: workload, hosts: hosts.value, paths)
        if let workload, !report.knowsWorkload {
            report.view.printPendingWarning()
            throw CommandError(
                "the name \"\(workload)\" is unknown on this host",
                fix: KnownWorkloadNames(paths, try Instance.allRunning(in: paths)).suggestion(for: workload)
                    ?? "run mesh why without a name")
        }
        return try report.commandOutput(last: last, isJSON: options.json)
    }
}
