// Formats `mesh ps --wide`, which shows on any host what all hosts of the domain run.

import AgentLogic
import Deployments
import HostClient
import HostSupport
import Identity
import Inspection
import Placement
import Workloads

struct DomainWorkloadsOverview {
    let hosts: [DomainHosts.Host]
    /// The workloads that should run, but that no responding host runs or that are blocked on the host that has their data.
    let waiting: [WaitingWorkload]
    let stopped: [WorkloadName]
    /// User workloads that are in mesh's reserved namespace, and so aren't hidden from the output. See `ReservedNamespaceChecks`.
    var intruders: Set<WorkloadName> = []

    var text: String {
        var workloads = Table(["WORKLOAD", "HOST", "STATE"])
        for (slot, host, claim) in assignments
        where !slot.workload.isHiddenSystemWorkload(userWorkloads: intruders) {
            workloads.addRow([
                slot.description, host.hostStatus.host,
                DomainWorkloadsOverview.assignmentStateText(claim, on: host),
            ])
        }
        for work in unassignedWorkloads {
            workloads.addRow([work.workload.description, work.home.isEmpty ? "-" : work.home, "waits"])
        }
        for name in stopped { workloads.addRow([name.description, "-", "stopped"]) }
        var machines = Table(["HOST", "STATE", ">RUNS", ">MEMORY", ">PROCESSORS", "LABELS"])
        for host in hosts {
            let hostStatus = host.hostStatus
            machines.addRow([
                hostStatus.host, host.isAlive ? hostStatus.duty.rawValue : "doesn't answer",
                "\(hostStatus.instanceCount)",
                "\(hostStatus.capacity.memory >> 20) MiB", "\(hostStatus.capacity.processors / 1000)",
                hostStatus.labels.sorted { $0.key < $1.key }.map { "\($0.key)=\($0.value)" }.joined(
                    separator: " "),
            ])
        }
        let scales = autoscaledCounts.map { name, count in
            Table.sanitized("\(name): \(count.number) instances: \(count.reason)") + "\n"
        }
        return (assignments.isEmpty && waiting.isEmpty && stopped.isEmpty ? "" : workloads.text + "\n")
            + machines.text
            + (scales.isEmpty ? "" : "\n" + scales.joined())
            + (waiting.isEmpty ? "" : "\n" + waiting.map(\.text).joined())
    }

    /// The workloads in `waiting` that aren't assigned to any host, not even to an unresponsive host.
    private var unassignedWorkloads: [WaitingWorkload] {
        let claimed = Set(assignments.map { $0.0.workload })
        return waiting.filter { !claimed.contains($0.workload) }
    }

    /// The instance counts of workloads that scale with their load.
    private var autoscaledCounts: [(WorkloadName, HostStatus.DesiredInstanceCount)] {
        hosts.filter(\.isAlive).flatMap(\.hostStatus.counts).sorted { $0.key < $1.key }.map {
            ($0.key, $0.value)
        }
    }

    private var assignments: [(Slot, DomainHosts.Host, HostStatus.InstanceAssignment)] {
        hosts.flatMap { host in host.hostStatus.assignments.map { ($0.key, host, $0.value) } }
            .sorted { ($0.0, $0.1.hostStatus.host) < ($1.0, $1.1.hostStatus.host) }
    }

    private static func assignmentStateText(_ claim: HostStatus.InstanceAssignment, on host: DomainHosts.Host)
        -> String
    {
        guard host.isAlive else { return "host doesn't answer" }
        return switch claim.standing {
        case .starting: "starting"
        case .ready, .leaving: "running"
        case .ending: "ending"
        case .completed: "completed"
        }
    }

    var json: JSON {
        .object([
            "placed": .list(
                assignments.map { slot, host, claim in
                    .object([
                        "workload": .text(slot.workload.description),
                        "instance": .number(Int(slot.number) + 1),
                        "host": .text(host.hostStatus.host),
                        "state": .text(DomainWorkloadsOverview.assignmentStateText(claim, on: host)),
                    ])
                }),
            "waiting": .list(waiting.map(\.json)),
            "stopped": .list(stopped.map { .text($0.description) }),
            "scales": .list(
                autoscaledCounts.map { name, count in
                    .object([
                        "workload": .text(name.description),
                        "instances": .number(Int(clamping: count.number)),
                        "reason": .text(count.reason),
                    ])
                }),
            "hosts": .list(
                hosts.map { host in
                    .object([
                        "host": .text(host.hostStatus.host), "answers": .bool(host.isAlive),
                        "duty": .text(host.hostStatus.duty.rawValue),
                        "memory": .number(Int(clamping: host.hostStatus.capacity.memory)),
                        "processors_milli": .number(Int(clamping: host.hostStatus.capacity.processors)),
                        "labels": .list(
                            host.hostStatus.labels.sorted { $0.key < $1.key }.map {
                                .text("\($0.key)=\($0.value)")
                            }),
                    ])
                }),
        ])
    }
}
