// Explains a workload's placement for `mesh why`, with each host's reason for running or not running it.

import AgentLogic
import HostClient
import HostSupport
import Identity
import Placement
import Workloads

struct PlacementExplanation {
    private let name: WorkloadName
    private let opinions: [DomainHosts.HostPlacementExplanation]
    private let waiting: [WaitingWorkload]
    private var takeover: TakeoverReport?
    private var sync: SyncReport?
    /// A description of the last automatic failover of the workload's volumes to another host.
    private var lastTakeover: String?

    /// Returns nil unless this host's runner is running in a domain, and `text` resolves to one workload of that domain.
    init?(_ text: String, _ paths: MeshPaths) throws(CommandError) {
        guard let hosts = DomainHosts.connectIfRunning(paths), let name = try hosts.resolveWorkloadName(text)
        else {
            return nil
        }
        self.name = name
        opinions = try hosts.hostExplanations(of: name)
        waiting = try WaitingWorkload.all(hosts, of: name)
        guard let group = try hosts.volumeGroups().first(where: { $0.workloads.contains(name.description) })
        else {
            return
        }
        takeover = try TakeoverReport(group, hosts)
        let home = try hosts.allHosts().first { $0.hostStatus.host == group.home }?.hostStatus
        lastTakeover = home?.details.volumeRecord(of: group.volumes[0])?.takeover?.takeoverDescription(
            on: group.home, in: group)
        sync = SyncReport(group, try hosts.fetchDomainVolumeView())
    }

    var text: String {
        opinions.map { Table.sanitized("\(name): \($0.host) \($0.says)") + "\n" }.joined()
            + [lastTakeover, sync?.line, waiting.isEmpty ? takeover?.line : nil].compactMap { $0 }
            .map { Table.sanitized("\(name): \($0)") + "\n" }.joined() + waiting.map(\.text).joined()
    }

    var jsonMembers: [JSON.Member] {
        let hosts = opinions.map { JSON.object(["host": .text($0.host), "says": .text($0.says)]) }
        return [
            .init(key: "hosts", value: .list(hosts)), .init(key: "takeover", value: takeover?.json ?? .null),
        ]
    }
}
