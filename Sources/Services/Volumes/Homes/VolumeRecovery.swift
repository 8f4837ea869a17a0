// Applies a user's decisions about a blocked volume (one on which no program may start), or about replacing a volume's content.
// Any manager may run the command, but the decisions take effect on the volume's home host.

import AgentLogic
import HostClient
import HostSupport
import Identity
import Orders
import Placement
import Primitives
import SystemIO
import Workloads

package enum VolumeRecovery {
    /// Tells `host` to treat the current content of its directories as the valid data of the volumes in `group`.
    package static func acceptCurrentDirectories(
        of group: VolumeGroup, scope acceptance: HostMessage.VolumeAcceptanceScope, on host: String,
        _ paths: MeshPaths
    ) throws {
        guard !host.isEmpty, host != ImageServerWorkload.localHostName(paths) else {
            return try VolumeDataVerifier(group, paths).acceptCurrentVolumeContents(scope: acceptance)
        }
        try CommandError.withHostPrefix(host) {
            try AuthenticatedHostConnection(to: host, paths).request(
                .accept(volume: group.volumes[0], acceptance))
        }
    }

    /// Lets the services in `group` start although their volumes don't hold the expected data. The volumes' current content is
    /// accepted as valid.
    package static func unblockVolumesWithCurrentData(of group: VolumeGroup, _ hosts: DomainHosts) throws {
        try acceptCurrentDirectories(of: group, scope: .held, on: group.home, hosts.runner.paths)
        // The deployment stores the ID of the machine that holds the volumes. Update that ID if it belongs to an earlier machine
        // with the same host name, because it would prevent this machine from creating the next new volume.
        let machine: UInt64? = try hosts.fetchDomainVolumeView().status(of: group.home)?.details.machine
        if hosts.scope == .domain, hosts.mayOperateAllServices(in: group),
            group.members.contains(where: { ![0, machine].contains($0.spec.placement.data.homeMachine) })
        {
            try group.setHomeHost(group.home, hosts)
        }
    }

    /// Returns the group of services that uses `volume`. Returns nil if there is none, if the host that stores the volume is
    /// unreachable, or if the state that the hosts share isn't available.
    package static func volumeGroupWithReachableHome(containing volume: String, _ paths: MeshPaths) throws
        -> (
            VolumeGroup, DomainHosts
        )?
    {
        guard let hosts = DomainHosts.connectIfDomainStateReceived(paths),
            let group = try hosts.volumeGroups().first(where: { $0.volumes.contains(volume) }),
            try HostStatusLookup.isAlive(group.home, hosts)
        else { return nil }
        return (group, hosts)
    }

    /// Throws if a running service uses `volume`, because its content must not be replaced while in use. Skips the check if a
    /// volume of the service's group is blocked, if the host that stores the volume is unreachable, or if the state that the
    /// hosts share isn't available.
    package static func requireNotRunning(_ volume: String, _ paths: MeshPaths) throws {
        guard let (group, hosts) = try volumeGroupWithReachableHome(containing: volume, paths) else { return }
        // Check only the services that use this volume. The project's other services may still be running, because the restore
        // stops them.
        let part: VolumeGroup = group.subgroup(containingVolume: volume)
        guard !part.members.allSatisfy(\.isStopped),
            try BlockedVolumeDiagnosis(among: group.volumes, home: group.home, hosts) == nil
        else { return }
        throw CommandError(
            "\(part.volumes.joined(separator: ", ")) is in use by \(part.title) on \(group.home)",
            fix: "mesh stop \(part.workloads.joined(separator: " ")) first")
    }

    /// Returns the services that mount `volume` but needn't be stopped for a restore. For example, a service may already be
    /// stopped, or be unable to start because one of its volumes lacks the expected data.
    static func stoppedOrBlockedServices(mounting volume: String, in group: VolumeGroup, _ hosts: DomainHosts)
        throws
        -> [String]
    {
        let users: [VolumeGroup.Member] = group.members.filter { $0.spec.volumes.contains(volume) }
        let home: HostStatus? = try hosts.allHosts().map(\.hostStatus).first { $0.host == group.home }
        return users.filter { user in
            guard !user.isStopped, let home else { return true }
            return user.spec.volumes.contains { home.details.lineages?[$0]?.hold != nil }
                && !VolumeGroup(members: [user]).memberAssignments(on: home).contains {
                    $0.standing == .ready
                }
        }.map(\.spec.workload.description)
    }

    /// Throws if the backup's services couldn't move to this host to use the restored data.
    ///
    /// - Parameter restored: all volumes that the command restores.
    static func requireServicesCanMoveHere(volume: String, restoring restored: [String], _ paths: MeshPaths)
        throws
    {
        guard let own = ImageServerWorkload.localHostName(paths),
            let (group, hosts) = try volumeGroupWithReachableHome(containing: volume, paths),
            group.home != own
        else { return }
        let lacking: [String] = group.volumes.filter {
            !restored.contains($0) && FileStatus(ManagedVolume($0, in: paths).directory) == nil
        }
        let reason: String? =
            try reasonGroupCannotMove(group, to: own, hosts) ?? lacking.first.map { "the backup lacks \($0)" }
        guard let reason else { return }
        throw CommandError(
            "\(group.title) can't continue on \(own), because \(reason); nothing was changed",
            fix: "run this command on its home host \(group.home)")
    }

    private static func reasonGroupCannotMove(_ group: VolumeGroup, to host: String, _ hosts: DomainHosts)
        throws
        -> String?
    {
        guard hosts.mayOperateAllServices(in: group) else { return "this host has no operator key for it" }
        guard group.fixedMount == nil else { return "it has a local mount" }
        return group.copyCandidateHosts(in: try hosts.allHosts()).contains(host)
            ? nil : "this host is cordoned or drained, or may not run it"
    }

    /// Throws if the project of `volume` is moving between hosts. A backup has the whole project's data, but during a move the
    /// services are on different hosts. Only the services on one host would use the restored data.
    static func requireNoMoveInProgress(_ volume: String, _ paths: MeshPaths) throws {
        guard let (group, hosts) = try volumeGroupWithReachableHome(containing: volume, paths),
            hosts.mayOperateAllServices(in: group)
        else {
            return
        }
        let view: VolumePlacementView = try hosts.fetchDomainVolumeView()
        let changing: [WorkloadSpec] = SharedSnapshotGroupPlanner.specsInGroupsWithSeveralHomes(
            in: try hosts.volumeGroups().filter {
                $0.namespace == group.namespace && view.isAlive($0.home)
            }
            .flatMap(\.members).map(\.spec))
        guard view.hosts.isMajorityAlive, changing.contains(where: { $0.volumes.contains(volume) }) else {
            return
        }
        throw CommandError(
            "the project of \(volume) is moving to another host: "
                + changing.map { "\($0.workload) is on \($0.placement.home)" }.joined(separator: ", "),
            fix: "try again in a minute")
    }

    /// Moves the service to the host that has the newest copy of its volumes, where the service continues from that copy. The
    /// host that stored the volumes until now keeps its data under other names.
    ///
    /// - Returns: the new host, and the details of its copy.
    package static func failOverToNewestCopy(_ group: VolumeGroup, _ hosts: DomainHosts) throws -> (
        host: String, record: VolumeRecord
    ) {
        guard hosts.mayOperateAllServices(in: group) else {
            throw CommandError(
                "this host has no operator key for \(group.title)",
                fix: OperatorRoleDiagnostics.adviceForMissingSigningKey(
                    hosts.runner.paths, keyCommand: "mesh trust operator-key"))
        }
        let view: VolumePlacementView = try hosts.fetchDomainVolumeView()
        guard let copy = view.bestCopyToRestore(of: group.volumes, homeHost: group.home), let held = copy.held
        else {
            throw CommandError(
                "no host has a copy of \(group.volumes[0])",
                fix: "specify an archive created by mesh volume backup, or add --backup", exitCode: 64)
        }
        guard copy.standing == .here else {
            throw CommandError(
                "the newest copy is on \(copy.host), which is not responding",
                fix: "bring that host back, or see mesh ps")
        }
        let paths: MeshPaths = hosts.runner.paths
        guard copy.host == group.home || group.fixedMount == nil else {
            throw CommandError(
                "\(group.title) can't leave \(group.home), and the copy is on \(copy.host)",
                fix: "remove local: from its file, or restore a backup")
        }
        try CommandError.withHostPrefix(group.home) { try requireHomeReachable(of: group, view, paths) }
        try CommandError.withHostPrefix(copy.host) {
            let link = try AuthenticatedHostConnection(to: copy.host, paths)
            try link.request(.prepare(volume: group.volumes[0]))
            try link.request(.adopt(volume: group.volumes[0], time: held.time))
        }
        try hosts.volumeGroup(withVolume: group.volumes[0]).setHomeHost(copy.host, hosts)
        return (copy.host, held)
    }

    /// Makes the service use the volumes that this host has just restored. Moves the service to this host if possible.
    ///
    /// - Returns: `lines`, the messages for the user, and `isUsed`. `isUsed` is false if the service stays on another reachable
    ///   host, and so keeps using the data there.
    package static func switchServiceToRestoredData(of volume: String, _ paths: MeshPaths) throws -> (
        lines: [String], isUsed: Bool
    ) {
        let own: String? = ImageServerWorkload.localHostName(paths)
        guard
            let group = try VolumeGroup.localAndDomainVolumeGroups(in: paths).first(where: {
                $0.volumes.contains(volume)
            })
        else {
            return ([], true)
        }
        var lines: [String] = BindMountSourceDirectory.moveDataBackToOriginalPaths(of: group, paths)
        guard let own, group.home != own,
            let (_, hosts) = try volumeGroupWithReachableHome(containing: volume, paths)
        else {
            return (lines, true)
        }
        let view: VolumePlacementView = try hosts.fetchDomainVolumeView()
        let isWhole: Bool = group.volumes.allSatisfy {
            FileStatus(ManagedVolume($0, in: paths).directory) != nil
        }
        if isWhole, try reasonGroupCannotMove(group, to: own, hosts) == nil,
            (try? requireHomeReachable(of: group, view, paths)) != nil
        {
            try group.setHomeHost(own, hosts)
            lines.append(
                "\(group.title) moves from \(group.home) to this host, \(own), to use the restored data; "
                    + "its previous data stays on \(group.home) as a renamed volume"
            )
            return (lines, true)
        }
        let line: String =
            "\(group.title) still uses the data on its home host \(group.home); "
            + "restore on \(group.home) to replace that data"
        return (lines + ["warning: " + line], false)
    }

    /// Waits until the status that this host reports to the others shows the current state of `volumes`. The next command uses
    /// the hosts' statuses to choose which host stores the volumes.
    package static func waitUntilHostStatusShowsVolumes(_ volumes: [String], _ hosts: DomainHosts) throws {
        let paths: MeshPaths = hosts.runner.paths
        guard let own = ImageServerWorkload.localHostName(paths) else { return }
        let isShown: Bool = try hosts.runner.wait(
            deadline: MonotonicTime.millisecondsExcludingSuspend() + 60_000, recheckMilliseconds: 500
        ) {
            () throws(CommandError) in
            guard let status = try hosts.allHosts().first(where: { $0.hostStatus.host == own })?.hostStatus
            else {
                return false
            }
            return volumes.filter { FileStatus(ManagedVolume($0, in: paths).directory) != nil }.allSatisfy {
                volume in
                let id: UInt64? = VolumeLineageStore(paths: paths).record(of: volume)?.lineage?.id
                return status.volumes.contains(volume)
                    && status.details.lineages.map { $0[volume]?.lineage?.id == id } != false
            }
        }
        guard isShown else {
            throw CommandError(
                "timed out after 60 s waiting for this host to report \(volumes.joined(separator: ", "))",
                fix: "see mesh check")
        }
    }

    /// Throws unless the host that stores the volumes accepts a connection. A host that has just been cut off from the network is
    /// still listed as alive, and may have restarted the service. Skips the check if this host stores the volumes, or if the
    /// other host's release can't copy volumes.
    private static func requireHomeReachable(
        of group: VolumeGroup, _ view: VolumePlacementView, _ paths: MeshPaths
    )
        throws
    {
        guard group.home != view.list.host, view.status(of: group.home)?.details.copiesVolumes == true else {
            return
        }
        _ = try AuthenticatedHostConnection(to: group.home, paths)
    }
}
