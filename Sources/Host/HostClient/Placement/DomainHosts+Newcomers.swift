// Waits for hosts that have just joined. Their nodes are connected when `mesh join` returns, but their first statuses arrive later.

import AgentLogic
import HostSupport
import Identity
import Orders
import Placement
import Primitives
import SidecarProtocol
import SystemIO
import Workloads

extension DomainHosts {
    /// Waits up to 30 s until each newly joined host that may run workloads has reported its status. A command can then take all
    /// hosts and their deployments into account.
    package func waitForNewHosts() throws(CommandError) {
        guard scope == .domain else { return }
        let begin = MonotonicTime.millisecondsExcludingSuspend()
        var isTold = false
        // Poll, because only the node knows which hosts are new, and it doesn't report changes.
        try runner.wait(
            deadline: begin + DomainHosts.beginningMilliseconds,
            recheckMilliseconds: RunnerClient.clockRecheck
        ) { () throws(CommandError) in
            let names = try newHostsWithoutStatus()
            if names.isEmpty { return true }
            let duration = MonotonicTime.millisecondsExcludingSuspend() - begin
            if duration > DomainHosts.silentMilliseconds, !isTold {
                isTold = true
                UserNotices.send(
                    "mesh: waiting for the first status report from \(names.joined(separator: ", "))\n")
            }
            return false
        }
    }

    /// Returns whether a newly joined host has yet to give its final answer in `answers` about running the workload. A new host
    /// reports its status late, and then briefly lacks the key to decrypt the deployment order.
    func isAwaitingNewHostReport(_ answers: [HostPlacementDiagnosis]) -> Bool {
        let heard = answers.filter { $0.refusal?.kind != .obstacle }.map(\.host)
        return recentlyJoinedHosts().contains { !heard.contains($0) }
    }

    private func newHostsWithoutStatus() throws(CommandError) -> [String] {
        let heard = try allHosts().map(\.hostStatus.host)
        let silent = recentlyJoinedHosts().filter { !heard.contains($0) }
        guard !silent.isEmpty else { return [] }
        let givenUp = try placedWorkloads().formerStatuses.map(\.host)
        let known = KnownHosts.savedHostsOrEmpty(runner.paths)
        return silent.filter { host in
            // `names` are the workload names that the host may run, and are empty until the host's first announcement. For the
            // host that created the domain, the only entry is `*/*`.
            let names = known[host]?.names ?? []
            return !givenUp.contains(host)
                && (names.allSatisfy { $0 == .everything }
                    || DomainHosts.isEligibleForDomainScheduling(permittedNames: names))
        }
    }

    /// Returns the connected hosts that this host first saw within the last 30 s. On a host that has just joined, these are all
    /// connected hosts.
    private func recentlyJoinedHosts() -> [String] {
        let now = Int64(WallTime.currentSeconds()) * 1_000
        return otherHosts().filter { host in
            host.isHere && abs(now - host.firstSeen.milliseconds) < DomainHosts.beginningMilliseconds
        }.map(\.name)
    }
}
