import ArgumentParser
import HostClient
import HostSupport

struct PolicyDiff: Command {
    static let configuration = CommandConfiguration(
        commandName: "diff",
        abstract: "Compare a policy file with the policy in force.",
        discussion: """
            Lists added and removed rules, pairs of workloads that run here whose verdict changes, and live flows that \
            would be cut. Without a file it compares the policy in force with none.

            Exit codes: 0 no workload here is affected; 3 some are; 1 unknown; 2 the file is \
            wrong.
            """)

    @Argument(
        help: "The policy file; or -, for standard input.", completion: .file(extensions: ["yaml", "yml"]))
    var file: String?
    @OptionGroup var options: ReportOptions

    func answer() throws -> CommandOutput {
        let paths = options.directories.paths
        let changes: PolicyChanges
        if let file {
            changes = try PolicyChanges(to: try PolicyFileArgument.compile(file, paths), paths)
        } else {
            guard let current = try HeldPolicy.read(paths) else {
                throw CommandError("there is no signed policy yet", fix: "name a file to compare with")
            }
            changes = try PolicyChanges(of: current, paths)
        }
        return changes.answer(json: options.json, exitCode: changes.isNoticed ? 3 : 0)
    }
}
