// Describes a service's backup destination, as far as this host knows: whether a repository was created there, and which services
// share the destination.

import AgentLogic
import HostClient
import HostSupport
import Placement
import Workloads

struct BackupDestination {
    /// Hosts that share a remote backup destination take turns at creating its repository. Each host gets this many seconds
    /// before the next host tries. Creation takes a few seconds.
    private static let secondsPerTurn = 20

    private let group: VolumeGroup
    private let settings: BackupSettings
    /// All groups of services that back up to this destination, including `group`, sorted by name. The services of a group share
    /// data or snapshots.
    private let users: [VolumeGroup]
    private let paths: MeshPaths

    init(_ settings: BackupSettings, of group: VolumeGroup, _ paths: MeshPaths) throws {
        self.group = group
        self.settings = settings
        self.paths = paths
        users = try VolumeGroup.localAndDomainVolumeGroups(in: paths).filter { other in
            other.backups.contains { $0.repository == settings.repository }
        }.sorted { $0.title < $1.title }
    }

    /// The metadata of this host's volumes that were backed up to the destination. If the destination is another host (`host:`),
    /// each namespace has its own repository there, so only the volumes in `group`'s namespace are included.
    private var backedUpVolumeRecords: [VolumeRecord] {
        VolumeRecordStore(paths: paths).all.filter { record in
            !record.isCopy && record.backups.emptiedIfDestinationOrKeyChanged(settings).hasRepository
                && (settings.host == nil || record.volumes.allSatisfy { $0.hasPrefix(group.namespace + "/") })
        }
    }

    /// Whether the destination is known to have had a repository. If so, a missing repository is treated as lost and isn't recreated.
    var hadRepository: Bool { !backedUpVolumeRecords.isEmpty }

    /// Whether this host has recorded the repository's id. The id is recorded only after the repository was opened and, if
    /// necessary, repaired.
    var wasOpened: Bool { backedUpVolumeRecords.contains(where: \.backups.hasRepositoryID) }

    /// How many seconds this host waits before creating a remote repository, so that other hosts that back up to the same
    /// destination can create it first.
    var creationDelaySeconds: Int {
        Set(users.map(\.home).prefix { $0 != group.home }).count * BackupDestination.secondsPerTurn
    }

    /// Returns the encryption keys with which the project's other services back up to this destination. Keys of other projects
    /// are excluded, because using them would expose those projects' backups.
    func keysOfOtherProjectServices() -> [BackupKey] {
        var keys: [String: BackupKey] = [:]
        for user in users where user.namespace == group.namespace {
            for other in user.backups where other.repository == settings.repository {
                let key =
                    BackupKey.storedKey(other, of: user.volumes[0], paths)
                    ?? (try? BackupKey.loadOrFetch(for: user, paths))
                if let key, key.id != settings.usedKeyID { keys[key.id] = key }
            }
        }
        return Array(keys.values)
    }

    func requireSameRepository(id: String) throws(CommandError) {
        let known = backedUpVolumeRecords.filter { $0.volumes.contains(where: group.volumes.contains) }.map(
            \.backups)
        guard known.contains(where: { $0.hasRepositoryID && $0.repository != id }) else { return }
        throw CommandError(
            "the repository at the destination is not the one that holds the earlier backups",
            fix: recoveryAdvice)
    }

    /// Returns the error for a repository that once existed but can't be opened.
    ///
    /// - Parameter reason: why a remote repository can't be opened, or nil if the repository is missing.
    func missingOrUnopenableRepositoryError(reason: String?) -> CommandError {
        guard let reason else {
            let host =
                settings.host == nil ? ImageServerWorkload.localHostName(paths).map { " on \($0)" } : nil
            return CommandError(
                "the repository at \(settings.repository) is missing\(host ?? "")", fix: recoveryAdvice)
        }
        return CommandError(
            "cannot open the repository: \(reason)",
            fix:
                "check the destination; if keys/ has several files, "
                + "keep the one with which restic --key-hint ID cat config"
                + " works; or start over: \(newRepositoryCommand)")
    }

    private var newRepositoryCommand: String {
        "mesh volume backup --new-repository \(group.dataVolumes.first ?? group.volumes[0])"
    }

    private var recoveryAdvice: String {
        "mount or restore the original repository, change to:, or start over: \(newRepositoryCommand)"
    }

    /// Clears the backup records of this host's volumes for this destination, so that it is treated as new.
    func resetBackupStatusOfLocalVolumes() throws {
        for volume in backedUpVolumeRecords.flatMap(\.volumes) {
            try VolumeRecordStore(paths: paths).update(volume) { $0.backups = VolumeRecord.BackupStatus() }
        }
    }
}

extension VolumeRecord.BackupStatus {
    /// A placeholder id for a repository that has backups but no recorded id. This happens, for example, if another host made the
    /// backups with an earlier release.
    static let unknownRepository = "unknown"

    var hasRepository: Bool { time != 0 || !repository.isEmpty }

    var hasRepositoryID: Bool { !["", Self.unknownRepository].contains(repository) }

    /// The backup status to pass on when the volume moves to another host. That host must reuse this backup repository instead of
    /// creating another.
    var forNextHome: VolumeRecord.BackupStatus {
        var next = VolumeRecord.BackupStatus()
        guard hasRepository else { return next }
        (next.location, next.formerTime, next.jointKey) = (location, max(time, formerTime), jointKey)
        next.repository = repository.isEmpty ? Self.unknownRepository : repository
        return next
    }
}
