// This host's knowledge of the destination of a service's backups: whether it has had a repository, and which services share it.

import AgentLogic
import HostClient
import HostSupport
import Placement
import Workloads

struct BackupDestination {
    /// A repository takes a few seconds to make.
    private static let secondsPerTurn = 20

    private let group: VolumeGroup
    private let settings: BackupSettings
    /// All groups that back up to it, this one included, by their names.
    private let users: [VolumeGroup]
    private let paths: MeshPaths

    init(_ settings: BackupSettings, of group: VolumeGroup, _ paths: MeshPaths) throws {
        self.group = group
        self.settings = settings
        self.paths = paths
        users = try VolumeGroup.known(paths).filter { other in
            other.backups.contains { $0.repository == settings.repository }
        }.sorted { $0.title < $1.title }
    }

    /// This host's volumes that were backed up there. Another host keeps a repository for each namespace.
    private var records: [VolumeRecord] {
        VolumeRecords(paths: paths).all.filter { record in
            !record.isCopy && record.backups.counting(for: settings).hasRepository
                && (settings.host == nil || record.volumes.allSatisfy { $0.hasPrefix(group.namespace + "/") })
        }
    }

    /// If true, a missing repository counts as lost, not as new.
    var hadRepository: Bool { !records.isEmpty }

    /// Whether the repository's id is on record, which it is only after any repair.
    var wasOpened: Bool { records.contains(where: \.backups.hasRepositoryID) }

    /// How long this host lets other homes make the repository.
    var turnSeconds: Int {
        Set(users.map(\.home).prefix { $0 != group.home }).count * BackupDestination.secondsPerTurn
    }

    /// The keys of the project's other services at this destination. Another project's key would open that project's backups to
    /// this one.
    func otherKeys() -> [BackupKey] {
        var keys: [String: BackupKey] = [:]
        for user in users where user.namespace == group.namespace {
            for other in user.backups where other.repository == settings.repository {
                let key =
                    BackupKey.held(other, of: user.volumes[0], paths)
                    ?? (try? BackupKey.needed(for: user, paths))
                if let key, key.id != settings.usedKeyID { keys[key.id] = key }
            }
        }
        return Array(keys.values)
    }

    func refuse(other id: String) throws(CommandError) {
        let known = records.filter { $0.volumes.contains(where: group.volumes.contains) }.map(\.backups)
        guard known.contains(where: { $0.hasRepositoryID && $0.repository != id }) else { return }
        throw CommandError(
            "the repository at the destination is not the one that holds the earlier backups", fix: wayOut)
    }

    /// - Parameter reason: why a remote repository doesn't open; nil where there is none.
    func loss(_ reason: String?) -> CommandError {
        guard let reason else {
            let host = settings.host == nil ? ImageHost.ownName(paths).map { " on \($0)" } : nil
            return CommandError(
                "the repository at \(settings.repository) is missing\(host ?? "")", fix: wayOut)
        }
        return CommandError(
            "cannot open the repository: \(reason)",
            fix:
                "check the destination; if keys/ has several files, "
                + "keep the one with which restic --key-hint ID cat config"
                + " works; or start over: \(newRepository)")
    }

    private var newRepository: String {
        "mesh volume backup --new-repository \(group.dataVolumes.first ?? group.volumes[0])"
    }

    private var wayOut: String {
        "mount or restore the original repository, change to:, or start over: \(newRepository)"
    }

    /// From now on the destination counts as new, for all volumes of this host.
    func forget() throws {
        for volume in records.flatMap(\.volumes) {
            try VolumeRecords(paths: paths).update(volume) { $0.backups = VolumeRecord.Backups() }
        }
    }
}

extension VolumeRecord.Backups {
    /// Stands for the id of a repository whose backups an earlier release has made on another host.
    static let unknownRepository = "unknown"

    var hasRepository: Bool { time != 0 || !repository.isEmpty }

    var hasRepositoryID: Bool { !["", Self.unknownRepository].contains(repository) }

    /// The backup state for a volume's next home, which must find this repository and not create another.
    var forNextHome: VolumeRecord.Backups {
        var next = VolumeRecord.Backups()
        guard hasRepository else { return next }
        (next.location, next.formerTime, next.jointKey) = (location, max(time, formerTime), jointKey)
        next.repository = repository.isEmpty ? Self.unknownRepository : repository
        return next
    }
}
