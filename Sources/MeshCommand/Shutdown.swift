import ArgumentParser
import Deployments
import HostClient
import HostSupport
import Primitives

struct Shutdown: Command {
    static let configuration = CommandConfiguration(
        commandName: "shutdown",
        abstract: "Shut down a workload: stop its program, then its sidecar.",
        discussion:
            "Exit codes: 0 all instances received the request; 1 an instance did not, or no such workload.")

    @Argument(help: "NAME, NAMESPACE/NAME or an instance ID.", completion: .workloads)
    var workload: String

    @OptionGroup var options: ReportOptions

    func makeOutput() throws -> CommandOutput {
        let instances = try Instance.instances(matching: workload, in: options.directories.paths)
        let results = AdminClient.send(instances.map { ($0.socket, .post("/shutdown")) })
        var outcomes = InstanceCommandResults(json: options.json)
        for (instance, result) in zip(instances, results) {
            switch result {
            case .success(let answer) where answer.isOK:
                outcomes.addSuccess(instance, OutcomeText("stopping", json: "is ending"))
            // Treat an instance that exited before it could answer as a success.
            case .failure(.gone):
                outcomes.addSuccess(instance, OutcomeText("already stopped", json: "has ended"))
            case .success(let answer):
                outcomes.addFailure(
                    instance,
                    "refused to stop: \(answer.text.isEmpty ? "status \(answer.status)" : answer.text)",
                    fix: "stop its launcher (process \(instance.report["launcher_pid"].integer ?? 0))")
            case .failure(let failure):
                outcomes.addFailure(
                    instance, failure.description,
                    fix: "stop its launcher (process \(instance.report["launcher_pid"].integer ?? 0))")
            }
        }
        return outcomes.commandOutput
    }
}
