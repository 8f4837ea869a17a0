import ArgumentParser
import HostClient
import HostSupport

struct PolicyDiff: Command {
    static let configuration = CommandConfiguration(
        commandName: "diff",
        abstract: "Compare a policy file with the current policy.",
        discussion: """
            Lists added and removed rules, pairs of local workloads whose verdict changes, and open flows \
            that would be cut. Without a file, compares the current policy with having no policy.

            Exit codes: 0 no local workload is affected; 3 some are affected; 1 unknown; 2 invalid file.
            """)

    @Argument(
        help: "Policy file, or - for standard input.", completion: .file(extensions: ["yaml", "yml"]))
    var file: String?
    @OptionGroup var options: ReportOptions

    func makeOutput() throws -> CommandOutput {
        let paths = options.directories.paths
        let changes: PolicyChangeSimulation
        if let file {
            changes = try PolicyChangeSimulation(to: try PolicyFileArgument.compile(file, paths), paths)
        } else {
            guard let current = try StoredPolicyReader.currentPolicy(paths) else {
                throw CommandError("there is no signed policy yet", fix: "specify a file to compare with")
            }
            changes = try PolicyChangeSimulation(of: current, paths)
        }
        return changes.makeOutput(json: options.json, exitCode: changes.affectsLocalWorkloads ? 3 : 0)
    }
}
