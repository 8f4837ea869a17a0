// How the domain's work is spread over its living hosts, for `mesh hosts`.

import AgentLogic
import HostClient
import Identity
import Placement
import Workloads

struct HostBalance {
    /// Empty where this host takes no part in placing work.
    private let statuses: [HostStatus]
    /// The hosts whose heartbeats have stopped. Their nodes' sessions take far longer to end.
    let silent: Set<String>

    init(_ paths: MeshPaths) {
        let hosts: [ViewedHost] = (try? DomainHosts.running(paths)?.all()) ?? []
        statuses = hosts.filter(\.isAlive).map(\.hostStatus)
        silent = Set(hosts.filter { !$0.isAlive }.map(\.hostStatus.host))
    }

    func instances(on host: String) -> Int? { status(of: host)?.instanceCount }

    /// Nil unless it is acute.
    func pressure(on host: String) -> HostPressure.Cause? {
        status(of: host)?.details.pressure.flatMap { $0.isAcute ? $0.cause : nil }
    }

    /// `3`, `0, drained`, `1, disk nearly full`.
    func text(of host: String) -> String {
        guard let status = status(of: host) else { return "-" }
        let trouble = pressure(on: host).map { $0 == .disk ? "disk nearly full" : "memory under pressure" }
        return ["\(status.instanceCount)", status.duty == .open ? nil : status.duty.rawValue, trouble]
            .compactMap { $0 }.joined(separator: ", ")
    }

    private func status(of host: String) -> HostStatus? { statuses.first { $0.host == host } }
}

extension HostStatus {
    /// The number of instances, without mesh's own.
    package var instanceCount: Int { assignments.keys.count { $0.workload.namespace != "mesh" } }
}
