// The backups of a project or of one volume, from all destinations that their services name.

import AgentLogic
import HostClient
import HostSupport
import Primitives
import SystemIO
import Workloads

package struct ProjectBackups {
    /// For each backup destination, the catalog of its backups, and the volumes to look for in those backups.
    private var sources: [(rules: BackupCatalog, volumes: [String])] = []
    /// The volumes for which a currently deployed service has backups configured. Empty before the first `mesh apply`.
    package private(set) var volumesInUse: [String] = []

    /// Lists the backups of `subject`.
    ///
    /// - Parameters:
    ///   - subject: a namespace, or a volume as `NAMESPACE/NAME`.
    ///   - place: a repository to use instead of the services' configured destinations.
    package init(of subject: String, from place: String?, _ paths: MeshPaths) throws {
        func isMeant(_ volume: String) -> Bool { volume == subject || volume.hasPrefix(subject + "/") }
        let groups: [VolumeGroup] = try VolumeGroup.localAndDomainVolumeGroups(in: paths).filter {
            !$0.backups.isEmpty && $0.volumes.contains(where: isMeant)
        }
        for group in groups {
            let rules: BackupCatalog = try BackupRestore.openRepository(
                for: group.volumes[0], at: place, paths
            )
            .listBackups()
            sources.append((rules, group.dataVolumes.filter(isMeant)))
        }
        volumesInUse = sources.flatMap(\.volumes)
        guard groups.isEmpty else { return }
        let rules: BackupCatalog = try BackupRestore.openRepository(for: subject, at: place, paths)
            .listBackups()
        sources = [(rules, Set(rules.backups.flatMap(\.volumes)).filter(isMeant).sorted())]
    }

    /// All backups, the oldest first.
    package var all: [BackupCatalog.Backup] {
        Set(
            sources.flatMap { rules, volumes in
                rules.backups.filter { $0.volumes.contains(where: volumes.contains) }
            }
        )
        .sorted { ($0.seconds, $0.id) < ($1.seconds, $1.id) }
    }

    /// Returns the backups that a restore would use, each paired with one of the volumes that it contains.
    ///
    /// A backup id selects one backup, which may hold only some of the project's volumes. For the other volumes, the backups made
    /// at about the same time are selected. The result is empty if the id matches several backups.
    package func backupsToRestore(matching choice: BackupCatalog.BackupSelector) -> [(
        volume: String, backup: BackupCatalog.Backup
    )] {
        let found: [(volume: String, backup: BackupCatalog.Backup)] = sources.flatMap {
            $0.rules.backupsToRestore($0.volumes, matching: choice)
        }
        guard case .id = choice, let named = found.first?.backup else { return found }
        guard found.count == 1 else { return [] }
        let others: [(volume: String, backup: BackupCatalog.Backup)] = sources.flatMap {
            $0.rules.backupsToRestore(
                $0.volumes.filter { !named.volumes.contains($0) }, matching: .round(named.seconds))
        }
        return found + others.filter { Set($0.backup.volumes).isDisjoint(with: named.volumes) }
    }
}

extension BackupCatalog.BackupSelector {
    /// The error if no backup matches.
    func notFoundError(of subject: String) -> CommandError {
        let fix: String = "see mesh volume backups \(subject)"
        return switch self {
        case .newest:
            CommandError(
                "the repository has no backup of \(subject)", fix: "check the repository and volume names")
        case .id(let id): CommandError("no single backup of \(subject) has the id \(id)", fix: fix)
        case .time(let seconds), .round(let seconds):
            CommandError(
                "\(subject) has no backup from \(WallTime.rfc3339(seconds: seconds)) or earlier", fix: fix)
        }
    }
}
