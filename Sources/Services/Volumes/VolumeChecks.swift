// The findings of `mesh check` about volumes, including the copies and backups that services have configured.

import AgentLogic
import HostClient
import HostSupport
import Orders
import Placement
import Primitives
import SystemIO
import Workloads

package enum VolumeChecks {
    package static func findings(_ paths: MeshPaths) -> [CheckFinding] {
        let hostStatuses = ((try? DomainHosts.connectIfDomainStateReceived(paths)?.allHosts()) ?? []).map(
            \.hostStatus)
        return cleanUpLayersAndReportSetAsideVolumes(hosts: hostStatuses, paths: paths)
            + findingsForVolumesBlockingStart(paths)
            + pausedServiceFindings(paths) + missingOrConflictingHomeFindings(paths)
            + reconnectedOffHostFindings(paths)
            + MovedBindMountReport.unusedDirectoryMessages(of: nil, paths).map {
                .note("volumes", $0, fix: "")
            }
            + SyncReport.missingDeviceFindings(paths) + copyTakeoverAndBackupFindings(paths)
    }

    /// Returns the `mesh check` results for volumes' copies, automatic failover and backups, with their ages. Unlike `findings`,
    /// this function has no side effects.
    package static func copyTakeoverAndBackupFindings(_ paths: MeshPaths) -> [CheckFinding] {
        let hosts: [HostStatusAndLiveness] =
            (try? DomainHosts.connectIfDomainStateReceived(paths)?.allHosts()) ?? []
        let own = ImageServerWorkload.localHostName(paths)
        return SyncReport.all(paths).map(\.report.finding)
            + ((try? VolumeGroup.localAndDomainVolumeGroups(in: paths)) ?? []).flatMap {
                group -> [CheckFinding] in
                func recordAtHome(of volume: String) -> VolumeRecord? {
                    group.home.isEmpty || group.home == own
                        ? VolumeRecordStore(paths: paths).record(of: volume)
                        : hosts.first { $0.hostStatus.host == group.home }?.hostStatus.details.volumeRecord(
                            of: volume)
                }
                let record: VolumeRecord? = recordAtHome(of: group.volumes[0])
                return
                    (group.copies > 1
                    ? [volumeCopyStatusFinding(for: group, hosts: hosts, problem: record?.trouble ?? "")]
                    : [])
                    + failoverReadinessFindings(for: group, paths: paths)
                    + (group.backups.isEmpty
                        ? [] : [backupStatusFinding(for: group, recordOfVolume: recordAtHome, paths: paths)])
            }
    }

    /// Reports volumes that are assigned to several hosts. Also reports volumes that are assigned to no host although they need
    /// one, for example for copies, backups or failover. A rollback in release 0.3.0 could cause this.
    private static func missingOrConflictingHomeFindings(_ paths: MeshPaths) -> [CheckFinding] {
        let works: [DeployedWorkloadList.PlacedWorkload] =
            (try? DomainHosts.connectIfDomainStateReceived(paths)?.placedWorkloads().works) ?? []
        let homeless: [DeployedWorkloadList.PlacedWorkload] = works.filter {
            $0.homeHost.isEmpty && !$0.volumes.isEmpty && $0.placement.count != .eachHost
                && ($0.placement.isExclusive || $0.placement.data.isProtected)
        }
        return SplitHomeVolume.conflicts(in: works).map {
            .error("volumes", $0.error.what, fix: $0.error.fix)
        }
            + homeless.map {
                .error(
                    "volumes",
                    "\($0.workload) has no host assigned for its data, "
                        + "so \($0.volumes.joined(separator: ", ")) is neither "
                        + "copied nor backed up",
                    fix: "apply its file again")
            }
    }

    private static func reconnectedOffHostFindings(_ paths: MeshPaths) -> [CheckFinding] {
        ((try? DomainHosts.connectIfDomainStateReceived(paths)?.fetchDomainVolumeView().returnedHosts) ?? [])
            .map {
                .note(
                    "volumes",
                    "\($0) was declared off and is connected again, but its volumes and workloads are ignored",
                    fix: "run mesh hosts uncordon \($0)")
            }
    }

    /// Reports services that were stopped for a restore, a move or an eject, and may have stayed stopped because that command was
    /// interrupted. In the first minute this is only a note, because a normal move also stops services for a few seconds.
    private static func pausedServiceFindings(_ paths: MeshPaths) -> [CheckFinding] {
        guard let runner = try? RunnerClient(paths) else { return [] }
        return [DomainHosts(own: runner), DomainHosts.connectIfDomainStateReceived(paths)].compactMap { $0 }
            .flatMap {
                hosts in
                ((try? hosts.placedWorkloads().works) ?? []).filter { !$0.shouldRun }.compactMap {
                    work -> CheckFinding? in
                    guard let order = try? hosts.fetchDeploymentOrderFromRunner(.order(work.workload)),
                        order.isPause
                    else {
                        return nil
                    }
                    let seconds: Int = max(0, WallTime.currentSeconds() - Int(order.issuedAt.seconds))
                    let text: String =
                        "\(work.workload) was stopped \(HumanReadable.duration(seconds: seconds)) ago for a restore, move or eject"
                    let fix: String = "if that command was interrupted, run it again"
                    return seconds < 60 ? .note("volumes", text, fix: fix) : .error("volumes", text, fix: fix)
                }
            }
    }

    private static func findingsForVolumesBlockingStart(_ paths: MeshPaths) -> [CheckFinding] {
        guard let runner = try? RunnerClient(paths) else { return [] }
        return [DomainHosts(own: runner), DomainHosts.connectIfDomainStateReceived(paths)].compactMap { $0 }
            .flatMap {
                hosts in
                ((try? hosts.volumeGroups()) ?? []).compactMap { group -> CheckFinding? in
                    guard
                        let held = try? BlockedVolumeDiagnosis(among: group.volumes, home: group.home, hosts)
                    else {
                        return nil
                    }
                    return .error(
                        "volumes", "\(group.title) waits: \(held.reason)",
                        fix: held.advice.joined(separator: "; "))
                }
            }
    }

    private static func cleanUpLayersAndReportSetAsideVolumes(hosts: [HostStatus], paths: MeshPaths)
        -> [CheckFinding]
    {
        let failures = OrphanedLayerCleanup.cleanUpOrphanedLayers(paths).map {
            CheckFinding.error("volumes", $0.what, fix: $0.fix)
        }
        let own: String? = ImageServerWorkload.localHostName(paths)
        func isVersion(_ title: String) -> Bool {
            title.contains("@") && !title.hasSuffix(ManagedVolume.editedFilesSuffix)
        }
        let names: [String] =
            ManagedVolume.all(in: paths).map(\.qualifiedName).filter(isVersion)
            + hosts.filter { $0.host != own }.flatMap { host in
                host.volumes.filter(isVersion).sorted().map { "\($0) on \(host.host)" }
            }
        guard let first = names.first else { return failures }
        let later: [CheckFinding] =
            (ManagedVolume.all(in: paths).map(\.qualifiedName)
            + hosts.filter { $0.host != own }.flatMap(\.volumes))
            .sorted().compactMap { title in
                ManagedVolume.newerDatabaseWritesAdvice(forVersion: title).map {
                    .note("volumes", "\(title) \($0)", fix: "")
                }
            }
        let more = names.count > 1 ? " and \(names.count - 1) more are" : " is"
        return failures + later + [
            .note(
                "volumes", "\(first)\(more) set aside, and no service uses that data",
                fix: "export such a volume with mesh volume backup, or free its space with mesh volume remove"
            )
        ]
    }

    private static func failoverReadinessFindings(for group: VolumeGroup, paths: MeshPaths) -> [CheckFinding]
    {
        guard group.takesOver,
            let report = try? TakeoverReport(group, DomainHosts.connectIfDomainStateReceived(paths))
        else {
            return []
        }
        let text = "\(group.title): \(report.text)"
        return [report.isReady ? .ok("takeover", text) : .error("takeover", text, fix: report.fix)]
    }

    private static func volumeCopyStatusFinding(
        for group: VolumeGroup, hosts: [HostStatusAndLiveness], problem trouble: String
    )
        -> CheckFinding
    {
        let held: [(host: HostStatusAndLiveness, record: VolumeRecord)] = hosts.flatMap { host in
            host.hostStatus.details.volumeCopies(containingAnyOf: group.volumes).map { (host, $0) }
        }
        let ages: [String] = held.map {
            "on \($0.host.hostStatus.host)\($0.host.isAlive ? "" : ", which is not responding"), "
                + "\($0.record.ageText) old"
                + ($0.record.trouble.isEmpty ? "" : ", and unusable")
        }
        let text = "\(group.title): " + (ages.isEmpty ? "none yet" : ages.joined(separator: "; "))
        if !trouble.isEmpty { return .error("copies", text, fix: trouble) }
        let usable: [VolumeRecord] = held.filter { $0.host.isAlive && $0.record.trouble.isEmpty }.map(
            \.record)
        // A copy is stale once it is five times as old as the interval between copies. That interval is normally about a minute.
        // It grows with the `pause:` setting, because a service runs at least ten times as long between snapshots as it pauses
        // for one.
        let pause: UInt64 = group.members.map(\.spec.placement.data.pauseSeconds).max() ?? 1
        let oldest: Int = WallTime.currentSeconds() - 5 * Int(max(60, pause * 11))
        if usable.count(where: { Int($0.time / 1_000) >= oldest }) + 1 >= group.copies {
            return .ok("copies", text)
        }
        if usable.count + 1 >= group.copies {
            return .error(
                "copies", text,
                fix: "the copies are not being updated; try mesh volume copy \(group.volumes[0])")
        }
        let isPossible: Bool =
            hosts.count { $0.isAlive && group.placementConditionsAreMet(by: $0.hostStatus) } >= group.copies
        return .error(
            "copies", text,
            fix: isPossible
                ? "the next copy is pending" : "the copies need more hosts that may run the service")
    }

    private static func backupStatusFinding(
        for group: VolumeGroup, recordOfVolume record: (String) -> VolumeRecord?, paths: MeshPaths
    )
        -> CheckFinding
    {
        let settings = group.backups.first ?? BackupSettings()
        let state = (record(group.volumes[0])?.backups ?? .init()).emptiedIfDestinationOrKeyChanged(settings)
        func ageText(_ time: UInt64) -> String {
            time == 0
                ? "never"
                : HumanReadable.duration(seconds: max(0, WallTime.currentSeconds() - Int(time))) + " ago"
        }
        let text =
            "\(group.title): backed up \(ageText(state.time)), restore tested \(ageText(state.trialTime))"
            + (BackupRestoreTrial.makeTrials(for: group, paths).isEmpty
                ? ", startup not tested" : ", startup tested \(ageText(state.startTime))")
        // Check for a missing repository now, because the next backup may be a day away. This check comes first, because a backup
        // whose disk vanished midway has recorded a misleading error.
        if state.hasRepository, settings.repository.hasPrefix("/"),
            group.home.isEmpty || group.home == ImageServerWorkload.localHostName(paths),
            FileStatus(settings.repository + "/config") == nil,
            let loss = try? BackupDestination(settings, of: group, paths).missingOrUnopenableRepositoryError(
                reason: nil)
        {
            return .error("backups", text, fix: loss.description)
        }
        if !state.trouble.isEmpty { return .error("backups", text, fix: state.trouble) }
        if state.time != 0, let lacking = group.volumesWithoutBackup(record).first {
            return .error("backups", text, fix: "the backup lacks \(lacking); the next backup is pending")
        }
        if settings.host == group.home {
            return .note(
                "backups", text,
                fix: "the backups are on the volume's own host, \(group.home): choose another destination")
        }
        return state.time == 0
            ? .note("backups", text, fix: "the first backup is pending") : .ok("backups", text)
    }
}
