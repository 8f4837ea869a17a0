// Moves workloads away from the host that stores their data. Also formats the errors of `HomeHostSelector`, which picks the new host.

import AgentLogic
import HostClient
import HostSupport
import Identity
import Orders
import Placement
import Workloads

package enum HomeHostDrainer {
    /// Moves the workloads that are tied to `host`, their home host, to other hosts. A workload stays if no other host can take it.
    ///
    /// - Parameter namespaces: the projects to skip. Their data stays on `host`.
    /// - Returns: an error message for each move that has failed.
    package static func moveWorkloads(
        offHomeHost host: String, excludingNamespaces namespaces: Set<String> = [], hosts: DomainHosts
    )
        throws -> [String]
    {
        let failures = try VolumeGroupMover.moveVolumeGroups(
            offHost: host, excludingNamespaces: namespaces, hosts: hosts)
        for name in try HostStatusLookup.assignedWorkloads(of: host, hosts) {
            try hosts.changeDeploymentOrders([name]) { order in
                guard case .run(var spec, let isStopped, let turn) = order.subject,
                    spec.placement.home == host,
                    spec.volumes.isEmpty, !spec.mounts.contains(where: \.pinsWorkloadToHost),
                    let home = try? HomeHostSelector(hosts.fetchDomainVolumeView()).chooseHost(
                        for: SharedHomeHostGroup([spec]), previousHome: host, excluding: [host]),
                    home != host
                else { return nil }
                spec.placement.home = home
                return .run(spec, isStopped: isStopped, turn: turn)
            }
        }
        return failures
    }
}

extension HomeHostSelector.SelectionError {
    package func commandError(for spec: WorkloadSpec) -> CommandError {
        let name: WorkloadName = spec.workload
        let volume: String = spec.volumes.first ?? ""
        switch self {
        case .runsAlone(let host):
            return CommandError(
                "\(name) must never run twice, and \(host) has its own local deployment of it",
                fix: "remove it on that host first: mesh rm \(name)")
        case .fixedMount(let host):
            return CommandError(
                "\(name) has a mount that stays on \(host), and volumes on another host",
                fix: "move them to one host first: mesh volume move \(volume) \(host)")
        case .severalHomes(let homes):
            let other = homes.first { $0.host != homes[0].host } ?? homes[0]
            return CommandError(
                "\(name) needs volumes on different hosts: "
                    + homes.map { "\($0.volume) is on \($0.host)" }.joined(separator: ", "),
                fix:
                    "move them to one host first, with mesh volume move \(other.volume) "
                    + "\(homes[0].host) or with hosts:"
            )
        case .minority(let living, let count, let holder?):
            return CommandError(
                "only \(living) of \(count) hosts are reachable, "
                    + "and \(holder) may already be running \(name) from its copy of the data",
                fix:
                    "apply again when more hosts are reachable, or declare them off: "
                    + "mesh hosts drain \(holder) --off"
            )
        case .minority(let living, let count, nil):
            return CommandError(
                "\(name) must never run twice, and only \(living) of \(count) hosts are reachable",
                fix: "apply again when more hosts are reachable, or remove lost hosts with mesh hosts remove"
            )
        case .newestIsCopy(let held, let host):
            return CommandError(
                "the newest data of \(name) is a copy on \(host), which is \(held.ageText) old",
                fix:
                    "on that host, use it with mesh volume restore \(held.volumes[0]), "
                    + "or discard it with mesh volume remove"
            )
        case .barredData(let host):
            return CommandError(
                "the data of \(name) is on \(host), but its file excludes that host",
                fix:
                    "allow that host, move the data with mesh volume move \(volume) HOST, "
                    + "then change the file"
            )
        case .split(let split): return split.error
        case .noCommonHost(let members, let volumes, let host):
            let subject: String =
                "\(members.map(\.description).joined(separator: ", ")) share \(volumes.joined(separator: ", "))"
            return CommandError(
                "\(subject), so they must run on the same host, but "
                    + (host.map { "their data is tied to \($0), where not all of them may run" }
                        ?? "no host may run all of them"),
                fix: "let them all run on \(host ?? "one host") in their files, or give each its own volume")
        case .noHost:
            return CommandError(
                "no host is eligible to run \(name)",
                fix: "see mesh ps --wide, and the file's hosts"
                    + (spec.placement.data.sync.isEnabled
                        ? "; sync needs access to /dev/fuse (as root: modprobe fuse && chmod 666 /dev/fuse)"
                        : ""))
        }
    }
}
