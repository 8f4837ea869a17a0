import ArgumentParser
import Deployments
import HostClient
import HostSupport
import Primitives

struct IdentityRenew: Command {
    static let configuration = CommandConfiguration(
        commandName: "renew", abstract: "Renew a workload's certificate now, with new keys.",
        discussion: """
            Open flows are not interrupted. The workload also receives the domain's latest trust bundle. The \
            old key stays valid until its certificate expires.

            Exit codes: 0 renewed; 1 failed, or no such workload.
            """)

    @Argument(help: "NAME, NAMESPACE/NAME or an instance ID.", completion: .workloads)
    var workload: String

    @OptionGroup var options: ReportOptions

    func makeOutput() throws -> CommandOutput {
        let instances = try Instance.instances(matching: workload, in: options.directories.paths)
        var outcomes = InstanceCommandResults(json: options.json)
        for (instance, result) in zip(instances, SidecarCertificateRenewal.renewAndWait(instances)) {
            switch result {
            case .success(let report):
                let end = report["valid_until"].text ?? "?"
                outcomes.addSuccess(
                    instance,
                    OutcomeText(
                        "certificate renewed, valid until \(end)", json: "renewed, valid until \(end)"),
                    ["serial": report["serial"], "valid_until": .text(end), "bundle": report["bundle"]])
            case .failure(let failure):
                outcomes.addFailure(
                    instance, failure.text, fix: "the old certificate is still in use; see mesh check")
            }
        }
        return outcomes.commandOutput
    }
}
