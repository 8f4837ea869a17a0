// Decides when a backup is due, which backup of a volume is the newest, and which backups may be pruned.
//
// Theory of operation
//
//   Timestamps alone can't identify the newest data. A volume's previous home host continues to make backups during a partition,
//   and the backups of a service that restarted without data would displace the good backups. So each backup has a tag per
//   volume, with the volume's lineage ID (the random ID of its data) and epoch (which increases with each new home host). Epochs
//   restart in a new domain, so the tag also numbers the lineage IDs in the sequence in which the repository first saw them. The
//   tag numbers the backups too, because a backup may have been made with a clock that was months ahead.

import Placement
import Primitives
import Workloads

package struct BackupCatalog {
    package struct Backup: Hashable, Sendable {
        package let id: String
        package let seconds: Int
        package let tags: [String]

        package init(id: String, seconds: Int, tags: [String]) {
            self.id = id
            self.seconds = seconds
            self.tags = tags
        }

        /// The backup's volumes, as `NAMESPACE/NAME`. In backups made by any mesh release, a tag is a volume name if and only if
        /// it contains a slash.
        package var volumes: [String] { tags.filter { $0.utf8.contains(UInt8(ascii: "/")) } }
    }

    /// Specifies which of a volume's backups a user wants.
    package enum BackupSelector: Hashable, Sendable {
        case newest
        /// The backup whose ID starts with this prefix.
        case id(String)
        /// The backup with the newest data among those made up to this time, in seconds since 1970.
        case time(Int)
        /// The backup closest to this time, in seconds since 1970. The two candidates are the newest backup up to this time, and
        /// the first backup within `roundSeconds` after it. Used to find the backup that matches a backup of other volumes made
        /// at this time.
        case round(Int)
    }

    private struct RecencyRank: Comparable {
        var id: UInt64 = 0
        var generation: UInt64 = 0
        var epoch: UInt64 = 0
        var number: UInt64 = 0

        static func < (left: RecencyRank, right: RecencyRank) -> Bool {
            (left.generation, left.epoch, left.number) < (right.generation, right.epoch, right.number)
        }
    }

    /// Backups that are at most this many seconds apart count as simultaneous. The separate backups of one project's volumes
    /// start together, but may have to wait for each other.
    private static let roundSeconds: Int = 600

    package let backups: [Backup]

    /// - Parameter backups: sorted by time.
    package init(_ backups: [Backup]) { self.backups = backups }

    /// Returns whether a backup is due. The first one is due immediately, so that a wrong destination or password is noticed early.
    ///
    /// - Parameter offset: returns the UTC offset of the host's time zone at a given time, in seconds.
    package static func isBackupDue(
        _ settings: [BackupSettings], after last: VolumeRecord.BackupStatus, at now: WallTime,
        offset: @escaping @Sendable (Int64) -> Int64
    ) -> Bool {
        if last.time == 0 || !last.trouble.isEmpty && (!last.isMade || last.repository.isEmpty) {
            return true
        }
        guard let since = last.backupScheduleStartTime(at: now) else { return true }
        return settings.contains { settings in
            var schedule: Schedule = settings.schedule
            if !schedule.isSet { try? schedule.parseSetting("@daily") }
            return schedule.isDue(since: since, at: now) { offset($1) }
        }
    }

    /// Returns the backup with the newest data of `volume`.
    package func backupWithNewestData(of volume: String) -> Backup? {
        backupsSortedByDataRecency(of: volume).last?.backup
    }

    /// Returns the chosen backup of a volume, or nil if none matches or an ID prefix matches several.
    package func backup(of volume: String, matching choice: BackupSelector) -> Backup? {
        switch choice {
        case .newest: return backupWithNewestData(of: volume)
        case .time(let seconds):
            return backupsSortedByDataRecency(of: volume).last { $0.backup.seconds <= seconds }?.backup
        case .round(let seconds):
            let next: Backup? = backups.first {
                $0.tags.contains(volume) && (0...BackupCatalog.roundSeconds).contains($0.seconds - seconds)
            }
            return [backup(of: volume, matching: .time(seconds)), next].compactMap { $0 }.min {
                abs($0.seconds - seconds) < abs($1.seconds - seconds)
            }
        case .id(let prefix):
            let found: [Backup] = backups.filter { $0.id.hasPrefix(prefix) && $0.tags.contains(volume) }
            return found.count == 1 ? found[0] : nil
        }
    }

    /// Returns the backups from which to restore `volumes`, each paired with the name of one volume that it contains. If two
    /// backups contain the same volume, only the later backup is returned.
    package func backupsToRestore(_ volumes: [String], matching choice: BackupSelector) -> [(
        volume: String, backup: Backup
    )] {
        let found: [(volume: String, backup: Backup)] = volumes.sorted().compactMap { volume in
            backup(of: volume, matching: choice).map { (volume, $0) }
        }
        var covered: Set<String> = []
        return found.sorted { $0.backup.seconds > $1.backup.seconds }.filter { _, backup in
            guard covered.isDisjoint(with: backup.volumes) else { return false }
            covered.formUnion(backup.volumes)
            return true
        }
    }

    /// Returns the backup of `volume` that was made last.
    package func mostRecentlyCreatedBackup(of volume: String) -> Backup? {
        let all: [(backup: Backup, rank: RecencyRank)] = backupsSortedByDataRecency(of: volume)
        let highest: UInt64? = all.map(\.rank.number).max()
        let latest = Set(all.filter { $0.rank.number == highest }.map(\.backup))
        return backups.last(where: latest.contains)
    }

    /// Returns the tags for a new backup: each volume's name, such as `shop/data`, and a tag that ranks the volume's data by
    /// recency, such as `lineage=data:ID:GENERATION:EPOCH:NUMBER`.
    package func tagsForNewBackup(of volumes: [String], lineages: [String: VolumeLineage]) -> [String] {
        volumes
            + volumes.compactMap { volume in
                guard let lineage = lineages[volume] else { return nil }
                let ranks: [RecencyRank] = backupsSortedByDataRecency(of: volume).map(\.rank)
                let (own, top): (RecencyRank?, RecencyRank) = (
                    ranks.last { $0.id == lineage.id }, ranks.last ?? RecencyRank()
                )
                // Detect that the volume has gone back to data with an abandoned ID, for example because a copy was restored. The
                // volume's epoch, which grows with each move to another host, then exceeds the last backed-up epochs of both the
                // abandoned ID and the newest ID.
                let isBack: Bool =
                    top.id != lineage.id && lineage.point.epoch > max(top.epoch, own?.epoch ?? 0)
                let generation: UInt64 = (isBack ? nil : own?.generation) ?? top.generation + 1
                let number: UInt64 = (ranks.map(\.number).max() ?? 0) + 1
                return BackupCatalog.lineageTagPrefix(forVolume: volume)
                    + "\(lineage.id):\(generation):\(lineage.point.epoch):\(number)"
            }
    }

    /// Returns the backups of `volumes` to delete: all except the newest `count`. A backup is never returned if it contains
    /// additional volumes. Nor is it returned if, compared with `lineages`, its data has a different ID or a higher epoch (a
    /// counter of moves between hosts).
    package func backupsToPrune(of volumes: [String], lineages: [String: VolumeLineage], keeping count: Int)
        -> [Backup]
    {
        var own: [Backup] = backups.filter { Set($0.volumes) == Set(volumes) }
        for (volume, lineage) in lineages.sorted(by: { $0.key < $1.key }) {
            let candidates = Set(own)
            own = backupsSortedByDataRecency(of: volume).filter {
                $0.rank.id == lineage.id && $0.rank.epoch <= lineage.point.epoch
            }
            .map(\.backup).filter(candidates.contains)
        }
        return own.dropLast(count)
    }

    private static func lineageTagPrefix(forVolume volume: String) -> String {
        "lineage=\(volume.split(separator: "/").last ?? ""):"
    }

    /// Returns a volume's backups, sorted so that the newest data comes last. The rank comes from each backup's `lineage=` tag. A
    /// backup made by an earlier release lacks that tag, and takes its rank from the backups around it.
    private func backupsSortedByDataRecency(of volume: String) -> [(backup: Backup, rank: RecencyRank)] {
        let prefix: String = BackupCatalog.lineageTagPrefix(forVolume: volume)
        func rank(_ backup: Backup) -> RecencyRank? {
            let numbers: [UInt64] =
                backup.tags.first { $0.hasPrefix(prefix) }?.dropFirst(prefix.count).split(separator: ":")
                .compactMap { UInt64($0) } ?? []
            let number: UInt64 = numbers.dropFirst(3).first ?? 0
            return numbers.count < 3 || max(numbers[1], number) >= 1 << 62
                ? nil : RecencyRank(id: numbers[0], generation: numbers[1], epoch: numbers[2], number: number)
        }
        let all: [Backup] = backups.filter { $0.tags.contains(volume) }
        var highest: RecencyRank = all.compactMap(rank).first ?? RecencyRank()
        return all.map { backup -> (backup: Backup, rank: RecencyRank) in
            let own: RecencyRank = rank(backup) ?? highest
            highest = max(highest, own)
            return (backup, own)
        }.sorted { $0.rank < $1.rank }
    }
}
