// Lists and stops the one-off runs of a project on all hosts.

import AgentLogic
import HostClient
import HostSupport
import Identity
import Orders
import Placement
import Primitives
import SystemIO
import Workloads

extension OneOffRunList {
    /// The total time for retrying the query, because a busy host may miss the short timeout of a single call.
    private static let timeoutMilliseconds: Int = 8_000

    /// Collects the namespace's one-off runs from all hosts, except those that are known to be unreachable or run an earlier
    /// release. A host without an operator key (its key for deploying) collects only its own runs.
    package init(in namespace: String, _ domain: DomainHosts?, _ paths: MeshPaths) throws {
        self.init()
        all = OneOffRunRegistry(paths).runs(in: namespace)
        guard let domain, domain.key != nil else { return }
        let here: String = try domain.placedWorkloads().host
        silentHosts = Set(
            try domain.allHosts().filter(\.isAlive).map(\.hostStatus).filter {
                $0.host != here && $0.details.generation >= HostStatus.Details.runsGeneration
            }.map(\.host))
        let deadline: Int = MonotonicTime.millisecondsExcludingSuspend() + OneOffRunList.timeoutMilliseconds
        while !silentHosts.isEmpty, MonotonicTime.millisecondsExcludingSuspend() < deadline {
            let calls = try ConcurrentHostQueryClient(silentHosts.sorted(), paths)
            for (host, answer) in calls.queryAllHosts({ _ in
                OneOffRunRegistry.makeListOrStopQuery(namespace: namespace)
            }) {
                silentHosts.remove(host)
                for var run in answer.list.compactMap(OneOffRun.init) {
                    run.host = host
                    all.append(run)
                }
            }
        }
    }

    static func stopOnTheirHosts(_ runs: [OneOffRun], timeout: MonotonicTime.Duration, paths: MeshPaths)
        throws(CommandError)
    {
        let milliseconds = Int(clamping: timeout.milliseconds)
        for (host, own) in Dictionary(grouping: runs, by: \.host) {
            let (namespace, ids): (String, [String]) = (own[0].workload.namespace, own.map(\.id))
            guard let host else {
                try OneOffRunRegistry(paths).stopRuns(ids, in: namespace, timeoutMilliseconds: milliseconds)
                continue
            }
            try CommandError.withHostPrefix(host) {
                let link = try AuthenticatedHostConnection(to: host, paths)
                let query: HostToHostQuery = OneOffRunRegistry.makeListOrStopQuery(
                    namespace: namespace, stopping: ids, timeoutMilliseconds: milliseconds)
                try link.send(.query(query.encoded))
                _ = try link.receiveBytesResponse(
                    within: milliseconds / 1_000 + AuthenticatedHostConnection.silenceSeconds)
                _ = try link.receiveResponse()
            }
        }
    }
}
