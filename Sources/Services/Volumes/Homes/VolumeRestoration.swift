// Implements `mesh volume restore`: replaces the data of volumes, and lets their services continue with the restored data. The
// source is a copy, a backup, an archive, or a version that was set aside (kept under another name).

import AgentLogic
import HostClient
import HostSupport
import Identity
import Placement
import Primitives
import SystemIO
import Workloads

package struct VolumeRestoration {
    package enum RestoreSource: Equatable {
        case copy
        /// A backup from the repository at `place`, or from the service's configured destination if `place` is nil.
        case backup(place: String?, BackupCatalog.BackupSelector = .newest)
        case file(String)
    }

    /// The restored volumes. Each `outcome` is a phrase to be printed after the volume's name.
    package private(set) var restored: [(volume: ManagedVolume, outcome: OutcomeText)] = []
    /// Whether the restore has taken effect. False if a backup was restored, but a service still uses other data.
    package private(set) var isInEffect: Bool = true
    package private(set) var remarks: [String] = []
    private var pauses: [TemporaryServiceStop] = []
    private var isPartlyRestored: Bool = false

    package init(of title: String, from source: RestoreSource, _ directories: MeshDirectories) throws {
        do { try restoreVolume(named: title, from: source, directories: directories) } catch {
            guard !isPartlyRestored else {
                let failure = CommandError(error)
                throw CommandError(
                    "\(failure.what); the project is partly restored, so its services stay stopped",
                    fix: "\(failure.fix), and repeat this command")
            }
            for pause in pauses { pause.resumeAfterFailure() }
            throw error
        }
        for pause in pauses { try pause.resume() }
        if let hosts = DomainHosts.connectIfDomainStateReceived(directories.paths) {
            try VolumeRecovery.waitUntilHostStatusShowsVolumes(restored.map(\.volume.qualifiedName), hosts)
        }
    }

    private mutating func recordRestoredVolumes(_ volumes: [ManagedVolume], outcome: OutcomeText) {
        restored += volumes.map { ($0, outcome) }
    }

    /// Pauses the services whose volumes share a snapshot with `volumes`.
    ///
    /// - Parameter includesUsers: whether to also pause all services that mount `volumes` themselves. If false, those that are
    ///   already stopped or can't start are skipped.
    private mutating func pauseServicesInVolumeGroups(
        of volumes: [String], includingMountingServices includesUsers: Bool, _ paths: MeshPaths
    ) throws {
        guard pauses.isEmpty, let runner = try RunnerClient(paths) else { return }
        for volume in volumes {
            let hosts: DomainHosts =
                try VolumeRecovery.volumeGroupWithReachableHome(containing: volume, paths)?.1
                ?? DomainHosts(own: runner)
            guard let group = try hosts.volumeGroups().first(where: { $0.volumes.contains(volume) }) else {
                continue
            }
            let idle: [String] =
                includesUsers
                ? [] : try VolumeRecovery.stoppedOrBlockedServices(mounting: volume, in: group, hosts)
            let skipped: [String] = idle + pauses.flatMap(\.names).map(\.description)
            let pause = try TemporaryServiceStop(
                of: group.members.map(\.spec.workload).filter { !skipped.contains($0.description) }, hosts)
            pauses.append(pause)
            for name in pause.names {
                UserNotices.send(
                    "mesh: stopping \(name), because its volumes are restored too, to the same point in time\n"
                )
            }
            if !pause.names.isEmpty, pauses.count(where: { !$0.names.isEmpty }) == 1 {
                UserNotices.send("mesh: if this command is interrupted, run it again\n")
            }
            try pause.pauseServices()
            try hosts.waitUntilInstancesExit(pause.names)
        }
    }

    /// Restores all volumes of a namespace. The services resume only after the last volume is restored.
    private mutating func restore(
        project namespace: String, from place: String?, _ choice: BackupCatalog.BackupSelector,
        _ directories: MeshDirectories
    ) throws {
        let paths: MeshPaths = directories.paths
        let backups = try ProjectBackups(of: namespace, from: place, paths)
        let chosen: [(volume: String, backup: BackupCatalog.Backup)] = backups.backupsToRestore(
            matching: choice)
        guard !chosen.isEmpty else { throw choice.notFoundError(of: namespace) }
        let lacking: [String] = backups.volumesInUse.filter { volume in
            !chosen.contains { $0.backup.volumes.contains(volume) }
        }
        guard lacking.isEmpty else {
            throw CommandError(
                "\(lacking.joined(separator: ", ")) has no backup of that time, so the project can't be restored as a "
                    + "whole; nothing was changed",
                fix:
                    "apply the project's files of that time first; or, to keep that volume as it is, stop the services "
                    + "and run on their host: mesh volume restore --backup \(chosen[0].volume) --at "
                    + chosen[0].backup.id.prefix(8)
            )
        }
        for (volume, _) in chosen {
            try VolumeRecovery.requireNoMoveInProgress(volume, paths)
            try VolumeRecovery.requireServicesCanMoveHere(
                volume: volume, restoring: chosen.flatMap(\.backup.volumes), paths)
        }
        for (volume, backup) in chosen {
            let (volumes, age) = try BackupRestore.restore(
                ManagedVolume(volume, in: paths), from: place, .id(backup.id), stopsAll: true, directories
            ) {
                try pauseServicesInVolumeGroups(
                    of: chosen.map(\.volume), includingMountingServices: true, paths)
            }
            recordRestoredVolumes(volumes, outcome: VolumeRestoration.restoredFromBackupText(ageSeconds: age))
            isPartlyRestored = true
        }
        isPartlyRestored = false
        var finished: Set<String> = []
        for (volume, _) in chosen where !finished.contains(volume) {
            finished.formUnion(
                try VolumeGroup.localAndDomainVolumeGroups(in: paths).first { $0.volumes.contains(volume) }?
                    .volumes
                    ?? [])
            try switchServicesToRestoredVolume(ManagedVolume(volume, in: paths), isBackup: true, paths)
        }
        try warnOfUnrestoredVolumes(in: namespace, paths)
    }

    private static func restoredFromBackupText(ageSeconds seconds: Int) -> OutcomeText {
        let age: String = HumanReadable.duration(seconds: seconds)
        return OutcomeText("restored from a backup (\(age) old)", json: "is as it was backed up \(age) ago")
    }

    private mutating func switchServicesToRestoredVolume(
        _ volume: ManagedVolume, isBackup: Bool, _ paths: MeshPaths
    )
        throws
    {
        let (lines, isUsed) = try VolumeRecovery.switchServiceToRestoredData(
            of: volume.qualifiedName, paths)
        remarks += (lines + (isBackup ? [try BackupRestore.startRestoredService(volume, paths)] : [])).filter
        {
            !$0.isEmpty
        }
        // Restoring a backup counts as failed if the service doesn't use the restored data. Restoring an archive doesn't, because
        // an archive may be restored for later use, for example before `mesh apply` assigns the service to this host.
        isInEffect = isInEffect && (isUsed || !isBackup)
    }

    /// Warns about the project's volumes that weren't restored, because a restored database may refer to files in those volumes.
    private mutating func warnOfUnrestoredVolumes(in namespace: String, _ paths: MeshPaths) throws {
        let others = Set(
            try VolumeGroup.localAndDomainVolumeGroups(in: paths).filter { $0.namespace == namespace }
                .flatMap(
                    \.dataVolumes)
        )
        .subtracting(restored.map(\.volume.qualifiedName))
        guard !others.isEmpty else { return }
        let binds: [String: String] = BindMountPathMap(paths).all
        let names: [String] = others.sorted().map { title in binds[title].map { "\(title) (\($0))" } ?? title
        }
        remarks.append(
            "warning: these volumes were not restored and may be newer, so the project's data is from different times: "
                + names.joined(separator: ", "))
    }

    private mutating func restoreVolume(
        named title: String, from source: RestoreSource, directories: MeshDirectories
    ) throws {
        let paths: MeshPaths = directories.paths
        let parts: [String] = title.split(separator: "/", omittingEmptySubsequences: false).map(String.init)
        if title.hasSuffix(ManagedVolume.editedFilesSuffix) {
            throw CommandError(
                "\(title) has only the single files that edits have replaced",
                fix: "export them on its host: mesh volume backup \(title) FILE")
        }
        if source == .copy, title.contains("@") {
            try restoreVolumeFromSetAsideVersion(ManagedVolume(title, in: paths), directories)
            return try warnOfUnrestoredVolumes(in: parts[0], paths)
        }
        if case .backup(let place, let choice) = source, parts.count == 1, WorkloadName.isDNSLabel(title) {
            return try restore(project: title, from: place, choice, directories)
        }
        guard parts.count == 2, WorkloadName.isDNSLabel(parts[0]),
            (try? ConfigurationGrammar.parseVolumeName(parts[1])) != nil
        else {
            throw CommandError(
                "\"\(title)\" is not a valid volume name", fix: "write NAMESPACE/NAME", exitCode: 64)
        }
        let volume = ManagedVolume(title, in: paths)
        if source == .copy,
            let (group, hosts) = try VolumeRecovery.volumeGroupWithReachableHome(
                containing: volume.qualifiedName, paths)
        {
            try VolumeRecovery.requireNotRunning(volume.qualifiedName, paths)
            try pauseServicesInVolumeGroups(
                of: [volume.qualifiedName], includingMountingServices: false, paths)
            let (host, record) = try VolumeRecovery.failOverToNewestCopy(group, hosts)
            return recordRestoredVolumes(
                group.volumes.filter(record.volumes.contains).map { ManagedVolume($0, in: paths) },
                outcome: OutcomeText(
                    "restored on \(host) from a copy of \(record.source)'s data (\(record.ageText) old)",
                    json: "is as it was on \(record.source) \(record.ageText) ago, and \(host) is its home"))
        }
        try volume.requireNotRunning(directories)
        switch source {
        case .copy:
            try restoreFromLocalCopy(of: volume, paths)
            try switchServicesToRestoredVolume(volume, isBackup: false, paths)
        case .backup(let place, let choice):
            try VolumeRecovery.requireNoMoveInProgress(volume.qualifiedName, paths)
            let (volumes, age) = try BackupRestore.restore(
                volume, from: place, choice, stopsAll: false, directories
            ) {
                try pauseServicesInVolumeGroups(
                    of: [volume.qualifiedName], includingMountingServices: false, paths)
            }
            recordRestoredVolumes(volumes, outcome: VolumeRestoration.restoredFromBackupText(ageSeconds: age))
            try switchServicesToRestoredVolume(volume, isBackup: true, paths)
        case .file(let file):
            try VolumeArchiveRestorer.restore(volume, from: file, paths)
            recordRestoredVolumes(
                [volume], outcome: OutcomeText("restored from \(file)", json: "is as \(file) has it"))
            try switchServicesToRestoredVolume(volume, isBackup: false, paths)
            try warnOfUnrestoredVolumes(in: volume.namespace, paths)
        }
    }

    private mutating func restoreVolumeFromSetAsideVersion(
        _ aside: ManagedVolume, _ directories: MeshDirectories
    )
        throws
    {
        let paths: MeshPaths = directories.paths
        let volume: ManagedVolume = aside.volumeOfSetAsideVersion(paths)
        recordRestoredVolumes(
            [volume],
            outcome: OutcomeText(
                "restored from \(aside.name); the previous contents were set aside under another name",
                json: "is as \(aside.name) had it, and its former content is set aside"))
        guard
            let (group, hosts) = try VolumeRecovery.volumeGroupWithReachableHome(
                containing: volume.qualifiedName, paths)
        else {
            try volume.requireNotRunning(directories)
            try aside.restoreSetAsideVersion(paths)
            return try switchServicesToRestoredVolume(volume, isBackup: false, paths)
        }
        // Reject the saved version of the volume here only if another host is known to have that version. A version that was
        // saved just now doesn't appear in any host's status yet.
        let owners: [String] = try hosts.allHosts().map(\.hostStatus).filter {
            $0.volumes.contains(aside.qualifiedName)
        }
        .map(\.host)
        if let owner = owners.first, !owners.contains(group.home) {
            throw CommandError(
                "\(aside.qualifiedName) is on \(owner), and \(group.title) on \(group.home)",
                fix: "move them to one host first: mesh volume move \(volume.qualifiedName) \(owner)")
        }
        guard
            try !owners.isEmpty
                || HostVolumeInventory.fetchInventory(group.home, paths).volumes.contains(aside.qualifiedName)
        else {
            throw CommandError("there is no volume \"\(aside.qualifiedName)\"", fix: "see mesh volume list")
        }
        var move = try VolumeGroupMover(group, to: group.home, hosts)
        move.aside = aside.qualifiedName
        _ = try move.moveAndWaitForServices(replacingOriginalDirectories: true)
    }

    private mutating func restoreFromLocalCopy(of volume: ManagedVolume, _ paths: MeshPaths) throws {
        guard
            var record = VolumeRecordStore(paths: paths).recordsOfCopies(containing: [volume.qualifiedName])
                .first
        else {
            throw CommandError(
                "this host has no copy of \(volume.qualifiedName)",
                fix: "specify an archive created by mesh volume backup",
                exitCode: 64)
        }
        // Give the volumes' version histories new IDs, so that this manual restore isn't mistaken for an interrupted automatic
        // failover.
        record.lineages = record.lineages.mapValues {
            VolumeLineage(id: .random(in: 0 ... .max), point: $0.point)
        }
        try StoredVolumeCopy(of: record.volumes, paths).convertToLiveVolumes(record, only: record.volumes)
        recordRestoredVolumes(
            record.volumes.map { ManagedVolume($0, in: paths) },
            outcome: OutcomeText(
                "restored from a copy of \(record.source)'s data (\(record.ageText) old)",
                json: "is as it was on \(record.source) \(record.ageText) ago"))
    }
}
