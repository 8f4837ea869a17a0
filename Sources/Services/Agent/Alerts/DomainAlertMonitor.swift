// Detects the problems that need an alert and that take the agent's knowledge of all hosts to find. The agent writes them to a
// file, which the runner process reads.

import AgentLogic
import HostClient
import HostSupport
import Orders
import Placement
import Primitives
import SystemIO
import Workloads

struct DomainAlertMonitor {
    private static let intervalMilliseconds = 10_000
    private var nextLookAt = 0

    /// Writes the current problems to the file, at most every 10 s. The texts omit the problems' causes, which may name a user's files.
    mutating func writeAlertConditions(
        _ groups: [VolumeGroup], _ view: VolumePlacementView, _ domain: DomainHosts
    )
        throws
    {
        guard MonotonicTime.millisecondsExcludingSuspend() >= nextLookAt,
            let own = view.status(of: view.list.host)
        else { return }
        nextLookAt = MonotonicTime.millisecondsExcludingSuspend() + DomainAlertMonitor.intervalMilliseconds
        var troubles: [AlertCondition] = []
        // Only one host raises the alerts for services that are waiting to run, so that each is reported once. The first live
        // host whose release reports volume histories (`lineages`) does so.
        if view.hosts.first(where: { $0.isAlive && $0.hostStatus.details.lineages != nil })?.hostStatus.host
            == own.host
        {
            troubles += try WaitingWorkload.all(domain).map {
                AlertCondition(
                    .waiting, "\($0.workload)", on: "",
                    "not running on any host; see mesh ps for the reason and the fix")
            }
        }
        troubles += SplitHomeVolume.conflicts(in: view.list.works).filter { $0.hosts.contains(own.host) }
            .map {
                AlertCondition(
                    .severalHomes, $0.volume, on: "",
                    "its services write to different data on \($0.hosts.joined(separator: " and ")); see mesh check"
                )
            }
        let protected: [VolumeGroup] = groups.filter { $0.home == own.host && $0.copies > 1 }
        for line in protected.isEmpty ? [] : HostLossForecast(losing: own, protected, view).lines {
            guard let unmet = line.unmet else { continue }
            troubles.append(
                AlertCondition(
                    unmet == .takeover ? .takeover : .copy, "\(line.workload)", on: "",
                    "not protected as configured against the loss of \(own.host); see mesh check"))
        }
        StoredAlerts.writeAlertConditions(
            troubles, to: domain.runner.paths.domainTroublesFile, domain.runner.paths)
    }
}
