import ArgumentParser
import HostClient
import HostSupport
import Identity
import Inspection

struct Why: Command {
    static let configuration = CommandConfiguration(
        commandName: "why", abstract: "List recent refusals, each with the line that would allow it.",
        discussion: """
            Problems of a strong state, and lines of egress that can't work, come first. \
            For a workload of the domain it also prints each host's reason for running it or not. \
            Refusals come from the records, so they include ended programs. A repeated refusal is listed \
            once, with its count. In a domain all hosts are asked.

            Exit codes: 0 shown, even if nothing was refused; 1 nothing has ever had that name, or a host doesn't answer.
            """)

    @Argument(
        help:
            "Only refusals of or by this workload: NAME, NAMESPACE/NAME or an instance's id.",
        completion: .workloads)
    var workload: String?

    @Option(name: [.customShort("n", allowingJoined: true), .long], help: "At most this many.")
    var last: Int = 10

    @OptionGroup var hosts: ViewOptions
    @OptionGroup var options: ReportOptions

    func validate() throws {
        guard (1...1000).contains(last) else {
            throw ValidationError("--last \(last) is not possible; use 1 to 1000")
        }
    }

    func answer() throws -> CommandOutput {
        let paths = options.directories.paths
        var report = try WhyReport(about: workload, hosts: hosts.value, paths)
        if let workload, !report.knowsWorkload {
            report.view.tellWarning()
            throw CommandError(
                "nothing here has had the name \"\(workload)\"",
                fix: KnownNames(paths, try Instance.all(in: paths)).suggestion(for: workload)
                    ?? "see mesh why without a name")
        }
        return try report.answer(last: last, isJSON: options.json)
    }
}
