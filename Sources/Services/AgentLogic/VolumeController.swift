// Decides which jobs a host's agent runs for volumes: takeovers, copies, backups, and the removal of outdated data.
//
// Theory of operation
//
//   The agent calls `jobsToRunNow` after changes, and starts each job that its `JobSchedule` allows. A job that isn't equal to any
//   earlier job runs immediately, so a `VolumeJob` contains every fact whose change makes the job urgent. Jobs consult
//   `VolumeDirectoryVerifier` and `VolumeCopyRetentionRules` before they send, overwrite or delete data. With automatic failover,
//   a deployment order only proposes a home host. The home host's lease is what prevents a second host from writing.

import Identity
import Orders
import Placement
import Primitives
import Workloads

package struct VolumeJob: Hashable, Sendable {
    package enum Kind: Hashable, Sendable {
        /// Automatic failover: the host that stores the volumes has let its lease expire. The host with the newest data turns its
        /// copy into live volumes, and the services are redeployed there.
        case takeOver(by: String)
        /// Redeploy the services so that `home` is the host that stores their volumes. This is needed if `HomeConflictResolver`
        /// has chosen `home`, or if the deployment's epoch (a counter of moves between hosts) is outdated. The epoch is outdated
        /// if the data on `home` has a later one, or if the hosts that vote on failover have promised a later one.
        case repair(home: String)
        /// Give these services new group keys. Services with the same key are snapshotted together (see `SharedSnapshotGroupPlanner`).
        case regroup([WorkloadName: String])
        /// Examine the volumes on the host that stores them. This is needed if a volume has no recorded identity and history yet,
        /// or doesn't yet have the deployment's epoch (a counter of moves between hosts).
        case examine
        /// Send a snapshot to the hosts in `among`, one after another, until the data exists `count` times. Skip hosts that don't
        /// accept the snapshot.
        case renewCopies(count: Int, among: [String])
        case sendLog(to: String, server: Int32)
        /// Keep synchronous copies for as long as this volume server runs.
        case streamJournal(server: Int32, workloads: [String])
        /// The services no longer request copies of their volumes, so remove the copies and the last snapshot.
        case dropCopies
        /// The services now run on another host, so delete these local volumes or keep them under another name.
        case retire([String])
        /// Keep these volumes under another name. The volumes were restored on this host, but their services have continued with
        /// the data on their usual host. Each value is the ID of the restored data.
        case abandonRestore([String: UInt64])
        case backUp(revision: String)
    }

    package let kind: Kind
    package let volumes: [String]
    package let home: String
    package let epoch: UInt64
    /// The longest time for which the job may pause the group's services.
    package let pause: MonotonicTime.Duration

    init(_ kind: Kind, _ group: VolumeGroup) {
        self.kind = kind
        volumes = group.volumes
        home = group.home
        epoch = group.epoch
        let seconds: UInt64 = group.members.map(\.spec.placement.data.pauseSeconds).max() ?? 1
        pause = if case .renewCopies = kind { .seconds(seconds) } else { .seconds(0) }
    }

    /// Returns whether `group` still has the volumes, the storing host and the move counter (epoch) for which this job was created.
    package func matchesVolumesHomeAndEpoch(of group: VolumeGroup) -> Bool {
        group.volumes == volumes && group.home == home && group.epoch == epoch
    }

    /// The shortest interval between two runs of this job. A job that updates a volume's copies on other hosts has a shorter
    /// interval, so that it can run often if it costs little.
    package var interval: MonotonicTime.Duration {
        switch kind {
        case .renewCopies: .seconds(9)
        case .streamJournal: .seconds(0)
        default: VolumeController.renewalInterval
        }
    }

    /// The delay before retrying after a failure.
    package var retry: MonotonicTime.Duration {
        switch kind {
        case .takeOver, .repair, .examine, .streamJournal: .seconds(2)
        case .regroup, .renewCopies, .sendLog, .dropCopies, .retire, .abandonRestore: .seconds(15)
        case .backUp: .seconds(600)
        }
    }
}

package struct VolumeController {
    /// The state of this host's disk and processes, which is more recent than its published status.
    package struct LocalVolumeState {
        package var records: [VolumeRecord] = []
        package var lineages: [String: VolumeIdentityRecord] = [:]
        /// The volumes whose directories exist.
        package var present: Set<String> = []
        /// The local volumes of each group whose home is another host, if a running program is writing to any of them.
        package var written: Set<String> = []
        /// The workloads for which this host has a key to sign deployments.
        package var operated: Set<WorkloadName> = []
        /// Each element lists the volumes of one group of services. `moved` has the groups whose last snapshot was sent to the
        /// host that they move to. `staleSnapshots` has the groups whose last snapshot is ten minutes old.
        package var moved: Set<[String]> = []
        package var staleSnapshots: Set<[String]> = []
        /// The process ID of the PostgreSQL server that writes to a group's volumes, keyed by those volumes. Covers only the
        /// groups that this host stores and that request copies.
        package var servers: [[String]: Int32] = [:]
        /// The process ID of the volume server of each group with `sync`, keyed in the same way.
        package var volumeServers: [[String]: Int32] = [:]
        /// The backups that are due, keyed by the list of volumes to back up. Each value is a string that changes when the backup
        /// settings change.
        package var dueBackups: [[String]: String] = [:]

        package init() {}

        func epoch(of volume: String) -> UInt64? {
            records.first { !$0.isCopy && $0.volumes == [volume] }?.epoch
        }
    }

    /// The interval between runs of most jobs, and normally the longest interval between copies. A little less than a minute, so
    /// that a copy is rarely older than a minute.
    package static let renewalInterval = MonotonicTime.Duration.seconds(58)
    /// Hosts that could make the same change to a deployment act one after another instead of at once. This is the delay from one
    /// host to the next, in seconds.
    private static let turnSeconds: UInt64 = 4
    /// After volumes are created from a copy on a new host, how long that host waits for the service's first start before
    /// examining them. Examination marks the volumes with the new epoch (a counter of moves between hosts). That is harmful if a
    /// later deployment keeps the service on its previous host: the unused volumes would count as newer than the writes made
    /// there.
    private static let firstStartDuration = MonotonicTime.Duration.seconds(8)

    /// The time at which each delayed job first became due. A job is delayed if it changes which host stores some volumes,
    /// changes which services are snapshotted together, or examines volumes whose new data no service has started on yet.
    private var dueSince: [VolumeJob: MonotonicTime] = [:]
    /// Whether an automatic failover may be imminent. If so, the agent process should call `jobsToRunNow` more often.
    package private(set) var isTakeoverPending = false

    /// Whether any delayed job is due, whether or not its delay has ended.
    package var isWaiting: Bool { !dueSince.isEmpty }

    package init() {}

    /// Returns the jobs that should run now.
    ///
    /// - Parameter view: nil if this host isn't in a domain, or hasn't received its state yet.
    package mutating func jobsToRunNow(
        for groups: [VolumeGroup], _ view: VolumePlacementView?, _ local: LocalVolumeState,
        at now: MonotonicTime
    )
        -> [VolumeJob]
    {
        let before: [VolumeJob: MonotonicTime] = dueSince
        dueSince = [:]
        isTakeoverPending = false
        var jobs: [VolumeJob] = []
        let shared: [WorkloadSpec] = groups.filter { !$0.home.isEmpty }.flatMap(\.members).map(\.spec)
        let keys: [WorkloadName: String] =
            local.operated.isEmpty
            ? [:] : SharedSnapshotGroupPlanner(among: view?.hosts ?? []).groupKeys(for: shared)
        let rivals: HomeConflictResolver? = view.map { HomeConflictResolver(among: groups, $0) }
        for group in groups {
            let isHome: Bool = group.home.isEmpty || group.home == view?.list.host
            let isHeld: Bool = group.volumes.contains { local.lineages[$0]?.hold != nil }
            if isHome, !isHeld, let revision = local.dueBackups[group.volumes] {
                jobs.append(VolumeJob(.backUp(revision: revision), group))
            }
            guard let view, let rivals, !group.home.isEmpty else { continue }
            if group.takesOver, view.status(of: group.home) != nil, !view.isAlive(group.home) {
                isTakeoverPending = true
            }
            if group.members.allSatisfy({ local.operated.contains($0.spec.workload) }),
                let kind = VolumeController.homeRepairOrFailoverJob(
                    for: group, allGroups: groups, rivals, view)
                    ?? rivals.homeHostToRedeployTo(for: group).map({ .repair(home: $0) })
                    ?? VolumeController.groupKeyChangeJob(for: group, by: keys, view)
            {
                let job = VolumeJob(kind, group)
                let since: MonotonicTime = before[job] ?? now
                dueSince[job] = since
                if now - since >= VolumeController.delayUntilThisHostsTurn(for: kind, view) {
                    jobs.append(job)
                }
            }
            if view.isTakeoverUnconfirmed(of: group) { continue }
            if isHome, !isHeld, VolumeController.hasDataAwaitingFirstStart(group, local) {
                let job = VolumeJob(.examine, group)
                let since: MonotonicTime = before[job] ?? now
                dueSince[job] = since
                if now - since < VolumeController.firstStartDuration { continue }
            }
            guard isHome || !rivals.isAwaitingMergeWithOtherGroups(group) else { continue }
            let kinds: [VolumeJob.Kind] =
                isHome
                ? VolumeController.homeHostJobs(for: group, view, local, isHeld: isHeld)
                : VolumeController.formerHomeHostJobs(for: group, view, local)
                    + VolumeController.cleanupJobsForInterruptedRestore(in: group, view, local)
            jobs += kinds.map { VolumeJob($0, group) }
        }
        return jobs
    }

    // MARK: Changing the home host

    private static func homeRepairOrFailoverJob(
        for group: VolumeGroup, allGroups groups: [VolumeGroup], _ rivals: HomeConflictResolver,
        _ view: VolumePlacementView
    )
        -> VolumeJob.Kind?
    {
        if let rest = groups.first(where: { hasMovedToOtherHost($0, group, view) }) {
            return .repair(home: rest.home)
        }
        guard group.takesOver else {
            return group.hostWithDataNewerThanOrder(in: view.hosts).map { .repair(home: $0) }
        }
        let verdicts = group.members.compactMap {
            view.list.takeoverLeaseState(of: $0.spec.workload, hosts: view.hosts)?.verdict
        }
        for case .stale(let home) in verdicts {
            return .repair(home: rivals.singleHomeForConnectedGroups(of: group) ?? home)
        }
        guard verdicts.contains(.lapsed), !group.members.allSatisfy(\.isStopped) else { return nil }
        return view.copyForAutomaticFailover(of: group).map { .takeOver(by: $0.host) }
    }

    private static func groupKeyChangeJob(
        for group: VolumeGroup, by keys: [WorkloadName: String], _ view: VolumePlacementView
    )
        -> VolumeJob.Kind?
    {
        var changes: [WorkloadName: String] = [:]
        for spec in group.members.map(\.spec) where keys[spec.workload] != spec.placement.data.group {
            changes[spec.workload] = keys[spec.workload]
        }
        return changes.isEmpty || !view.isAlive(group.home) || !view.hosts.isMajorityAlive
            ? nil : .regroup(changes)
    }

    /// Returns whether the services of `rest` have moved to another host and taken the volumes of `group` along. This can happen
    /// because each service is deployed separately: a move may be interrupted between two services, or be partly undone by an
    /// outdated deployment.
    private static func hasMovedToOtherHost(
        _ rest: VolumeGroup, _ group: VolumeGroup, _ view: VolumePlacementView
    )
        -> Bool
    {
        guard rest.home != group.home, rest.epoch > group.epoch, view.isAlive(rest.home),
            let there = view.status(of: rest.home), group.volumes.allSatisfy(there.volumes.contains),
            let here = view.status(of: group.home), let lineages = here.details.lineages
        else { return false }
        func wasVolumeMovedWithServices(_ volume: String) -> Bool {
            guard group.key != nil, rest.key == group.key, let record = there.details.lineages?[volume] else {
                return false
            }
            return record.chosenOver.map { $0 >= group.epoch }
                ?? (record.lineage?.point.epoch ?? 0 > group.epoch)
        }
        // Compare the IDs of the volumes' data, not just the names, because earlier releases created unrelated volumes of the
        // same name. Such volumes stay separate until a user decides.
        return group.volumes.contains { volume in
            guard rest.volumes.contains(volume) || wasVolumeMovedWithServices(volume),
                let id = there.details.lineages?[volume]?.lineage?.id
            else { return false }
            guard let own = lineages[volume]?.lineage else {
                return here.details.volumeRecord(of: volume) == nil
            }
            return own.id == id || lineages[volume]?.hold?.reason == .missing
        }
    }

    /// Returns how long a job must have been due before this host runs it. The delay differs by host, so that the hosts that may
    /// sign deployments act one after another.
    private static func delayUntilThisHostsTurn(for kind: VolumeJob.Kind, _ view: VolumePlacementView)
        -> MonotonicTime.Duration
    {
        var operators: [String] = view.hosts.filter { $0.isAlive && !$0.hostStatus.details.operates.isEmpty }
            .map(\.hostStatus.host)
        if case .takeOver(let successor) = kind {
            operators = operators.filter { $0 == successor } + operators.filter { $0 != successor }
        } else {
            // Make even the first host in the list wait one turn. Another host's status report may arrive before the deployment
            // that explains the report.
            operators.insert("", at: 0)
        }
        var turns: Int = operators.firstIndex(of: view.list.host) ?? operators.count
        // Wait longer before removing services from a snapshot group. The group's key is what identifies a member whose
        // deployment is still outdated, and that deployment must be repaired first.
        if case .regroup(let keys) = kind, keys.values.contains("") { turns += operators.count + 2 }
        return .seconds(UInt64(turns) * turnSeconds)
    }

    // MARK: Jobs on the host that stores the volumes

    private static func hasDataAwaitingFirstStart(_ group: VolumeGroup, _ local: LocalVolumeState) -> Bool {
        group.members.contains { member in
            !member.isStopped && member.spec.volumes.contains { local.lineages[$0]?.chosenOver != nil }
        }
    }

    private static func homeHostJobs(
        for group: VolumeGroup, _ view: VolumePlacementView, _ local: LocalVolumeState, isHeld: Bool
    )
        -> [VolumeJob.Kind]
    {
        let here: [String] = group.volumes.filter(local.present.contains)
        let isUnexamined: Bool =
            here.contains { (local.epoch(of: $0) ?? 0) < group.epoch || local.epoch(of: $0) == nil }
            || group.dataVolumes.contains { here.contains($0) && local.lineages[$0]?.isMade != true }
        // If programs are blocked from starting on one of the volumes, neither send nor delete copies. Examine the volumes only
        // if all the group's services are stopped, because the runner process already retries services that should be running.
        guard !isHeld else { return group.members.allSatisfy(\.isStopped) ? [.examine] : [] }
        guard !here.isEmpty, let own = view.status(of: group.home) else { return [] }
        var jobs: [VolumeJob.Kind] = isUnexamined ? [.examine] : []
        guard group.copies > 1 else {
            let isLeft: Bool =
                local.staleSnapshots.contains(group.volumes)
                || !view.hostsWithOldCopies(of: group, excludingHosts: []).isEmpty
            return jobs + (isLeft ? [.dropCopies] : [])
        }
        // A service with `sync: strict` can't finish its start without a copy, so that copy doesn't wait for the start.
        if group.sync.isEnabled, let server = local.volumeServers[group.volumes] {
            return jobs + [.streamJournal(server: server, workloads: group.workloads)]
        }
        if let server = local.servers[group.volumes], !group.sync.isEnabled {
            jobs += group.postgresLogRecipientHosts(in: view.hosts).map { .sendLog(to: $0, server: server) }
        }
        // Don't send the volumes' first copy to another host until the service has started. A database couldn't start from a copy
        // that was taken while it was still initializing.
        let isCopied: Bool = view.hosts.contains {
            !$0.hostStatus.details.volumeCopies(containingAnyOf: here).isEmpty
        }
        guard isCopied || !group.memberAssignments(on: own).contains(where: { $0.standing == .starting })
        else {
            return jobs
        }
        return jobs + [
            .renewCopies(count: group.copies, among: group.copyCandidateHosts(in: view.hosts).sorted())
        ]
    }

    // MARK: Jobs on a previous home host

    private static func formerHomeHostJobs(
        for group: VolumeGroup, _ view: VolumePlacementView, _ local: LocalVolumeState
    )
        -> [VolumeJob.Kind]
    {
        let volumes: [String] = localVolumesOlderThanGroupEpoch(of: group, local)
        guard !volumes.isEmpty, local.written.isDisjoint(with: volumes), view.isAlive(group.home),
            let home = view.status(of: group.home),
            volumes.allSatisfy({ (home.details.volumeRecord(of: $0)?.epoch ?? 0) >= group.epoch })
        else { return [] }
        // Retain the volumes until the hosts that vote on failover accept the new deployment. Until then, the deployment may be
        // rewritten to move the services back to this host.
        guard HomeConflictResolver.areLeasesConsistent(of: [group], view) else { return [] }
        // After a completed move of services that request copies, retain this host's old volumes as the second copy of the data,
        // until some host has a copy that was made since the move.
        let isCopied: Bool = view.hosts.contains {
            $0.hostStatus.details.volumeCopies(containingAnyOf: volumes).contains { $0.epoch >= group.epoch }
        }
        return group.copies == 1 || !local.moved.contains(group.volumes) || isCopied ? [.retire(volumes)] : []
    }

    /// Returns a job that renames restored volumes if the restore was interrupted before it redeployed their services. Otherwise
    /// the next failover would treat the restored volumes as newer than the copies of the data in use.
    private static func cleanupJobsForInterruptedRestore(
        in group: VolumeGroup, _ view: VolumePlacementView, _ local: LocalVolumeState
    )
        -> [VolumeJob.Kind]
    {
        guard view.isAlive(group.home), let home = view.status(of: group.home) else { return [] }
        var restored: [String: UInt64] = [:]
        for volume in group.volumes where local.present.contains(volume) && !local.written.contains(volume) {
            guard let own = local.lineages[volume], own.chosenOver != nil, let id = own.lineage?.id,
                let used = home.details.lineages?[volume], used.hold == nil,
                used.lineage.map({ $0.id != id }) == true,
                case let part = group.subgroup(containingVolume: volume),
                !part.members.contains(where: \.isStopped),
                part.memberAssignments(on: home).contains(where: { $0.standing == .ready })
            else { continue }
            restored[volume] = id
        }
        return restored.isEmpty ? [] : [.abandonRestore(restored)]
    }

    /// Returns the group's volumes whose data on this host is outdated: the data's epoch (a counter of moves between hosts) is
    /// lower than the group's. This includes volumes whose `VolumeRecord` was lost with its disk.
    package static func localVolumesOlderThanGroupEpoch(of group: VolumeGroup, _ local: LocalVolumeState)
        -> [String]
    {
        group.volumes.filter { volume in
            if let epoch = local.epoch(of: volume) {
                return max(epoch, local.lineages[volume]?.epochSupersededByRestore ?? 0) < group.epoch
            }
            guard let record = local.lineages[volume], record.chosenOver == nil else { return false }
            return (record.lineage?.point.epoch ?? 0) < group.epoch
        }
    }
}
