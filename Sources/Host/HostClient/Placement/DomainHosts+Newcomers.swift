// Hosts that have just joined. Their nodes are connected when `mesh join` returns, and their first statuses follow later.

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
    /// Waits for the first status of each new host that may run workloads, so that a command decides with all hosts and their orders.
    package func waitForNewHosts() throws(CommandError) {
        guard scope == .domain else { return }
        let begin = MonotonicTime.awakeMilliseconds()
        var isTold = false
        // The node knows which hosts are new, and doesn't report changes.
        try runner.wait(
            deadline: begin + DomainHosts.beginningMilliseconds, recheck: RunnerClient.clockRecheck
        ) { () throws(CommandError) in
            let names = try silentNewHosts()
            if names.isEmpty { return true }
            let duration = MonotonicTime.awakeMilliseconds() - begin
            if duration > DomainHosts.silentMilliseconds, !isTold {
                isTold = true
                Notices.send(
                    "mesh: waiting for the first status of \(names.joined(separator: ", "))\n")
            }
            return false
        }
    }

    /// Whether a host that has just joined has no final answer yet. It sends its first status late, and then lacks the order's key
    /// for a moment.
    func awaitsNewHost(_ answers: [HostAnswer]) -> Bool {
        let heard = answers.filter { $0.refusal?.kind != .obstacle }.map(\.host)
        return newHosts().contains { !heard.contains($0) }
    }

    private func silentNewHosts() throws(CommandError) -> [String] {
        let heard = try all().map(\.hostStatus.host)
        let silent = newHosts().filter { !heard.contains($0) }
        guard !silent.isEmpty else { return [] }
        let givenUp = try placed().formerStatuses.map(\.host)
        let known = KnownHosts.saved(runner.paths)
        return silent.filter { host in
            // The names come with a host's first announcement. The domain's first host has `*/*` alone.
            let names = known[host]?.names ?? []
            return !givenUp.contains(host)
                && (names.allSatisfy { $0 == .everything } || DomainHosts.couldTakePart(running: names))
        }
    }

    /// To a host that has just joined, all others are new.
    private func newHosts() -> [String] {
        let now = Int64(WallTime.currentSeconds()) * 1_000
        return otherHosts().filter { host in
            host.isHere && abs(now - host.firstSeen.milliseconds) < DomainHosts.beginningMilliseconds
        }.map(\.name)
    }
}
