// Moves workloads off their home, and words the refusals of `HomeChoice`.

import AgentLogic
import HostClient
import HostSupport
import Identity
import Placement
import Workloads

package enum ExclusiveHome {
    /// Moves the workloads whose home is `host` to other hosts. Workloads that no other host can take stay.
    ///
    /// - Returns: a line for each move that has failed.
    package static func empty(_ host: String, _ hosts: DomainHosts) throws -> [String] {
        let failures = try GroupMove.empty(host, hosts)
        for name in try HostDuty.claims(of: host, hosts) {
            guard let order = try hosts.order(of: name),
                case .run(var spec, let isStopped, let turn) = order.subject, spec.placement.home == host,
                spec.volumes.isEmpty, !spec.mounts.contains(where: \.isFixed),
                let home = try? HomeChoice(hosts.volumeView()).choose(
                    for: HomeGroup([spec]), after: host, but: [host]),
                home != host
            else { continue }
            spec.placement.home = home
            try hosts.send(.run(spec, isStopped: isStopped, turn: turn))
        }
        return failures
    }
}

extension HomeChoice.Refusal {
    package func wording(for spec: WorkloadSpec) -> CommandError {
        let name: WorkloadName = spec.workload
        let volume: String = spec.volumes.first ?? ""
        switch self {
        case .runsAlone(let host):
            return CommandError(
                "\(name) must never run twice, and \(host) keeps one for itself alone",
                fix: "end that first, there: mesh rm \(name)")
        case .fixedMount(let host):
            return CommandError(
                "\(name) has a mount that stays on \(host), and volumes on another host",
                fix: "bring them together first, by mesh volume move \(volume) \(host)")
        case .severalHomes(let homes):
            let other = homes.first { $0.host != homes[0].host } ?? homes[0]
            return CommandError(
                "\(name) needs volumes of several hosts: "
                    + homes.map { "\($0.volume) is on \($0.host)" }.joined(separator: ", "),
                fix:
                    "bring them together first, by mesh volume move \(other.volume) \(homes[0].host) or by hosts:"
            )
        case .minority(let living, let count, let holder?):
            return CommandError(
                "only \(living) of \(count) hosts answer, and \(holder) may have gone on with its copy of \(name)'s data",
                fix:
                    "apply it again once more of them do, or say which are off: mesh hosts drain \(holder) --off"
            )
        case .minority(let living, let count, nil):
            return CommandError(
                "\(name) must never run twice, and only \(living) of \(count) hosts answer",
                fix: "apply it again once more of them do, or remove those that are gone by mesh hosts remove"
            )
        case .newestIsCopy(let held, let host):
            return CommandError(
                "the newest data of \(name) is a copy on \(host), which is \(held.age) old",
                fix:
                    "use it there by mesh volume restore \(held.volumes[0]), or discard it by mesh volume remove"
            )
        case .barredData(let host):
            return CommandError(
                "the data of \(name) is on \(host), where its file doesn't let it run",
                fix:
                    "let it, take the data along by mesh volume move \(volume) HOST, and change the file then"
            )
        case .split(let split): return split.error
        case .noCommonHost(let members, let volumes, let host):
            let subject: String =
                "\(members.map(\.description).joined(separator: ", ")) share \(volumes.joined(separator: ", "))"
            return CommandError(
                "\(subject), and so need one host, but "
                    + (host.map { "their data is tied to \($0), where not all of them may run" }
                        ?? "no host may run all of them"),
                fix: "let them all run on \(host ?? "one host") in their files, or give each its own volume")
        case .noHost:
            return CommandError("no host may have \(name)", fix: "see mesh ps --wide, and the file's hosts")
        }
    }
}
