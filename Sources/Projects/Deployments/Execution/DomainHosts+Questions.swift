// The planner's questions that other hosts have to answer.

import AgentLogic
import Glibc
import HostClient
import HostSupport
import Identity
import Orders
import Placement
import Planning
import Primitives
import SidecarProtocol
import SystemIO
import Workloads

extension DomainHosts {
    /// Replicas of the hosts' state find each other sooner.
    private static let meetingMilliseconds: Int = 3_000

    /// Whether this host would know of it if the domain ran something.
    func knowsDomain() throws(CommandError) -> Bool {
        let begin: Int = MonotonicTime.awakeMilliseconds()
        return try runner.wait(recheck: RunnerClient.clockRecheck) { () throws(CommandError) -> Bool? in
            let all: [Host] = try all()
            if try placed().isHeard, all.count > 1 { return all.isMajorityAlive }
            let others: [KnownHost] = ((try? NodeQuery.hosts(runner.paths)) ?? []).filter { !$0.isOwn }
            guard others.contains(where: \.isHere) else { return false }
            // The other hosts are up, and take no part in deciding what runs.
            return MonotonicTime.awakeMilliseconds() - begin > DomainHosts.meetingMilliseconds ? true : nil
        }
    }

    /// The names that the domain has, for a host that has just joined it; nil if that can't be known yet.
    package static func takenNames(_ runner: RunnerClient) throws -> Set<WorkloadName>? {
        guard let hosts = try DomainHosts(runner) else { return [] }
        try hosts.waitUntilHeard()
        try hosts.waitForNewHosts()
        guard try hosts.knowsDomain() else { return nil }
        // A status may come ahead of the orders.
        let assigned: [WorkloadName] = try hosts.all().flatMap {
            $0.hostStatus.assignments.keys.map(\.workload)
        }
        return Set(try hosts.placed().works.map(\.workload) + assigned)
    }

    /// Whether this host or its domain is to run any of these workloads.
    package static func runsAny(of names: Set<WorkloadName>, _ directories: MeshDirectories) throws -> Bool {
        guard let runner = try RunnerClient.connectIfWorkloadsExist(directories) else { return false }
        let domain: DomainHosts? = try DomainHosts(runner)
        try domain?.waitUntilHeard()
        let works: [PlacedList.Work] =
            try DomainHosts(own: runner).placed().works + (domain?.placed().works ?? [])
        return works.contains { $0.isWanted && names.contains($0.workload) }
    }
}

extension PathOwners {
    /// The agent of a host that has just joined may take so long to start.
    private static let timeoutMilliseconds: Int = 10_000

    /// Asks each other host which of the paths it has.
    init(of asked: [String], _ domain: DomainHosts) throws(CommandError) {
        self.init()
        let deadline: Int = MonotonicTime.awakeMilliseconds() + PathOwners.timeoutMilliseconds
        let here: String = try domain.placed().host
        for host in try domain.all() where host.hostStatus.host != here {
            let name: String = host.hostStatus.host
            guard host.isAlive, host.hostStatus.details.lineages != nil,
                let found = PathOwners.answer(of: name, about: asked, until: deadline, domain.runner.paths)
            else {
                hasUnknown = true
                continue
            }
            for (path, exists) in zip(asked, found) where exists == 1 {
                hosts[path, default: []].append(name)
            }
        }
    }

    private static func answer(
        of host: String, about asked: [String], until deadline: Int, _ paths: MeshPaths
    )
        -> [UInt8]?
    {
        repeat {
            if case .bytes(let found)? = try? HostLink(to: host, paths).ask(.findPaths(asked)) {
                return found
            }
            usleep(300_000)
        } while MonotonicTime.awakeMilliseconds() < deadline
        return nil
    }
}
