// The outcome of a command for each workload, as lines or as JSON.

import HostClient
import HostSupport
import Identity
import Orders
import Placement
import Workloads

package struct ManagedOutcomes {
    /// User workloads that are in mesh's reserved namespace, and so aren't hidden from the output. See `ReservedNamespace`.
    package var intruders: Set<WorkloadName> = []
    private(set) var failed: Set<WorkloadName> = []
    /// The operations of a plan that is previewed rather than executed.
    var operations: [JSON]?
    private var lines: [String] = []
    private var failures: [String] = []
    private var members: [JSON] = []
    private var alerts: [JSON.Member] = []

    package init() {}

    package mutating func add(alerts outcome: String) {
        lines.append("alerts: \(Table.visible(outcome))\n")
        alerts = [JSON.Member(key: "alerts", value: .text(outcome))]
    }

    /// Records a successful outcome. mesh's internal workloads are skipped, because they serve other workloads and are reported
    /// only if they fail.
    package mutating func add(_ workload: WorkloadName, _ outcome: String, on hosts: [String] = []) {
        guard !workload.isHidden(besides: intruders) else { return }
        lines.append("\(workload): \(Table.visible(outcome))\n")
        members.append(
            .object([
                "workload": .text(workload.description), "done": .bool(true), "outcome": .text(outcome),
                "hosts": .list(hosts.map { .text($0) }),
            ]))
    }

    package mutating func add(
        _ workload: WorkloadName, _ outcome: DomainHosts.Outcome, _ hosts: DomainHosts, prefix: String = ""
    ) {
        switch outcome {
        case .failed(let why, let fix): fail(workload, why, fix: fix)
        case .runs(let instances):
            let state =
                if instances.isEmpty {
                    "has no instances to run"
                } else if instances.contains(where: {
                    $0.claim.signs.contains(.ended) && $0.claim.standing != .ready
                }) {
                    "was started, but exited with an error; see mesh logs \(workload)"
                } else if hosts.scope == .domain {
                    "runs on \(instances.hosts.joined(separator: ", "))"
                } else if instances.allSatisfy({ $0.claim.signs.contains(.succeeded) }) {
                    "has run, and ended with exit code 0"
                } else {
                    "runs"
                }
            add(workload, prefix + state, on: instances.hosts)
        }
    }

    package mutating func fail(_ workload: WorkloadName, _ what: String, fix: String) {
        failed.insert(workload)
        failures.append("mesh: \(workload) \(Table.visible(what))\(fix.isEmpty ? "" : "; ")\(fix)\n")
        members.append(
            .object([
                "workload": .text(workload.description), "done": .bool(false), "error": .text(what),
                "fix": .text(fix),
            ]))
    }

    package func answer(json: Bool) -> CommandOutput {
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
