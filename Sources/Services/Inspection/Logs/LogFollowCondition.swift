// Decides whether `mesh logs -f` keeps waiting while no log is being written. Waiting is useful while a managed workload is
// restarting or moving to another host.

import AgentLogic
import HostClient
import HostSupport
import Identity
import Orders
import Placement
import Primitives
import SystemIO
import Workloads

struct LogFollowCondition {
    private let selection: LogSelection
    private let paths: MeshPaths
    private let isActive: Bool
    private var last: (answer: Bool, at: Int) = (false, .min)

    init(_ selection: LogSelection, _ paths: MeshPaths, isActive: Bool) {
        self.selection = selection
        self.paths = paths
        self.isActive = isActive
    }

    mutating func shouldKeepFollowing() -> Bool {
        guard isActive else { return false }
        if MonotonicTime.millisecondsExcludingSuspend() > last.at + 1_000 {
            let isKept = (try? hasActiveManagedWorkload()) ?? last.answer
            last = (isKept, MonotonicTime.millisecondsExcludingSuspend())
        }
        return last.answer
    }

    private func hasActiveManagedWorkload() throws -> Bool {
        guard let runner = try RunnerClient(paths) else { return last.answer }
        let domain = try DomainHosts(runner)
        let told =
            try domain?.allHosts().flatMap { $0.hostStatus.details.instances ?? [] }.map {
                $0.makeManagedWorkloadRow(at: KeyFiles.nowInWholeSeconds())
            }
            ?? []
        let rows = Dictionary(grouping: try runner.listInstances() + told, by: \.workload)
        let wanted = try domain?.placedWorkloads().works.filter(\.shouldRun).map(\.workload) ?? []
        return (wanted + rows.keys).filter { selection.matches($0.description) }.contains { name in
            rows[name]?.contains { $0.nextRun != nil || $0.state != .ended && $0.state != .stopped } ?? true
        }
    }
}
