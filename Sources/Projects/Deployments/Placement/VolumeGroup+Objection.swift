// Explains why a host can't become the home host of a group of volumes.

import AgentLogic
import HostClient
import Placement
import Workloads

extension VolumeGroup {
    package func ineligibilityReason(for status: HostStatus, _ hosts: DomainHosts) throws -> String {
        if try !HostStatusLookup.isAlive(status.host, hosts) { return "the host is not responding" }
        if sync.isEnabled, status.details.lacksFUSE { return "sync needs access to /dev/fuse there" }
        if !isSupportedByRelease(of: status) { return "the host's mesh release cannot move volumes" }
        return placementConditionsAreMet(by: status)
            ? "it is \(status.duty.rawValue)" : "the service's hosts: setting excludes it"
    }
}
