// Implements `backup:`, which saves a single snapshot of a service's volumes to a restic repository. Once a week, the newest
// backup is restored separately, and a trial instance of the service is started on it (`BackupRestoreTrial`).

import AgentLogic
import Glibc
import HostClient
import HostSupport
import Identity
import Images
import Placement
import Primitives
import SystemIO
import Workloads

package struct ScheduledBackup {
    static let trialSeconds = 7 * 86_400

    private let group: VolumeGroup
    private let settings: BackupSettings
    /// The group's volumes that are on this host.
    let volumes: [String]
    private let paths: MeshPaths

    /// Returns nil if the service has no backup configured, or has no data on this host.
    package init?(_ group: VolumeGroup, _ paths: MeshPaths) {
        volumes = group.volumes.filter {
            FileStatus(ManagedVolume($0, in: paths).directory, followsLink: false) != nil
        }
        // Wait until a data volume exists, because the volumes with files that mesh generates appear slightly earlier.
        let awaited: [String] = group.dataVolumes.isEmpty ? volumes : group.dataVolumes
        guard awaited.contains(where: volumes.contains), let settings = group.backups.first else {
            return nil
        }
        self.group = group
        self.settings = settings
        self.paths = paths
    }

    private var state: VolumeRecord.BackupStatus {
        (VolumeRecordStore(paths: paths).record(of: volumes[0])?.backups ?? .init())
            .emptiedIfDestinationOrKeyChanged(
                settings)
    }

    /// The job's name. The name changes with the settings and volumes, and with the availability of the key or backup host. A new
    /// name makes the job run immediately.
    package var name: String {
        var hasher = Hasher()
        hasher.combine(group.backups)
        hasher.combine(volumes)
        hasher.combine(BackupKey.storedKey(settings, of: volumes[0], paths) != nil)
        if let host = settings.host, let hosts = DomainHosts.connectIfDomainStateReceived(paths) {
            hasher.combine(try? HostStatusLookup.isAlive(host, hosts))
        }
        return "the backup of \(group.title) (\(UInt16(truncatingIfNeeded: hasher.finalize())))"
    }

    /// Whether the job should run: either a backup is due, or the repository's id isn't recorded, as after an upgrade from an
    /// earlier release. The job opens the repository, which repairs the repository and records the id.
    package var isDue: Bool { isBackupDue || state.repository.isEmpty }

    /// The volumes that have no recorded backup.
    private var volumesWithoutBackup: [String] {
        let lacking: [String] = group.volumesWithoutBackup(VolumeRecordStore(paths: paths).record(of:))
        return lacking.filter(volumes.contains) + (state.time == 0 ? [volumes[0]] : [])
    }

    private var multiPartGroupKey: String { group.hasSeveralParts ? VolumeRecord.shortHash(of: volumes) : "" }

    private var isBackupDue: Bool {
        guard volumesWithoutBackup.isEmpty else { return true }
        // Back up a newly merged volume group immediately, because the former groups were backed up at different times. The
        // exception is a backup that this host didn't make, but found in the repository. Such a backup must not be superseded.
        if state.jointKey != multiPartGroupKey, !multiPartGroupKey.isEmpty, state.time > state.foundTime,
            state.trouble.isEmpty
        {
            return true
        }
        return BackupCatalog.isBackupDue(group.backups, after: state, at: KeyFiles.nowInWholeSeconds()) {
            moment in
            var time = time_t(moment)
            var parts = tm()
            localtime_r(&time, &parts)
            return Int64(parts.tm_gmtoff)
        }
    }

    /// Runs the backup, and stores the outcome in the volumes' records.
    ///
    /// - Parameters:
    ///   - isForced: whether to back up even if no backup is due, as when another process has just created one.
    ///   - acceptsNewRepository: whether to accept that the destination's previous repository no longer exists.
    package func run(isForced: Bool, acceptsNewRepository: Bool = false) throws {
        let store = try SnapshotStore(.backup, of: volumes, in: paths)
        guard isForced || isDue else { return }
        store.deleteStoreDirectory()
        defer { store.deleteStoreDirectory() }
        var isMade = false
        do {
            let place = try BackupDestination(settings, of: group, paths)
            let isWanted = isForced || isBackupDue
            if acceptsNewRepository { try place.resetBackupStatusOfLocalVolumes() }
            let restic = try Restic(
                settings, key: try BackupKey.loadOrFetch(for: group, paths), for: volumes[0], paths)
            let id = try restic.openOrCreateRepository(at: place)
            // Check that the recorded backup still exists, because a repair may have set aside a backup made by an earlier release.
            let isMissing =
                try !isWanted && restic.listBackups().mostRecentlyCreatedBackup(of: volumes[0]) == nil
            // Find the volumes already backed up to this repository. A service that joined the volume group may have used another
            // key for its volumes.
            let known: [String] = volumes.filter { volume in
                VolumeRecordStore(paths: paths).record(of: volume).map {
                    $0.backups.repository == id && $0.backups.time > 0
                }
                    == true
            }
            try updateBackupRecords { $0.repository = id }
            if isWanted || isMissing {
                isMade = try snapshotAndBackUp(
                    restic, using: store,
                    unlessAlreadyBackedUp: isForced ? [] : volumesWithoutBackup.filter { !known.contains($0) }
                )
            }
            if isMade {
                // Test the restore before pruning, so that older backups are retained while the newest backup fails the restore test.
                try testRestoreIfDue(restic, in: store)
                try restic.pruneOldBackups(volumes, keeping: group.backups.map(\.keep).max() ?? settings.keep)
            }
            try updateBackupRecords { $0.trouble = "" }
        } catch {
            try? updateBackupRecords {
                ($0.trouble, $0.isMade) = (String(CommandError(error).description.prefix(500)), isMade)
            }
            throw error
        }
    }

    /// Takes a snapshot and backs it up.
    ///
    /// - Parameter new: the volumes that this host has never backed up.
    /// - Returns: false, without backing up, if the repository already has a backup of any volume in `new`.
    private func snapshotAndBackUp(
        _ restic: Restic, using store: SnapshotStore, unlessAlreadyBackedUp new: [String]
    )
        throws -> Bool
    {
        for volume in volumes { try ManagedVolume(volume, in: paths).requireSymlinkNotBroken() }
        // If a service was redeployed after data loss, a new backup must not supersede the existing backup, which is about to be
        // restored.
        if !new.isEmpty,
            let found = try new.compactMap(restic.listBackups().mostRecentlyCreatedBackup(of:)).first
        {
            try updateBackupRecords {
                ($0.time, $0.foundTime) = (UInt64(max(1, found.seconds)), UInt64(WallTime.currentSeconds()))
                $0.jointKey = volumes.allSatisfy(found.volumes.contains) ? multiPartGroupKey : ""
            }
            return false
        }
        // Before the first backup, wait for the service to be healthy, because a database wouldn't start from a half-initialized
        // snapshot.
        if !new.isEmpty { BackupRestoreTrial.waitUntilRealServicesAreHealthy(of: group, paths) }
        try VolumeDataVerifier(group, paths).verifyDataBeforeSnapshot(of: group)
        let lineages: [String: VolumeLineage] = VolumeLineageStore(paths: paths).lineages(of: volumes)
        for member in group.members { try runPreBackupCommand(of: member.spec) }
        guard let snapshot = try VolumeSnapshot(of: volumes, in: store, tries: 10, paths) else {
            throw VolumeSnapshot.tooBusy
        }
        try restic.backUp(volumes, lineages, in: try SnapshotUnpacker.unpack(store.directory))
        try updateBackupRecords {
            ($0.time, $0.jointKey) = (UInt64(clamping: snapshot.time.seconds), multiPartGroupKey)
        }
        return true
    }

    /// Runs the weekly restore test if it is due. The test restores into the snapshot's directory, because a snapshot of the same
    /// data has just fitted there.
    private func testRestoreIfDue(_ restic: Restic, in store: SnapshotStore) throws {
        let trials = BackupRestoreTrial.makeTrials(for: group, paths)
        let last = trials.isEmpty ? state.trialTime : state.startTime
        // Allow the test to run an hour early, because a daily backup could otherwise postpone it by a day.
        guard WallTime.currentSeconds() + 3_600 - Int(last) >= ScheduledBackup.trialSeconds else { return }
        guard let backup = try restic.listBackups().mostRecentlyCreatedBackup(of: volumes[0]) else {
            throw CommandError("the repository doesn't list the new backup", fix: "inspect it with restic")
        }
        let tree = try restic.restore(backup, into: store)
        try updateBackupRecords { $0.trialTime = UInt64(WallTime.currentSeconds()) }
        for trial in trials { try trial.testRestoredVolumes(in: tree) }
        if !trials.isEmpty { try updateBackupRecords { $0.startTime = UInt64(WallTime.currentSeconds()) } }
    }

    private func runPreBackupCommand(of owner: WorkloadSpec) throws {
        guard let before = owner.placement.data.backup?.before, !before.isEmpty,
            !VolumeWriterProcesses(of: owner.volumes, in: paths).launches.isEmpty
        else { return }
        let places = ["--runtime-dir", paths.runtime, "--state-dir", paths.state]
        let run = try ExternalToolResult.run(
            [try ProgramSearch.requireMeshProgram(), "exec"] + places + [
                owner.workload.description, "sh", "-c", before,
            ])
        guard run.hasSucceeded else {
            throw CommandError(
                "the backup's before: command failed: \(ImageToolErrorTranslator.lastErrorMessage(inToolOutput: run.errorOutput))",
                fix: "test the command with mesh exec")
        }
    }

    private func updateBackupRecords(_ change: (inout VolumeRecord.BackupStatus) -> Void) throws {
        for volume in volumes {
            try VolumeRecordStore(paths: paths).update(volume) {
                $0.backups = $0.backups.emptiedIfDestinationOrKeyChanged(settings)
                change(&$0.backups)
            }
        }
    }
}
