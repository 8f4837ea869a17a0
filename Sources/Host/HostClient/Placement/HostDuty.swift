import AgentLogic
import HostSupport
import Identity
import Orders
import Placement
import Workloads

/// Questions about one host of the domain.
package enum HostDuty {
    package static func hostStatus(of name: String, _ hosts: DomainHosts) throws -> HostStatus {
        let all = try hosts.all()
        guard let host = all.first(where: { $0.hostStatus.host == name }) else {
            throw CommandError(
                "no host named \"\(name)\" participates in the domain",
                fix: "use one of: \(all.map(\.hostStatus.host).joined(separator: ", "))")
        }
        return host.hostStatus
    }

    /// Whether `mesh hosts drain --off` has given the host up.
    package static func isGivenUp(_ name: String, _ hosts: DomainHosts) throws -> Bool {
        try hosts.placed().formerStatuses.contains { $0.host == name }
            && !hosts.all().contains { $0.hostStatus.host == name }
    }

    /// Throws unless the host participates in the domain, or was given up.
    package static func requireKnown(_ name: String, _ hosts: DomainHosts) throws {
        if try !isGivenUp(name, hosts) { _ = try hostStatus(of: name, hosts) }
    }

    package static func isAlive(_ name: String, _ hosts: DomainHosts) throws -> Bool {
        try hosts.all().contains { $0.hostStatus.host == name && $0.isAlive }
    }

    /// The workloads that run on a host. For a host that doesn't answer, only those that run nowhere else.
    package static func left(on host: String, _ hosts: DomainHosts) throws -> [WorkloadName] {
        // A run that is over stays on record where it was.
        let claims = Set(
            try hostStatus(of: host, hosts).assignments.filter { !$0.value.isOver }.keys.map(\.workload)
        ).sorted()
        guard try !isAlive(host, hosts) else {
            return claims.filter { hosts.scope == .domain || !IdentityPattern.meshOwn.matches($0) }
        }
        let elsewhere = Set(
            try hosts.all().filter(\.isAlive).flatMap { $0.hostStatus.assignments.keys.map(\.workload) })
        return claims.filter { !elsewhere.contains($0) && !IdentityPattern.meshOwn.matches($0) }
    }

    package static func claims(of host: String, _ hosts: DomainHosts) throws -> [WorkloadName] {
        Set(try hostStatus(of: host, hosts).assignments.keys.map(\.workload)).sorted()
    }
}
