// Implements `backup:`, which saves a single snapshot of a service's volumes to a restic repository. Once a week, the newest
// backup is restored separately, and a trial instance of the service may be started on it (`BackupRestoreTrial`).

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
    /// The volumes to back up: those of `group` that exist on this host.
    let volumes: [String]
    private let paths: MeshPaths

    /// Returns nil if the service has no backup configured, or has no data on this host.
    package init?(_ group: VolumeGroup, _ paths: MeshPaths) {
        volumes = group.volumes.filter {
            FileStatus(ManagedVolume($0, in: paths).directory, followsLink: false) != nil
        }
        // Wait until a volume with the user's data exists. Volumes whose files mesh generates don't count, because they appear
        // slightly earlier.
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

    /// The name of the backup job. The name changes when the settings or volumes change, or when the backup's key or destination
    /// host becomes available or unavailable. If the job is due, a new name makes it run immediately.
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

    /// Whether the backup job should run: either a backup is due, or the restic repository's id isn't recorded yet. The id may be
    /// missing after an upgrade from an earlier release. Running the job repairs the repository and records its id.
    package var isDue: Bool { isBackupDue || state.repository.isEmpty }

    /// The volumes that have no recorded backup.
    private var volumesWithoutBackup: [String] {
        let lacking: [String] = group.volumesWithoutBackup(VolumeRecordStore(paths: paths).record(of:))
        return lacking.filter(volumes.contains) + (state.time == 0 ? [volumes[0]] : [])
    }

    private var multiPartGroupKey: String { group.hasSeveralParts ? VolumeRecord.shortHash(of: volumes) : "" }

    private var isBackupDue: Bool {
        guard volumesWithoutBackup.isEmpty else { return true }
        // If services that were backed up separately now share one backup, make it immediately, because their last backups are
        // from different times. Skip this if the last backup was found in the repository instead of made by this host. Such a
        // backup must not be superseded.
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

    /// Runs the backup, and stores the outcome in each volume's `VolumeRecord`.
    ///
    /// - Parameters:
    ///   - isForced: whether to back up even if no backup is due. For example, another process may have just made one.
    ///   - acceptsNewRepository: whether to proceed although the repository that the destination used to have no longer exists.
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
            // Check that the repository still lists a backup. Repairing the repository may have moved away a backup that an
            // earlier release made.
            let isMissing =
                try !isWanted && restic.listBackups().mostRecentlyCreatedBackup(of: volumes[0]) == nil
            // Find the volumes already backed up to this repository. A service that was added to this shared backup may have used
            // another backup key for its volumes.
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

    /// Takes a snapshot of the volumes and saves it to the restic repository.
    ///
    /// - Parameter new: the volumes for which this host has no recorded backup. Empty for a forced backup.
    /// - Returns: false if the repository already has a backup of any volume in `new`. No backup is made in that case.
    private func snapshotAndBackUp(
        _ restic: Restic, using store: SnapshotStore, unlessAlreadyBackedUp new: [String]
    )
        throws -> Bool
    {
        for volume in volumes { try ManagedVolume(volume, in: paths).requireSymlinkNotBroken() }
        // Skip this host's first backup of a volume if the repository already has a backup of that volume. The service may have
        // been redeployed after data loss, and a new backup must not supersede the one that is about to be restored.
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
