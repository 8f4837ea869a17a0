// Decides which jobs a host's agent runs for volumes: takeovers, copies, backups, and the removal of outdated data.
//
// Theory of operation
//
//   The agent calls `jobsToRunNow` after each change, and starts each job that its `JobSchedule` allows. A job that isn't equal to any
//   earlier job runs immediately, so a `VolumeJob` contains every fact whose change makes the job urgent. Jobs consult
//   `VolumeDirectoryVerifier` and `VolumeCopyRetentionRules` before they send, overwrite or delete data. A deployment order only proposes a home host.
//   The home host's lease is what prevents a second host from writing.

import Identity
import Orders
import Placement
import Primitives
import Workloads

package struct VolumeJob: Hashable, Sendable {
    package enum Kind: Hashable, Sendable {
        /// The home host's lease has expired. The host with the newest data turns its copy into volumes, and a new deployment
        /// order makes that host the home host.
        case takeOver(by: String)
        /// Rewrite the deployment order so that `home` is the home host. This is needed if `HomeConflictResolver` has chosen
        /// `home`, or if the order's epoch is older than the epoch of the data on `home` or the epoch that the lease's voters
        /// have promised.
        case repair(home: String)
        /// Give these services new group keys, which determine the services that share snapshots (see `SharedSnapshotGroupPlanner`).
        case regroup([WorkloadName: String])
        /// Examine the home host's volumes, because they don't yet have a lineage (identity and version history) or the
        /// deployment order's epoch.
        case examine
        /// Send a snapshot to these hosts in turn, skipping hosts that don't accept it, until the data exists `count` times.
        case renewCopies(count: Int, among: [String])
        case sendLog(to: String, server: Int32)
        /// Remove the last snapshot and the copies of a group that no longer requests copies.
        case dropCopies
        /// Delete these volumes or keep them under another name (set them aside), because the group now runs on another host.
        case retire([String])
        /// Keep these volumes under another name (set them aside). Each value is the volume's lineage ID. The volumes were
        /// restored on this host, but their services have continued with the home host's data.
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

    /// Returns whether the job matches the group's current volumes, home host and epoch.
    package func matchesVolumesHomeAndEpoch(of group: VolumeGroup) -> Bool {
        group.volumes == volumes && group.home == home && group.epoch == epoch
    }

    /// The shortest interval between two runs of this job. Jobs that renew copies may run often, if they cost little.
    package var interval: MonotonicTime.Duration {
        if case .renewCopies = kind { .seconds(9) } else { VolumeController.renewalInterval }
    }

    /// The delay before retrying after a failure.
    package var retry: MonotonicTime.Duration {
        switch kind {
        case .takeOver, .repair, .examine: .seconds(2)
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
        /// The volumes that running programs are writing to.
        package var written: Set<String> = []
        /// The workloads for which this host has an operator's key.
        package var operated: Set<WorkloadName> = []
        /// `moved` holds the groups whose last snapshot was sent to a new home host, and `staleSnapshots` the groups whose last
        /// snapshot is ten minutes old. Each group is identified by its volumes.
        package var moved: Set<[String]> = []
        package var staleSnapshots: Set<[String]> = []
        /// The process ID of the PostgreSQL server that writes to each group's volumes, keyed by those volumes.
        package var servers: [[String]: Int32] = [:]
        /// The groups with a backup due, keyed by their volumes. Each value is a revision string that changes with the backup settings.
        package var dueBackups: [[String]: String] = [:]

        package init() {}

        func epoch(of volume: String) -> UInt64? {
            records.first { !$0.isCopy && $0.volumes == [volume] }?.epoch
        }
    }

    /// The interval between copies: a little less than a minute, so that a copy is rarely older than a minute.
    package static let renewalInterval = MonotonicTime.Duration.seconds(58)
    /// The length of each host's turn, in seconds. Hosts that could write the same deployment order take turns instead of acting
    /// at once.
    private static let turnSeconds: UInt64 = 4
    /// How long a new home host waits for the service's first start before it examines volumes that were created from a copy.
    /// Examination gives the volumes the new epoch. That is harmful if a later deployment order keeps the service on its previous
    /// home host: the unused volumes would rank as newer than that host's writes.
    private static let firstStartDuration = MonotonicTime.Duration.seconds(8)

    /// The time at which each delayed job first became due. A job is delayed if it changes a group's home host or snapshot group
    /// keys, or examines newly adopted volumes.
    private var dueSince: [VolumeJob: MonotonicTime] = [:]
    /// Whether a takeover may be imminent, so that the agent should decide more often.
    package private(set) var isTakeoverPending = false

    /// Whether any job is due, but is still waiting for its delay to end.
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

    /// Returns whether the services of `rest` have moved to another host and taken the volumes of `group` along. Each service has
    /// its own deployment order. A change of the home host may therefore be interrupted between two services, or be partly undone
    /// by a stale order.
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
        // Compare lineage IDs, which identify a volume's data, because earlier releases created unrelated volumes of the same
        // name. Such volumes stay separate until a user decides.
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

    /// Returns how long a job must have been due before this host runs it. The delays make the operator hosts act one after another.
    private static func delayUntilThisHostsTurn(for kind: VolumeJob.Kind, _ view: VolumePlacementView)
        -> MonotonicTime.Duration
    {
        var operators: [String] = view.hosts.filter { $0.isAlive && !$0.hostStatus.details.operates.isEmpty }
            .map(\.hostStatus.host)
        if case .takeOver(let successor) = kind {
            operators = operators.filter { $0 == successor } + operators.filter { $0 != successor }
        } else {
            // Delay even the first operator host by one turn, because a host status may arrive before the deployment order that
            // explains the status.
            operators.insert("", at: 0)
        }
        var turns: Int = operators.firstIndex(of: view.list.host) ?? operators.count
        // Delay the removal of a snapshot group's key. The key identifies any member that still has a stale deployment order, and
        // that order must be repaired first.
        if case .regroup(let keys) = kind, keys.values.contains("") { turns += operators.count + 2 }
        return .seconds(UInt64(turns) * turnSeconds)
    }

    // MARK: Jobs on the home host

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
        // A home host with a blocked volume neither sends nor drops copies. Examine the volumes only if all the group's services
        // are stopped; the runner retries services that should be running.
        guard !isHeld else { return group.members.allSatisfy(\.isStopped) ? [.examine] : [] }
        guard !here.isEmpty, let own = view.status(of: group.home) else { return [] }
        var jobs: [VolumeJob.Kind] = isUnexamined ? [.examine] : []
        guard group.copies > 1 else {
            let isLeft: Bool =
                local.staleSnapshots.contains(group.volumes)
                || !view.hostsWithOldCopies(of: group, excludingHosts: []).isEmpty
            return jobs + (isLeft ? [.dropCopies] : [])
        }
        if let server = local.servers[group.volumes] {
            jobs += group.postgresLogRecipientHosts(in: view.hosts).map { .sendLog(to: $0, server: server) }
        }
        // Delay the first copy until the service has started, because a copy of a database that is still initializing wouldn't start.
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
        // Retain the volumes until the lease's voters accept the new deployment order. Until then, the order may be rewritten to
        // make this host the home host again.
        guard HomeConflictResolver.areLeasesConsistent(of: [group], view) else { return [] }
        // After a move, retain this host's old volumes as the second copy of the data, until some host has a copy from the
        // current epoch.
        let isCopied: Bool = view.hosts.contains {
            $0.hostStatus.details.volumeCopies(containingAnyOf: volumes).contains { $0.epoch >= group.epoch }
        }
        return group.copies == 1 || !local.moved.contains(group.volumes) || isCopied ? [.retire(volumes)] : []
    }

    /// Returns a job that sets aside (renames) restored volumes if the restore was interrupted before it sent its deployment
    /// order. At the next failover, those volumes would otherwise rank as newer than the copies.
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

    /// Returns the group's volumes whose data on this host has a lower epoch (home host counter) than the group. This includes
    /// volumes whose `VolumeRecord` was lost with its disk.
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
