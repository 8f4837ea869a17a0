// `mesh ps --wide`: what all hosts of the domain run, from any of them.

import Placement
import SidecarProtocol

struct WideList {
    let hosts: [DomainHosts.Host]
    /// What no host runs that answers.
    let waiting: [WaitingWork]
    let stopped: [WorkloadName]

    var text: String {
        var workloads = Table(["WORKLOAD", "HOST", "STATE"])
        for (slot, host, claim) in claims where slot.workload.namespace != "mesh" {
            workloads.add([slot.description, host.sheet.host, WideList.state(claim, host)])
        }
        for work in unclaimed {
            workloads.add([work.workload.description, work.home.isEmpty ? "-" : work.home, "waits"])
        }
        for name in stopped { workloads.add([name.description, "-", "stopped"]) }
        var machines = Table(["HOST", "STATE", ">RUNS", ">MEMORY", ">PROCESSORS", "LABELS"])
        for host in hosts {
            let sheet = host.sheet
            machines.add([
                sheet.host, host.isAlive ? sheet.duty.rawValue : "doesn't answer",
                "\(sheet.instanceCount)",
                "\(sheet.capacity.memory >> 20) MiB", "\(sheet.capacity.processors / 1000)",
                sheet.labels.sorted { $0.key < $1.key }.map { "\($0.key)=\($0.value)" }.joined(
                    separator: " "),
            ])
        }
        let scales = counts.map { name, count in
            Table.visible("\(name): \(count.number) instances: \(count.reason)") + "\n"
        }
        return (claims.isEmpty && waiting.isEmpty && stopped.isEmpty ? "" : workloads.text + "\n")
            + machines.text
            + (scales.isEmpty ? "" : "\n" + scales.joined())
            + (waiting.isEmpty ? "" : "\n" + waiting.map(\.text).joined())
    }

    /// Those that not even a silent host has in its list.
    private var unclaimed: [WaitingWork] {
        let claimed = Set(claims.map { $0.0.workload })
        return waiting.filter { !claimed.contains($0.workload) }
    }

    /// Of workloads whose number of instances goes by their work.
    private var counts: [(WorkloadName, HostSheet.Count)] {
        hosts.filter(\.isAlive).flatMap(\.sheet.counts).sorted { $0.key < $1.key }.map { ($0.key, $0.value) }
    }

    private var claims: [(Slot, DomainHosts.Host, HostSheet.Claim)] {
        hosts.flatMap { host in host.sheet.claims.map { ($0.key, host, $0.value) } }
            .sorted { ($0.0, $0.1.sheet.host) < ($1.0, $1.1.sheet.host) }
    }

    private static func state(_ claim: HostSheet.Claim, _ host: DomainHosts.Host) -> String {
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
                claims.map { slot, host, claim in
                    .object([
                        "workload": .text(slot.workload.description),
                        "instance": .number(Int(slot.number) + 1),
                        "host": .text(host.sheet.host), "state": .text(WideList.state(claim, host)),
                    ])
                }),
            "waiting": .list(waiting.map(\.json)),
            "stopped": .list(stopped.map { .text($0.description) }),
            "scales": .list(
                counts.map { name, count in
                    .object([
                        "workload": .text(name.description),
                        "instances": .number(Int(clamping: count.number)),
                        "reason": .text(count.reason),
                    ])
                }),
            "hosts": .list(
                hosts.map { host in
                    .object([
                        "host": .text(host.sheet.host), "answers": .bool(host.isAlive),
                        "duty": .text(host.sheet.duty.rawValue),
                        "memory": .number(Int(clamping: host.sheet.capacity.memory)),
                        "processors_milli": .number(Int(clamping: host.sheet.capacity.processors)),
                        "labels": .list(
                            host.sheet.labels.sorted { $0.key < $1.key }.map {
                                .text("\($0.key)=\($0.value)")
                            }),
                    ])
                }),
        ])
    }
}
