import ArgumentParser
import HostSupport
import Identity
import StateFiles
import Workloads

struct StateInit: Command {
    static let configuration = CommandConfiguration(
        commandName: "init",
        abstract: "Create a workload's strong state on this host.",
        discussion: """
            A state with `consistency: strong` is initialized once, by one replica that all others join. On \
            a standalone host, or a host that invited the others, the first replica to start does this \
            automatically. Otherwise, run this command on exactly one host, so that the two sides of a \
            partition cannot each initialize a state.

            Exit codes: 0 the next replica that starts on this host initializes the state; 2 a state already \
            exists.
            """)

    @Argument(help: "The workload, NAME or NAMESPACE/NAME.", completion: .workloads)
    var subject: String

    @OptionGroup var options: ReportOptions

    func makeOutput() throws -> CommandOutput {
        let paths = options.directories.paths
        let workload = try StateCommandTarget(subject, in: paths).workload()
        let directory = paths.stateDataDirectory(workload)
        let isNew: Bool
        do {
            // Opening a `StateDirectory` creates the directory and its parents.
            _ = try StateDirectory(path: directory)
            isNew = try RaftGroupFile.allowGroupCreation(in: directory)
        } catch {
            throw CommandError(error)
        }
        guard isNew else {
            throw CommandError(
                "\(workload) already has strongly consistent state on this host",
                fix: "start the workload, or move \(directory) away first",
                exitCode: 2)
        }
        let json = JSON.object(["workload": .text(workload.description)])
        return CommandOutput(
            text: options.json
                ? "\(json)\n"
                : "\(workload) has no replicated key-value state on this host yet, and will create an empty one at its next start\n"
        )
    }
}
