// This host's instances in its status, for `mesh ps` on other hosts.

import Identity
import Placement
import Primitives
import SystemIO
import Workloads

extension Runner {
    func showInstances(_ placing: Placing, at now: MonotonicTime) {
        let shown = placing.facts.details.instances
        let former = Dictionary((shown ?? []).map { ($0.slot, $0) }) { $1 }
        let wall = WallTime.current()
        let entries = supervisor.kept.values.filter {
            !$0.isForgotten && !IdentityPattern.meshOwn.matches($0.slot.workload)
        }
        let instances = entries.sorted { $0.slot < $1.slot }.prefix(Limits.shownInstancesMaximum).map {
            entry in
            var report = entry.report(at: now)
            report.lastEnd = entry.lastEnd?.withoutOutput ?? ""
            if report.state != .stopped { report.nextRun = timetable.next(of: report.workload) }
            return InstanceStatus(report, at: wall, after: former[entry.slot])
        }
        if instances != shown {
            placing.facts.details.instances = instances
            placing.isOutdated = true
        }
    }
}

extension ProcessEnd {
    /// Without the output of the program and of its health check.
    fileprivate var withoutOutput: String {
        switch self {
        case .exited(let code, _): ProcessEnd.exited(code: code, said: "").text
        case .unhealthy: "ended as unhealthy"
        case .killed, .unseen, .notStarted, .exceeded, .expired, .lost: text
        }
    }
}

extension Limits {
    /// The most instances shown in one host's status. For further ones, other hosts know only the assignments.
    static let shownInstancesMaximum = 500
}
