// The findings of `mesh check` about the domain's current state: unresponsive hosts, waiting services, failing updates, and
// mesh's own workloads.

import AgentLogic
import HostSupport
import Identity
import Placement
import SystemIO
import Workloads

package enum DomainDiagnostics {
    package static func findings(_ paths: MeshPaths) -> [CheckFinding] {
        do {
            guard let runner = try RunnerClient(paths) else {
                guard !DeploymentOrderDiskReader.specs(in: paths).isEmpty,
                    HostMembership.exclusionReason(paths) == nil
                else {
                    return []
                }
                return [
                    .error(
                        "runner", "mesh-runner isn't running, so nothing is restarted here",
                        fix: "run mesh ps to start it")
                ]
            }
            var found: [CheckFinding] =
                try failedUpdateFindings(DomainHosts(own: runner)) + systemWorkloadFindings(paths)
            guard let domain = try DomainHosts(runner) else { return found }
            let hosts: [HostStatusAndLiveness] = try domain.allHosts()
            guard !hosts.isEmpty else {
                return found + [
                    .note(
                        "domain", "cannot check the domain: this host has not received its state yet",
                        fix: "see mesh hosts")
                ]
            }
            let isAlone: Bool = hosts.count > 2 && hosts.filter(\.isAlive).count <= 1
            found += hosts.filter { !$0.isAlive }.map {
                findingForUnresponsiveHost($0, noOtherHostResponds: isAlone)
            }
            // Skip services that wait because a volume lacks the expected data. `VolumeChecks` reports those services.
            found += try WaitingWorkload.all(domain).filter { !$0.isHeld }.map { work in
                .error(
                    "services", "\(work.workload) waits: \(work.reason)",
                    fix: work.advice.isEmpty
                        ? "see mesh why \(work.workload)" : work.advice.joined(separator: "; "))
            }
            return try found + failedUpdateFindings(domain)
        } catch {
            let failure = CommandError(error)
            return [.error("domain", failure.what, fix: failure.fix)]
        }
    }

    /// Returns the finding for a host whose heartbeats are missing, which may be a problem on either side.
    ///
    /// - Parameter isAlone: whether this host receives heartbeats from none of several other hosts.
    private static func findingForUnresponsiveHost(
        _ host: HostStatusAndLiveness, noOtherHostResponds isAlone: Bool
    ) -> CheckFinding {
        let name: String = host.hostStatus.host
        let remedy: String = "power it on, or remove it: mesh hosts remove \(name)"
        guard host.hostStatus.duty != .drained else {
            return .note("hosts", "\(name) is off, after a drain or a shutdown", fix: remedy)
        }
        let doubt: String =
            isAlone ? "no other host is reachable, so check this host's network and load first; " : ""
        return .error(
            "hosts", "\(name) is not responding",
            fix: HostLoad.adviceWithOverloadNote("\(doubt)if \(name) is off, \(remedy)"))
    }

    private static func failedUpdateFindings(_ hosts: DomainHosts) throws -> [CheckFinding] {
        try hosts.allHosts().filter(\.isAlive).map(\.hostStatus).flatMap { host in
            host.setbacks.compactMap { setback in
                guard case .notUpdated(let reason) = setback.cause else { return nil }
                return .error(
                    "updates", "\(host.host) can't update \(setback.workload): \(reason)",
                    fix: "run mesh image update on that host")
            }
        }
    }

    private static func systemWorkloadFindings(_ paths: MeshPaths) -> [CheckFinding] {
        ((try? StoredAlerts(paths))?.status.troubles ?? []).filter { trouble in
            trouble.kind.concernsService && trouble.workload.map(IdentityPattern.meshOwn.matches) == true
        }.map { .error("mesh", $0.line, fix: "see mesh logs \($0.name) on \($0.host)") }
    }
}
