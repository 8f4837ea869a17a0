// Queries the volume groups (services and the volumes that they share) that this host's runner knows.

import AgentLogic
import HostSupport
import Identity
import Orders
import Placement
import Primitives
import SidecarProtocol
import SystemIO
import Workloads

extension VolumeGroup {
    package static let placementAdvice: String =
        "no other host may run it: apply it without --on, or allow more hosts in its hosts: or its constraints"

    /// Returns all groups of services that share volumes. The groups deployed on this host alone come first, and name no home
    /// host. The groups deployed to the domain follow.
    package static func localAndDomainVolumeGroups(in paths: MeshPaths) throws -> [VolumeGroup] {
        try localGroups(paths) + (DomainHosts.connectIfDomainStateReceived(paths)?.volumeGroups() ?? [])
    }

    /// Returns the volume groups of the workloads deployed on this host alone.
    package static func localGroups(_ paths: MeshPaths) throws -> [VolumeGroup] {
        try RunnerClient(paths).map { try DomainHosts(own: $0).volumeGroups() } ?? []
    }

    /// Makes `host` the home of the group's workloads, which is the host that stores their volumes. Also raises the volumes'
    /// epoch (a counter of home changes) above any value that this host knows of.
    ///
    /// Preserves changes that other commands have made to a workload since this group was read, but throws if they concern its
    /// home or volumes. A paused workload resumes if it was running when the group was read.
    ///
    /// - Parameter takeoverSession: see `VolumeDataSettings.takeoverSession`.
    package func setHomeHost(_ host: String, takeoverSession: UInt64 = 0, _ hosts: DomainHosts) throws {
        let view: VolumePlacementView = try hosts.fetchDomainVolumeView()
        let epoch: UInt64 = view.highestKnownEpoch(of: self) + 1
        try hosts.changeDeploymentOrders(members.map(\.spec.workload)) { last in
            guard case .run(var spec, let isStopped, let turn) = last.subject,
                let seen = members.first(where: { $0.spec.workload == spec.workload }),
                spec.placement.home == seen.spec.placement.home, spec.volumes == seen.spec.volumes,
                spec.placement.data.epoch == seen.spec.placement.data.epoch
            else { throw CommandError.concurrentChange(of: title) }
            spec.setHome(to: host, knownHosts: view.hosts)
            if !volumes.isEmpty { spec.placement.data.epoch = epoch }
            spec.placement.data.takeoverSession = takeoverSession
            return .run(spec, isStopped: last.isPause ? seen.isStopped : isStopped, turn: turn)
        }
    }
}

extension DomainHosts {
    /// How long to wait for hosts to report their volumes, which usually takes a second or two.
    private static let reportMilliseconds: Int = 5_000

    /// Waits up to 5 s until the status of each live host satisfies `isCurrent`. A timeout isn't an error.
    package func waitUntilAllLiveHostsSatisfy(_ isCurrent: (HostStatus) -> Bool) throws(CommandError) {
        let deadline: Int = MonotonicTime.millisecondsExcludingSuspend() + DomainHosts.reportMilliseconds
        try runner.wait(deadline: deadline) { () throws(CommandError) in
            try allHosts().filter(\.isAlive).map(\.hostStatus).allSatisfy(isCurrent)
        }
    }

    package func fetchDomainVolumeView() throws(CommandError) -> VolumePlacementView {
        let list: DeployedWorkloadList = try placedWorkloads()
        let known: [String: KnownHost] = KnownHosts.savedHostsOrEmpty(runner.paths)
        let hosts: [Host] = try allHosts().map {
            Host(
                hostStatus: $0.hostStatus, isAlive: $0.isAlive, silence: $0.silence,
                names: known[$0.hostStatus.host]?.names ?? [])
        }
        var seen: [String: Int] = [:]
        if !list.formerHosts.isEmpty || hosts.contains(where: { !$0.isAlive }) {
            for host in (try? NodeQueryConnection.hosts(runner.paths)) ?? [] {
                seen[host.name] = Int(host.lastSeen.seconds)
            }
        }
        return VolumePlacementView(list, hosts: hosts, seen: seen, now: WallTime.currentSeconds())
    }

    /// Returns the volume groups in `scope` (this host or the domain).
    ///
    /// - Parameter isWanted: selects the workloads to include. In a domain, only workloads with a home host are considered.
    package func volumeGroups(
        ofWorkloadsWhere isWanted: (DeployedWorkloadList.PlacedWorkload) -> Bool = { !$0.volumes.isEmpty }
    )
        throws(CommandError)
        -> [VolumeGroup]
    {
        var members: [VolumeGroup.Member] = []
        for work in try placedWorkloads().works
        where (scope == .host || !work.homeHost.isEmpty) && isWanted(work) {
            guard
                case .run(let spec, let isStopped, let turn)? = try deploymentOrder(of: work.workload)?
                    .subject
            else {
                continue
            }
            members.append(VolumeGroup.Member(spec: spec, isStopped: isStopped, turn: turn))
        }
        if scope == .host {
            // Compute the keys that say which workloads' volumes are snapshotted together. These workloads are deployed on this
            // host alone, so no other host has to agree on the keys.
            let keys: [WorkloadName: String] = SharedSnapshotGroupPlanner(among: []).groupKeys(
                for: members.map(\.spec))
            for (index, member) in members.enumerated() {
                members[index].spec.placement.data.group = keys[member.spec.workload] ?? ""
            }
        }
        let groups: [VolumeGroup] = VolumeGroup.groups(of: members)
        guard scope == .domain, groups.contains(where: \.hasSeveralParts) else { return groups }
        let view = VolumePlacementView(
            try placedWorkloads(), hosts: try allHosts(), seen: [:], now: WallTime.currentSeconds())
        return groups.flatMap(view.subgroupsFailingOverSeparately)
    }

    /// Returns the group that uses a volume.
    ///
    /// - Parameter text: `shop/data`, or `data` if only one namespace has such a volume.
    package func volumeGroup(withVolume text: String) throws(CommandError) -> VolumeGroup {
        let all = try volumeGroups()
        let found = all.filter { $0.volumes.contains { $0 == text || $0.hasSuffix("/" + text) } }
        guard found.count == 1 else {
            if let split = try homeHostConflict(forVolume: text) { throw split.error }
            let names = (found.isEmpty ? all : found).flatMap(\.volumes).joined(separator: ", ")
            throw CommandError(
                found.isEmpty
                    ? "no service in the domain has a volume \"\(text)\""
                    : "\"\(text)\" matches several volumes",
                fix: names.isEmpty ? "see mesh volume list" : "use one of: \(names)")
        }
        return found[0]
    }

    package func volumeGroup(of name: WorkloadName) throws(CommandError) -> VolumeGroup? {
        try volumeGroups().first { $0.workloads.contains(name.description) }
    }

    /// Whether this host is authorized to deploy every service of the group.
    package func mayOperateAllServices(in group: VolumeGroup) -> Bool {
        group.members.allSatisfy { mayDeployWorkload($0.spec.workload) }
    }

    /// Returns the conflict if deployment orders name different home hosts for a volume.
    ///
    /// - Parameter text: the volume's name, as for `volumeGroup(withVolume:)`.
    package func homeHostConflict(forVolume text: String) throws(CommandError) -> SplitHomeVolume? {
        let works: [DeployedWorkloadList.PlacedWorkload] = try placedWorkloads().works
        let meant = Set(works.flatMap(\.volumes).filter { $0 == text || $0.hasSuffix("/" + text) })
        return SplitHomeVolume.conflicts(in: works).first { meant == [$0.volume] }
    }

    /// Returns the domain's hosts for volume queries, or nil if this host isn't in a domain or hasn't received its state yet.
    package static func connectIfDomainStateReceived(_ paths: MeshPaths) -> DomainHosts? {
        guard let hosts = DomainHosts.connectIfRunning(paths), (try? hosts.placedWorkloads())?.isHeard == true
        else {
            return nil
        }
        return hosts
    }
}

extension SplitHomeVolume {
    package var error: CommandError { CommandError(problem.what, fix: problem.fix) }
}
