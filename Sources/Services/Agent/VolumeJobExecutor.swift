// Collects the state of this host's volumes for the `VolumeController`, and executes the jobs that the controller chooses.

import AgentLogic
import HostClient
import HostSupport
import Placement
import Primitives
import SystemIO
import Volumes
import Workloads

package struct VolumeJobExecutor {
    private let paths: MeshPaths
    package private(set) var controller = VolumeController()
    private var unusedSnapshots = UnusedSnapshotTracker()

    package init(_ paths: MeshPaths) { self.paths = paths }

    /// Returns the volume jobs that should run now.
    ///
    /// - Parameters:
    ///   - groups: the groups of services that share volumes, whether deployed on this host alone or in the domain.
    ///   - domain: nil if this host is not in a domain, or hasn't received the domain's state yet.
    package mutating func desiredJobs(
        for groups: [VolumeGroup], _ domain: DomainHosts?, _ view: VolumePlacementView?
    )
        -> [AgentSubprocessJob]
    {
        let decided: [VolumeJob] = controller.jobsToRunNow(
            for: groups, view, localState(of: groups, domain), at: .current())
        var jobs: [AgentSubprocessJob] = decided.compactMap { [self] job in
            groups.first(where: job.matchesVolumesHomeAndEpoch).map { group in
                AgentSubprocessJob(job, subject: logDescription(of: job, group)) {
                    try self.execute(job, group, view)
                }
            }
        }
        guard let view else { return jobs }
        for group in groups where view.hosts.count > 1 && BackupKey.isNeededButNotStored(for: group, paths) {
            jobs.append(
                AgentSubprocessJob("the backup key of \(group.title)") { [paths] in
                    try BackupKey.loadOrFetch(for: group, paths)
                })
        }
        return jobs + cleanupJobs(keeping: groups.filter { !$0.home.isEmpty })
    }

    /// Returns cleanup jobs. The jobs finish or remove interrupted volume transfers, and remove the snapshots that none of
    /// `groups` needs.
    private mutating func cleanupJobs(keeping groups: [VolumeGroup]) -> [AgentSubprocessJob] {
        let copies: [VolumeRecord] = VolumeRecordStore(paths: paths).all.filter(\.isCopy)
        var jobs: [AgentSubprocessJob] = copies.filter {
            StoredVolumeCopy.hasUnfinishedTransferCommit($0, paths)
        }.map {
            record in
            AgentSubprocessJob("the copy of \(record.volumes[0])") { [paths] in
                _ = try StoredVolumeCopy(of: record.volumes, paths)
            }
        }
        let unfinished: [String] = StoredVolumeCopy.abandonedDirectories(excluding: copies, paths)
        if !unfinished.isEmpty {
            jobs.append(
                AgentSubprocessJob("unfinished copies") { StoredVolumeCopy.remove(abandoned: unfinished) })
        }
        let journals: [String] = StoredJournal.abandonedDirectories(excluding: copies, paths)
        if !journals.isEmpty {
            jobs.append(
                AgentSubprocessJob("old journals") { [paths] in
                    StoredJournal.remove(abandoned: journals, paths)
                })
        }
        let used: [String] = groups.map {
            SnapshotStore.directoryPath(for: .own, volumes: $0.volumes, in: paths)
        }
        let candidates: [String] = FileBytes.entryNames(inDirectory: paths.snapshotsDirectory)
            .filter { $0.hasPrefix("own-") && !$0.hasSuffix(".lock") }
            .map { "\(paths.snapshotsDirectory)/\($0)" }.filter { !used.contains($0) }
        let unused: [String] = unusedSnapshots.removableSnapshots(currentlyUnused: candidates, at: .current())
        if !unused.isEmpty {
            jobs.append(
                AgentSubprocessJob("old snapshots") { for path in unused { _ = try? removeTree(path) } })
        }
        return jobs
    }

    private func localState(of groups: [VolumeGroup], _ domain: DomainHosts?)
        -> VolumeController.LocalVolumeState
    {
        let own: String? = ImageServerWorkload.localHostName(paths)
        var local = VolumeController.LocalVolumeState()
        local.records = VolumeRecordStore(paths: paths).all
        local.lineages = VolumeLineageStore(paths: paths).all
        for group in groups {
            let localVolumes: [String] = group.volumes.filter {
                FileStatus(ManagedVolume($0, in: paths).directory) != nil
            }
            local.present.formUnion(localVolumes)
            local.operated.formUnion(
                group.members.map(\.spec.workload).filter { domain?.mayDeployWorkload($0) == true })
            guard group.home.isEmpty || group.home == own else {
                if !localVolumes.isEmpty, !VolumeWriterProcesses(of: localVolumes, in: paths).launches.isEmpty
                {
                    local.written.formUnion(localVolumes)
                }
                if FileStatus(VolumeCopySender.volumeMoveReceiptPath(group, paths)) != nil {
                    local.moved.insert(group.volumes)
                }
                continue
            }
            if let backup = ScheduledBackup(group, paths), backup.isDue {
                local.dueBackups[group.volumes] = backup.name
            }
            if group.sync.isEnabled {
                local.volumeServers[group.volumes] = VolumeServerClient(of: group.volumes, paths)?.process
            } else if group.copies > 1 {
                local.servers[group.volumes] = PostgresWALSender.serverProcess(of: group, paths)
            }
            if hasStaleSnapshot(group) { local.staleSnapshots.insert(group.volumes) }
        }
        return local
    }

    private func hasStaleSnapshot(_ group: VolumeGroup) -> Bool {
        let index = FileStatus(
            SnapshotStore.directoryPath(for: .own, volumes: group.volumes, in: paths) + "/index")
        return index.map { $0.modified < WallTime.currentSeconds() - 600 } ?? false
    }

    /// Describes a job for log messages.
    private func logDescription(of job: VolumeJob, _ group: VolumeGroup) -> String {
        switch job.kind {
        case .takeOver: "the takeover of \(group.title) from \(group.home) in epoch \(group.epoch)"
        case .repair: "the stale order of \(group.title) for \(group.home) in epoch \(group.epoch)"
        case .regroup: "the shared snapshots of \(group.title)"
        case .examine: "the volumes of \(group.title)"
        case .renewCopies: "copies of \(group.title) in epoch \(group.epoch)"
        case .sendLog(let host, _): "the log of \(group.title) for \(host)"
        case .streamJournal: "the synchronous copies of \(group.title)"
        case .dropCopies: "old copies of \(group.title)"
        case .retire: "the old data of \(group.title)"
        case .abandonRestore: "the unused restore of \(group.title)"
        case .backUp: "the backup of \(group.title)"
        }
    }

    /// Executes a job. Called in the job's child process.
    private func execute(_ job: VolumeJob, _ group: VolumeGroup, _ view: VolumePlacementView?) throws {
        switch job.kind {
        case .takeOver(let host):
            if let line = try VolumePlacementOrderWriter.failOverService(job, to: host, paths) {
                AgentLog.write(line)
            }
        case .repair(let home):
            if let line = try VolumePlacementOrderWriter.moveHomeToHostWithNewerData(job, to: home, paths) {
                AgentLog.write(line)
            }
        case .regroup(let keys): try VolumePlacementOrderWriter.updateVolumeGroupKeys(job, to: keys, paths)
        case .examine: try VolumeDataVerifier(group, paths).verifyDataBeforeSnapshot(of: group)
        case .renewCopies:
            if let view {
                _ = try VolumeCopySender.updateCopiesAndRecordOutcome(
                    group, in: view, tries: 1, isRoutine: true, paths)
            }
        case .sendLog(let host, let server):
            try PostgresWALSender(group, to: host, server: server, paths).run()
        case .streamJournal:
            var streaming = SyncCopyJob(group, paths)
            try streaming.run()
        case .dropCopies:
            if hasStaleSnapshot(group) {
                try SnapshotStore(.own, of: group.volumes, in: paths).deleteStoreDirectory()
            }
            try VolumeDataVerifier(group, paths).verifyDataBeforeSnapshot(of: group)
            if let view { VolumeCopySender.dropSurplusCopies(group, except: [], view, paths) }
        case .retire: try OldHomeVolumeCleanup.deleteOrSetAsideVolumes(group, paths)
        case .abandonRestore(let volumes):
            try OldHomeVolumeCleanup.setAsideUnusedRestoredVolumes(restored: volumes, of: group, paths)
        case .backUp: try ScheduledBackup(group, paths)?.run(isForced: false)
        }
    }
}
