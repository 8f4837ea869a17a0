import AgentLogic
import HostSupport
import Identity
import Orders
import Placement
import Workloads

/// Queries about a single host of the domain.
package enum HostStatusLookup {
    package static func hostStatus(of name: String, _ hosts: DomainHosts) throws -> HostStatus {
        let all = try hosts.allHosts()
        guard let host = all.first(where: { $0.hostStatus.host == name }) else {
            throw CommandError(
                "no host named \"\(name)\" participates in the domain",
                fix: "use one of: \(all.map(\.hostStatus.host).joined(separator: ", "))")
        }
        return host.hostStatus
    }

    /// Returns whether the host was declared permanently off with `mesh hosts drain --off`, or removed with `mesh hosts remove`.
    package static func isDeclaredPermanentlyOff(_ name: String, _ hosts: DomainHosts) throws -> Bool {
        try hosts.placedWorkloads().formerStatuses.contains { $0.host == name }
            && !hosts.allHosts().contains { $0.hostStatus.host == name }
    }

    /// Throws unless the host takes part in the domain, or a user has removed the host or marked it as permanently switched off
    /// with `mesh hosts drain --off`.
    package static func requireKnownHost(_ name: String, _ hosts: DomainHosts) throws {
        if try !isDeclaredPermanentlyOff(name, hosts) { _ = try hostStatus(of: name, hosts) }
    }

    package static func isAlive(_ name: String, _ hosts: DomainHosts) throws -> Bool {
        try hosts.allHosts().contains { $0.hostStatus.host == name && $0.isAlive }
    }

    /// Returns the workloads that still run on a host. Omits mesh's own workloads if the host is standalone or unresponsive. For
    /// an unresponsive host, also omits workloads that run on a live host too.
    package static func workloadsStillRunning(on host: String, _ hosts: DomainHosts) throws -> [WorkloadName]
    {
        // Skip job instances that have finished. The status of the host on which they ran still lists them as assigned.
        let claims = Set(
            try hostStatus(of: host, hosts).assignments.filter { !$0.value.hasFinishedRun }.keys.map(
                \.workload)
        ).sorted()
        guard try !isAlive(host, hosts) else {
            return claims.filter { hosts.scope == .domain || !IdentityPattern.meshOwn.matches($0) }
        }
        let elsewhere = Set(
            try hosts.allHosts().filter(\.isAlive).flatMap { $0.hostStatus.assignments.keys.map(\.workload) })
        return claims.filter { !elsewhere.contains($0) && !IdentityPattern.meshOwn.matches($0) }
    }

    package static func assignedWorkloads(of host: String, _ hosts: DomainHosts) throws -> [WorkloadName] {
        Set(try hostStatus(of: host, hosts).assignments.keys.map(\.workload)).sorted()
    }
}
