// Implements `mesh volume restore --backup`, which restores a backup's volumes to a single point in time. Existing local volumes
// are set aside (kept under another name).

import AgentLogic
import ConfigFiles
import Glibc
import HostClient
import HostSupport
import Identity
import Orders
import Placement
import Primitives
import SystemIO
import Workloads

package enum BackupRestore {
    /// Restores `volume`, and the project's other volumes in the same backup.
    ///
    /// - Parameters:
    ///   - repository: the backup repository; nil to use the one that the service was deployed with.
    ///   - stopsAll: whether `stopProject` also stops the services that mount `volume` itself.
    ///   - stopProject: called after the backup has been read, if the backup has volumes whose services must be stopped.
    /// - Returns: the restored volumes, and the backup's age in seconds.
    package static func restore(
        _ volume: ManagedVolume, from repository: String?, _ choice: BackupCatalog.BackupSelector,
        stopsAll: Bool,
        _ directories: MeshDirectories, stopProject: () throws -> Void
    ) throws -> (volumes: [ManagedVolume], age: Int) {
        let paths = directories.paths
        let typed: BackupKey? = keyFromEnvironment
        let restic: Restic = try openRepository(for: volume.qualifiedName, at: repository, paths)
        if !stopsAll { try VolumeRecovery.requireNotRunning(volume.qualifiedName, paths) }
        let backups: BackupCatalog = try restic.listBackups()
        guard let backup = backups.backup(of: volume.qualifiedName, matching: choice) else {
            throw choice.notFoundError(of: volume.qualifiedName)
        }
        if choice == .newest { noteAbandonedBackup(of: volume, in: backups, chosen: backup) }
        if !stopsAll {
            try VolumeRecovery.requireServicesCanMoveHere(
                volume: volume.qualifiedName, restoring: backup.volumes, paths)
        }
        let groups: [VolumeGroup] = try VolumeGroup.localAndDomainVolumeGroups(in: paths)
        let group: VolumeGroup? = groups.first { $0.volumes.contains(volume.qualifiedName) }
        let foreign: [String] = group.map { self.volumesOfUnrelatedServices(outside: $0, in: groups) } ?? []
        let own: [String] = backup.volumes.filter { !foreign.contains($0) }
        let volumes: [ManagedVolume] = own.map { ManagedVolume($0, in: paths) }.filter {
            $0.namespace == volume.namespace && (try? ConfigurationGrammar.parseVolumeName($0.name)) != nil
        }
        let others: [String] =
            group?.parts.filter { stopsAll || !$0.volumes.contains(volume.qualifiedName) }.flatMap(\.volumes)
            ?? []
        for volume in volumes {
            if !others.contains(volume.qualifiedName) { try volume.requireNotRunning(directories) }
            try volume.requireNoMounts()
        }
        if !stopsAll,
            let lacking = group?.dataVolumes.first(where: {
                others.contains($0) && !backup.volumes.contains($0)
            })
        {
            UserNotices.send(
                "warning: this backup lacks \(lacking), so the project's data will be from different times\n")
        }
        UserNotices.send(
            Table.sanitized(
                "mesh: restoring the backup \(backup.id.prefix(8)) of \(WallTime.rfc3339(seconds: backup.seconds))"
            ) + "\n")
        let store = try SnapshotStore(.backup, of: volumes.map(\.qualifiedName), in: paths)
        defer { store.deleteStoreDirectory() }
        let tree = try restic.restore(backup, into: store)
        guard volumes.allSatisfy({ FileStatus("\(tree)/\($0.name)", followsLink: false)?.isLink == false })
        else {
            throw CommandError(
                "the backup \(backup.id.prefix(8)) is missing a volume that it lists",
                fix: "inspect it with restic")
        }
        try DiskSpace.syncFileSystem(store.directory)
        if let typed {
            try typed.save(for: volumes.map(\.qualifiedName), paths)
            try setBackupKeyInDeploymentOrders(typed, at: repository, of: volume, paths)
        }
        if volumes.contains(where: { others.contains($0.qualifiedName) }) { try stopProject() }
        for volume in volumes { try volume.requireNotRunning(directories) }
        // Rename all existing volume directories before restoring any, so that a crash midway can't leave the services to start
        // on a mix of old and restored data.
        for volume in volumes where volumes.count > 1 { try volume.setDirectoryAsideKeepingRecords(paths) }
        for volume in volumes { try volume.restoreContent(from: "\(tree)/\(volume.name)", paths) }
        return (volumes, max(0, WallTime.currentSeconds() - backup.seconds))
    }

    private static func noteAbandonedBackup(
        of volume: ManagedVolume, in backups: BackupCatalog, chosen backup: BackupCatalog.Backup
    ) {
        if let last = backups.mostRecentlyCreatedBackup(of: volume.qualifiedName),
            last != backup
        {
            UserNotices.send(
                Table.sanitized(
                    "note: the later backup \(last.id.prefix(8)) has data that was abandoned; "
                        + "restore it with --at \(last.id.prefix(8))"
                ) + "\n")
        }
    }

    /// Returns the volumes of services that are unrelated to `group`. A restore skips these volumes even if they are in the
    /// backup. Services are related if they share a volume, or their specs have the same `placement.data.group`. That value stays
    /// valid during a move to another host.
    private static func volumesOfUnrelatedServices(outside group: VolumeGroup, in groups: [VolumeGroup])
        -> [String]
    {
        let keys = Set(group.members.map(\.spec.placement.data.group)).subtracting([""])
        return groups.filter { other in
            !other.volumes.contains(where: group.volumes.contains)
                && !other.members.contains { keys.contains($0.spec.placement.data.group) }
        }.flatMap(\.volumes)
    }

    /// Updates the project's deployed services to use `key` for their backups. A `mesh apply` before the restore may have
    /// generated a new key that can't open the repository.
    private static func setBackupKeyInDeploymentOrders(
        _ key: BackupKey, at place: String?, of volume: ManagedVolume, _ paths: MeshPaths
    ) throws {
        guard let runner = try RunnerClient(paths),
            let own = try VolumeGroup.localAndDomainVolumeGroups(in: paths).first(where: {
                $0.volumes.contains(volume.qualifiedName)
            })?
            .backups
            .first, own.password.isEmpty, own.keyID != key.id,
            // Change nothing if the backups go to another host (`host:`). That host has a separate repository for each backup key.
            own.host == nil,
            try place.map(BackupSettings.validateRepository) ?? own.repository == own.repository
        else { return }
        for hosts in [DomainHosts(own: runner), DomainHosts.connectIfDomainStateReceived(paths)].compactMap({
            $0
        }) {
            let names: [WorkloadName] = try hosts.volumeGroups().flatMap(\.members).map(\.spec.workload)
                .filter {
                    $0.namespace == volume.namespace && hosts.mayDeployWorkload($0)
                }
            try hosts.changeDeploymentOrders(names) { order in
                guard case .run(var spec, let isStopped, let turn) = order.subject,
                    let settings = spec.placement.data.backup, settings.repository == own.repository,
                    settings.keyID == own.keyID
                else { return nil }
                spec.placement.data.backup?.keyID = key.id
                UserNotices.send(
                    "note: backups of \(spec.workload) will use this key (the restored backup's) "
                        + "instead of the new one\n")
                return .run(spec, isStopped: isStopped, turn: turn)
            }
        }
    }

    /// Starts the service on this host if the host that stored its volumes is no longer listed in the domain. This host must be
    /// allowed to run and to deploy the service.
    ///
    /// - Returns: a line that reports the start or suggests the next step. Empty unless that other host is known to be down.
    package static func startRestoredService(_ volume: ManagedVolume, _ paths: MeshPaths) throws -> String {
        guard let hosts = DomainHosts.connectIfDomainStateReceived(paths),
            let own = AuthenticatedHost.localHost(paths),
            let group = try? hosts.volumeGroup(withVolume: volume.qualifiedName), !group.home.isEmpty,
            try !HostStatusLookup.isAlive(group.home, hosts)
        else { return "" }
        let all = try hosts.allHosts().map(\.hostStatus)
        guard !all.contains(where: { $0.host == group.home }), own.mayRunAll(group.workloads),
            all.contains(where: {
                $0.host == own.host && $0.duty == .open && group.placementConditionsAreMet(by: $0)
            }),
            hosts.mayOperateAllServices(in: group)
        else {
            return
                "if \(group.home) is off, start \(group.title) from the restored data: "
                + "mesh hosts drain \(group.home) --off"
        }
        try group.setHomeHost(own.host, hosts)
        return "\(group.title) starts with the restored data on \(own.host)"
    }

    /// The key in `RESTIC_PASSWORD`, which overrides the service's backup key.
    private static var keyFromEnvironment: BackupKey? {
        getenv("RESTIC_PASSWORD").flatMap { $0[0] == 0 ? nil : BackupKey(text: String(cString: $0)) }
    }

    /// Opens the backup repository of `subject` for reading.
    ///
    /// - Parameter subject: the name of a volume, or the name of a namespace if its services aren't known.
    static func openRepository(for subject: String, at repository: String?, _ paths: MeshPaths) throws
        -> Restic
    {
        let group = try VolumeGroup.localAndDomainVolumeGroups(in: paths).first {
            $0.volumes.contains(subject) && !$0.backups.isEmpty
        }
        var settings = group?.backups.first ?? BackupSettings()
        if let repository {
            settings.repository = try PolicyGrammar.withParseErrorAsUsageError {
                () throws(ConfigurationError) in
                try BackupSettings.validateRepository(repository)
            }
        } else if group == nil {
            throw CommandError(
                "no known service backs up \(subject)",
                fix:
                    "specify the repository: RESTIC_PASSWORD=… mesh volume restore --backup "
                    + "\(subject) PLACE"
            )
        }
        guard let key = try keyFromEnvironment ?? group.map({ try BackupKey.loadOrFetch(for: $0, paths) })
        else {
            throw CommandError(
                "the backup key is missing", fix: "set the variable RESTIC_PASSWORD", exitCode: 64)
        }
        // Backups that go to another host (`host:`) are stored in one subdirectory for each backup key. If `repository` has a
        // subdirectory for `key`, use that as the repository.
        if repository != nil, FileStatus("\(settings.repository)/\(key.id)/config") != nil {
            settings.repository += "/\(key.id)"
        }
        // For a namespace, use an arbitrary volume name, because the repository depends only on the namespace.
        let restic = try Restic(
            settings, key: key, for: subject.contains("/") ? subject : subject + "/data", paths)
        try restic.selectKeyFileWithoutRepair()
        return restic
    }
}
