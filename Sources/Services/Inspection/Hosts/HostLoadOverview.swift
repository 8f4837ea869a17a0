// How the domain's instances are distributed over its live hosts, for `mesh hosts`.

import AgentLogic
import HostClient
import Identity
import Placement
import Workloads

struct HostLoadOverview {
    /// The statuses of the live hosts; empty if this host doesn't take part in scheduling.
    private let statuses: [HostStatus]
    /// The hosts whose heartbeats have stopped. The node may still list them as connected, because its sessions take far longer
    /// to time out.
    let silent: Set<String>

    init(_ paths: MeshPaths) {
        let hosts: [HostStatusAndLiveness] = (try? DomainHosts.connectIfRunning(paths)?.allHosts()) ?? []
        statuses = hosts.filter(\.isAlive).map(\.hostStatus)
        silent = Set(hosts.filter { !$0.isAlive }.map(\.hostStatus.host))
    }

    func instanceCount(on host: String) -> Int? { status(of: host)?.instanceCount }

    /// Returns the cause of a host's resource pressure, or nil unless the pressure is acute.
    func acuteResourcePressure(on host: String) -> HostResourcePressure.Cause? {
        status(of: host)?.details.pressure.flatMap { $0.isAcute ? $0.cause : nil }
    }

    /// Returns a host's instance count and condition, such as `3`, `0, drained` or `1, disk nearly full`.
    func instanceCountAndCondition(of host: String) -> String {
        guard let status = status(of: host) else { return "-" }
        let trouble = acuteResourcePressure(on: host).map {
            $0 == .disk ? "disk nearly full" : "memory under pressure"
        }
        return ["\(status.instanceCount)", status.duty == .open ? nil : status.duty.rawValue, trouble]
            .compactMap { $0 }.joined(separator: ", ")
    }

    private func status(of host: String) -> HostStatus? { statuses.first { $0.host == host } }
}

extension HostStatus {
    /// The number of instances assigned to the host, excluding those of mesh's internal workloads.
    package var instanceCount: Int { assignments.keys.count { $0.workload.namespace != "mesh" } }
}
