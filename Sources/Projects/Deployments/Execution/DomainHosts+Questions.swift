// The planner's queries that need information from other hosts.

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
    /// How long to wait for the other reachable hosts to appear in the store that the hosts replicate. The store's replicas
    /// normally connect sooner than this.
    private static let meetingMilliseconds: Int = 3_000

    /// Waits for the other hosts' data. Returns whether this host can assume that it knows every workload that the hosts run.
    func waitForCompleteDomainView() throws(CommandError) -> Bool {
        let begin: Int = MonotonicTime.millisecondsExcludingSuspend()
        return try runner.wait(recheckMilliseconds: RunnerClient.clockRecheck) {
            () throws(CommandError) -> Bool? in
            let all: [Host] = try allHosts()
            if try placedWorkloads().isHeard, all.count > 1 { return all.isMajorityAlive }
            let others: [KnownHost] = ((try? NodeQueryConnection.hosts(runner.paths)) ?? []).filter {
                !$0.isOwn
            }
            guard others.contains(where: \.isHere) else { return false }
            // Other hosts are up, but haven't appeared in the store that the hosts replicate. After the timeout, assume that
            // those hosts don't take part in scheduling.
            return MonotonicTime.millisecondsExcludingSuspend() - begin > DomainHosts.meetingMilliseconds
                ? true : nil
        }
    }

    /// Returns the workload names in use in the domain that this host has just joined, or nil if they can't be determined yet.
    package static func workloadNamesInUse(_ runner: RunnerClient) throws -> Set<WorkloadName>? {
        guard let hosts = try DomainHosts(runner) else { return [] }
        try hosts.waitForFirstHostStatuses()
        try hosts.waitForNewHosts()
        guard try hosts.waitForCompleteDomainView() else { return nil }
        // Also include the workloads that hosts say they run. A host's status report may arrive before the deployments of those
        // workloads do.
        let assigned: [WorkloadName] = try hosts.allHosts().flatMap {
            $0.hostStatus.assignments.keys.map(\.workload)
        }
        return Set(try hosts.placedWorkloads().works.map(\.workload) + assigned)
    }

    /// Returns whether any of these workloads is deployed and should be running, on this host or in its domain.
    package static func isAnyWorkloadDeployedToRun(
        among names: Set<WorkloadName>, _ directories: MeshDirectories
    ) throws
        -> Bool
    {
        guard let runner = try RunnerClient.connectOrStartIfWorkloadsExist(directories) else { return false }
        let domain: DomainHosts? = try DomainHosts(runner)
        try domain?.waitForFirstHostStatuses()
        let works: [DeployedWorkloadList.PlacedWorkload] =
            try DomainHosts(own: runner).placedWorkloads().works + (domain?.placedWorkloads().works ?? [])
        return works.contains { $0.shouldRun && names.contains($0.workload) }
    }
}

extension HostsByPath {
    /// The timeout for querying the other hosts. A newly joined host needs this time to start the agent daemon that answers the query.
    private static let timeoutMilliseconds: Int = 10_000

    /// Queries the other hosts for which of the paths exist there. Sets `hasUnknown` if a host is down or can't answer.
    init(of asked: [String], _ domain: DomainHosts) throws(CommandError) {
        self.init()
        let deadline: Int = MonotonicTime.millisecondsExcludingSuspend() + HostsByPath.timeoutMilliseconds
        let here: String = try domain.placedWorkloads().host
        for host in try domain.allHosts() where host.hostStatus.host != here {
            let name: String = host.hostStatus.host
            guard host.isAlive, host.hostStatus.details.lineages != nil,
                let found = HostsByPath.queryWhichPathsExist(
                    on: name, paths: asked, until: deadline, domain.runner.paths)
            else {
                hasUnknown = true
                continue
            }
            for (path, exists) in zip(asked, found) where exists == 1 {
                hosts[path, default: []].append(name)
            }
        }
    }

    private static func queryWhichPathsExist(
        on host: String, paths asked: [String], until deadline: Int, _ paths: MeshPaths
    )
        -> [UInt8]?
    {
        repeat {
            if case .bytes(let found)? = try? AuthenticatedHostConnection(to: host, paths).request(
                .findPaths(asked))
            {
                return found
            }
            usleep(300_000)
        } while MonotonicTime.millisecondsExcludingSuspend() < deadline
        return nil
    }
}
