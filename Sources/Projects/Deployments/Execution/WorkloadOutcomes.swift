// The outcome of a command for each workload, as lines or as JSON.

import HostClient
import HostSupport
import Identity
import Orders
import Placement
import Primitives
import Workloads

package struct WorkloadOutcomes {
    /// Workloads that the user has deployed in the namespace reserved for mesh (see `ReservedNamespaceChecks`). The output shows
    /// these workloads, although it hides mesh's internal workloads in that namespace.
    package var intruders: Set<WorkloadName> = []
    private(set) var failed: Set<WorkloadName> = []
    /// The operations of a plan that is previewed rather than executed.
    var operations: [JSON]?
    private var lines: [String] = []
    private var failures: [String] = []
    private var members: [JSON] = []
    private var alerts: [JSON.Member] = []

    package init() {}

    package mutating func addAlertsOutcome(_ outcome: OutcomeText) {
        lines.append("alerts: \(Table.sanitized(outcome.text))\n")
        alerts = [JSON.Member(key: "alerts", value: .text(outcome.json))]
    }

    /// Records a successful outcome. mesh's internal workloads are skipped, because they serve other workloads and are reported
    /// only if they fail.
    package mutating func add(_ workload: WorkloadName, _ outcome: OutcomeText, on hosts: [String] = []) {
        guard !workload.isHiddenSystemWorkload(userWorkloads: intruders) else { return }
        lines.append("\(workload): \(Table.sanitized(outcome.text))\n")
        members.append(
            .object([
                "workload": .text(workload.description), "done": .bool(true), "outcome": .text(outcome.json),
                "hosts": .list(hosts.map { .text($0) }),
            ]))
    }

    package mutating func addDeploymentOutcome(
        of workload: WorkloadName, _ outcome: DomainHosts.DeploymentOutcome, hosts: DomainHosts,
        after change: OutcomeText? = nil
    ) {
        switch outcome {
        case .failed(let why, let fix): addFailure(workload, why, fix: fix)
        case .runs(let instances):
            let names: String = instances.hosts.joined(separator: ", ")
            let state: OutcomeText =
                if instances.isEmpty {
                    OutcomeText("applied with 0 instances", json: "has no instances to run")
                } else if instances.contains(where: {
                    $0.claim.flags.contains(.ended) && $0.claim.standing != .ready
                }) {
                    "was started, but exited with an error; see mesh logs \(workload)"
                } else if hosts.scope == .domain {
                    OutcomeText("running on \(names)", json: "runs on \(names)")
                } else if instances.allSatisfy({ $0.claim.flags.contains(.succeeded) }) {
                    OutcomeText("completed with exit code 0", json: "has run, and ended with exit code 0")
                } else {
                    OutcomeText.running
                }
            add(workload, change?.followed(by: state) ?? state, on: instances.hosts)
        }
    }

    package mutating func addFailure(_ workload: WorkloadName, _ what: String, fix: String) {
        failed.insert(workload)
        failures.append("mesh: \(workload) \(Table.sanitized(what))\(fix.isEmpty ? "" : "; ")\(fix)\n")
        members.append(
            .object([
                "workload": .text(workload.description), "done": .bool(false), "error": .text(what),
                "fix": .text(fix),
            ]))
    }

    package func output(json: Bool) -> CommandOutput {
        let exitCode: Int32 = failures.isEmpty ? 0 : 1
        let others: [JSON.Member] =
            alerts + (operations.map { [JSON.Member(key: "operations", value: .list($0))] } ?? [])
        return json
            ? CommandOutput(
                text: "\(JSON.object([.init(key: "workloads", value: .list(members))] + others))\n",
                exitCode: exitCode)
            : CommandOutput(text: lines.joined(), exitCode: exitCode, warning: failures.joined())
    }
}
