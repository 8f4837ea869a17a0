// Predicts the effect of a host's loss on each service.
//
// Theory of operation
//
//   The forecast has few rules of its own. It builds the view that the other hosts would have once the lost host's time-limited
//   permissions to run services (leases) had expired. It then runs the real decision code on that view: the scheduler, the vote
//   on leases, the `VolumeController`, and `ManualFailoverPlan` for the command that a user would run.

import Identity
import Orders
import Placement
import Primitives
import Workloads

package struct HostLossForecast {
    package enum ServiceOutcome: Hashable, Sendable {
        /// These hosts start the lost instances.
        case restarts(on: [String])
        /// Some of the lost instances can't be placed on any host. `left` is the number of instances that run after the loss.
        case lacksHost(left: Int, obstacle: HostPlacementDiagnosis?)
        case takesOver(by: String, age: Int?)
        /// The service starts on another host, named by `on`, once a user runs `mesh hosts drain --off`. `age` is the age of the
        /// service's data on that host, or nil if the workload has no data or the age is unknown.
        case waitsForCommand(on: String, age: Int?)
        /// Like `waitsForCommand`, but the user must also pass `--accept-age` to `mesh hosts drain --off`. The option is needed
        /// because an unresponsive host has newer data, or because the copy on the new host lacks some volumes.
        case waitsForConsent(on: String, age: Int?, lacking: [String] = [])
        /// Another host, named by `on`, has a copy of the service's data, but can't start the service.
        case blocked(on: String, reason: String?)
        case waitsForBackup(age: Int, place: String)
        /// The service waits for the lost host, because a local mount ties it there.
        case waitsForHost(Mount)
        case losesData
        /// The service may run only while a majority of voting hosts renews its permission (a lease), and the lost host is one of
        /// the voters. The remaining voters are no majority, so the host that stores the service's data has to stop the service.
        case losesLease
        case needs(WorkloadName)
        /// The lost host is running a job that may be started at most once. So no other host repeats the interrupted job.
        case endsRun

        package var isDown: Bool {
            switch self {
            case .restarts, .takesOver: false
            case .lacksHost(let left, _): left == 0
            default: true
            }
        }
    }

    /// The ways in which a workload's config can guard against a host's loss: automatic failover, or copies of the data on other hosts.
    package enum HostLossProtection: Sendable { case takeover, copies }

    package struct ServiceImpact: Sendable {
        package let workload: WorkloadName
        package let outcome: ServiceOutcome
        /// The safeguard that the config requests (automatic failover or copies), but that would fail to protect the service. Nil
        /// if there is no such safeguard.
        package fileprivate(set) var unmet: HostLossProtection?
        /// Whether the host that would run the service next must pull from an image registry, because no other host is known to
        /// have the service's images.
        package fileprivate(set) var needsRegistry = false
        /// The project's other services that were backed up separately from this service. After a restore, their data and this
        /// service's data may be from different points in time.
        package fileprivate(set) var apart: [String] = []
        /// The workload's volume group (the services that share data or snapshots). Nil if the workload has no home host, or if
        /// the outcome is `needs` or `endsRun`.
        package fileprivate(set) var group: VolumeGroup?
    }

    package let host: String
    /// A line for each service that the loss affects, sorted by name.
    package private(set) var lines: [ServiceImpact] = []
    private let before: VolumePlacementView
    private let after: VolumePlacementView
    @Boxed private var placer: HostPlacer

    /// - Parameter groups: the volume groups of all workloads that have a home host. On a standalone host, the groups name no
    ///   home host, and all of them are lost with that host.
    package init(losing lost: HostStatus, _ groups: [VolumeGroup], _ view: VolumePlacementView) {
        host = lost.host
        before = view
        after = view.simulatingLoss(ofHost: lost.host)
        placer = HostPlacer(viewing: after.list, after.hosts.map { ($0.hostStatus, $0.isAlive) })
        if after.hosts.contains(where: \.isAlive) { lines = impactsOnInstancesWithoutHome(losing: lost) }
        let units: [VolumeGroup] = groups.flatMap {
            $0.home == lost.host ? after.subgroupsFailingOverSeparately(of: $0) : [$0]
        }
        for group in units {
            let isHome: Bool = group.home == host || group.home.isEmpty
            guard
                let outcome = isHome
                    ? outcomeOfLosingHomeHost(of: group) : outcomeOfLosingLeaseVoter(of: group)
            else {
                continue
            }
            let apart: [String] = isHome ? group.servicesNotSharingSnapshots(among: units) : []
            lines += group.members.filter { isHome || !$0.isStopped }.map { member in
                var line = ServiceImpact(workload: member.spec.workload, outcome: outcome, group: group)
                line.apart = apart + servicesBackedUpSeparately(from: member, in: group, outcome: outcome)
                line.unmet = HostLossForecast.protectionNotProvided(by: outcome, for: group)
                return line
            }
        }
        for (slot, record) in lost.details.runs
        where record.state == .begun && record.host == host && lost.assignments[slot] != nil {
            // If the service is already predicted to be down, keep that prediction instead of reporting an interrupted job. The
            // loss of the service's data matters more.
            guard !lines.contains(where: { $0.workload == slot.workload && $0.outcome.isDown }) else {
                continue
            }
            lines.removeAll { $0.workload == slot.workload }
            lines.append(ServiceImpact(workload: slot.workload, outcome: .endsRun))
        }
        for index in lines.indices {
            lines[index].needsRegistry = restartNeedsImageRegistry(lines[index], lostHost: lost)
        }
        markDependentServicesDown()
        lines.sort { $0.workload < $1.workload }
    }

    // MARK: Instances that aren't tied to a host by their data

    private func impactsOnInstancesWithoutHome(losing lost: HostStatus) -> [ServiceImpact] {
        let moves = Dictionary(grouping: placer.predictPlacements(afterLosing: lost), by: \.slot.workload)
        return moves.filter { !IdentityPattern.meshOwn.matches($0.key) }.map { name, slots in
            let hosts: [String] = slots.compactMap(\.host)
            guard hosts.count < slots.count else {
                return ServiceImpact(workload: name, outcome: .restarts(on: Set(hosts).sorted()))
            }
            let answers: [HostPlacementDiagnosis] = placer.placementReports(for: name).filter {
                $0.verdict != .silent
            }
            let staying: Int = after.hosts.filter(\.isAlive).reduce(0) { count, host in
                count + host.hostStatus.assignments.keys.count { $0.workload == name }
            }
            return ServiceImpact(
                workload: name,
                outcome: .lacksHost(
                    left: staying + hosts.count, obstacle: answers.first { !$0.runsOrCouldRun }))
        }
    }

    // MARK: Volume groups

    private func outcomeOfLosingHomeHost(of group: VolumeGroup) -> ServiceOutcome? {
        // Report no outcome if these services have no volumes and are all stopped.
        guard !group.volumes.isEmpty || !group.members.allSatisfy(\.isStopped) else { return nil }
        if let mount = group.fixedMount { return .waitsForHost(mount) }
        let copies: VolumeDataRanking = after.rankedCopies(of: group.volumes, homeHost: host)
        guard !group.home.isEmpty else { return outcomeWithoutVolumeCopy(of: group) }
        if let successor = predictedFailoverHost(for: group) {
            return outcomeIfStartIsBlocked(of: group, on: successor)
                ?? .takesOver(
                    by: successor, age: copies.newestOnLiveHost(excluding: host).flatMap(copies.ageInSeconds))
        }
        if let succession = try? ManualFailoverPlan(of: group, consent: nil, after) {
            return outcomeIfStartIsBlocked(of: group, on: succession.home)
                ?? .waitsForCommand(on: succession.home, age: succession.data.flatMap(copies.ageInSeconds))
        }
        guard !group.volumes.isEmpty else { return .lacksHost(left: 0, obstacle: nil) }
        guard let older = copies.bestAcceptableCopy(excludingHost: host) else {
            return outcomeWithoutVolumeCopy(of: group)
        }
        return .waitsForConsent(on: older.host, age: copies.ageInSeconds(of: older), lacking: older.lacking)
    }

    /// Returns the host to which the services in `group` would fail over automatically, with their volumes. The result is the
    /// host that `VolumeController` would choose after its failover delay, running on a host that may deploy these services.
    private func predictedFailoverHost(for group: VolumeGroup) -> String? {
        let names: [WorkloadName] = group.members.map(\.spec.workload)
        guard group.takesOver,
            after.hosts.contains(where: {
                $0.isAlive && names.allSatisfy($0.hostStatus.details.hasOperatorKey)
            })
        else { return nil }
        var (controller, local) = (VolumeController(), VolumeController.LocalVolumeState())
        local.operated = Set(names)
        let start = MonotonicTime(nanoseconds: 0)
        for now in [start, start + .seconds(86_400)] {
            for case .takeOver(let successor) in controller.jobsToRunNow(for: [group], after, local, at: now)
                .map(
                    \.kind)
            {
                return successor
            }
        }
        return nil
    }

    private func outcomeIfStartIsBlocked(of group: VolumeGroup, on host: String) -> ServiceOutcome? {
        guard let status = after.status(of: host) else { return nil }
        if let reason = group.reasonMembersCannotStart(on: status) {
            return .blocked(on: host, reason: reason)
        }
        if !group.volumes.isEmpty, status.details.pressure == HostResourcePressure(.disk, isAcute: true) {
            return .blocked(on: host, reason: "its disk is full or nearly full")
        }
        let names: [WorkloadName] = group.members.map(\.spec.workload)
        return group.placementConditionsAreMet(by: status)
            && placer.hasCapacity(on: status, forWorkloads: names)
            ? nil : .blocked(on: host, reason: nil)
    }

    private func outcomeWithoutVolumeCopy(of group: VolumeGroup) -> ServiceOutcome {
        guard let settings = group.backups.first,
            settings.host != host, let details = before.status(of: host)?.details,
            let time = (group.volumes.prefix(1) + group.dataVolumes).map({
                group.lastRestorableBackupTime(of: details.volumeRecord(of: $0))
            }).min(),
            time > 0
        else { return .losesData }
        return .waitsForBackup(age: max(0, before.now - Int(clamping: time)), place: settings.repository)
    }

    /// Returns the services in `group` whose data isn't in the same backup as the data of `member`. That happens if the last
    /// backups were made before the project's services began to be backed up together.
    private func servicesBackedUpSeparately(
        from member: VolumeGroup.Member, in group: VolumeGroup, outcome: ServiceOutcome
    )
        -> [String]
    {
        guard case .waitsForBackup = outcome, group.hasSeveralParts,
            before.status(of: host)?.details.volumeRecord(of: group.dataVolumes[0])?.backups.jointKey.isEmpty
                == true
        else { return [] }
        return group.workloads.filter {
            !group.subgroup(containingVolume: member.spec.volumes[0]).workloads.contains($0)
        }
    }

    private func outcomeOfLosingLeaseVoter(of group: VolumeGroup) -> ServiceOutcome? {
        guard group.takesOver else { return nil }
        let isLost: Bool = group.members.contains { member in
            after.list.takeoverLeaseState(of: member.spec.workload, hosts: after.hosts)?.verdict
                == .noMajority
                && before.list.takeoverLeaseState(of: member.spec.workload, hosts: before.hosts)?.isHeld
                    == true
        }
        return isLost ? .losesLease : nil
    }

    private static func protectionNotProvided(by outcome: ServiceOutcome, for group: VolumeGroup)
        -> HostLossProtection?
    {
        let isWanted: Bool = !group.members.allSatisfy(\.isStopped)
        return switch outcome {
        case .takesOver: nil
        case .waitsForCommand: group.takesOver && isWanted ? .takeover : nil
        case .losesLease: .takeover
        default: group.copies > 1 && !group.volumes.isEmpty ? .copies : nil
        }
    }

    // MARK: Images and dependencies

    private func restartNeedsImageRegistry(_ line: ServiceImpact, lostHost lost: HostStatus) -> Bool {
        let next: [String]
        switch line.outcome {
        case .restarts(let hosts): next = hosts
        case .takesOver(let host, _), .waitsForCommand(let host, _), .waitsForConsent(let host, _, _):
            next = [host]
        default: return false
        }
        return next.contains { after.status(of: $0)?.details.needsRegistry.contains(line.workload) == true }
            || lost.details.imagesOf.contains(line.workload)
                && !after.hosts.contains {
                    $0.isAlive && $0.hostStatus.details.imagesOf.contains(line.workload)
                }
    }

    /// Marks a service as down if any of its direct or transitive dependencies is down. Dependencies that only need to have
    /// completed are ignored.
    private mutating func markDependentServicesDown() {
        var down = Set(lines.filter(\.outcome.isDown).map(\.workload))
        var rest: [DeployedWorkloadList.PlacedWorkload] = before.list.works.filter {
            $0.shouldRun && !$0.needs.isEmpty
        }
        while let (index, need) = rest.indices.lazy.compactMap({ index -> (Int, StartDependency)? in
            rest[index].needs.first { $0.condition != .completed && down.contains($0.workload) }.map {
                (index, $0)
            }
        }).first {
            let name: WorkloadName = rest.remove(at: index).workload
            guard down.insert(name).inserted else { continue }
            lines.removeAll { $0.workload == name }
            lines.append(ServiceImpact(workload: name, outcome: .needs(need.workload)))
        }
    }
}
