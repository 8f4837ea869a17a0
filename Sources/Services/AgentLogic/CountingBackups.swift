// Decides which recorded backups count as protecting a `VolumeGroup` (services that share data, with their volumes). The backup
// schedule, `mesh check` and the forecast of what a host's loss would cost all use these rules.

import Identity
import Placement
import Primitives
import Workloads

extension BackupSettings {
    /// Returns a hash that identifies a backup key without revealing it.
    package static func keyFingerprint(of text: String) -> String {
        BLAKE2b.hash(Array("mesh backup key \(text)".utf8)).prefix(12).hex
    }

    /// The ID of the configured password, or else of the key that mesh manages.
    package var usedKeyID: String { password.isEmpty ? keyID : BackupSettings.keyFingerprint(of: password) }
}

extension VolumeRecord {
    /// Returns a short hash of `texts` that is independent of their order.
    package static func shortHash(of texts: [String]) -> String {
        SHA256.hash(Array(texts.sorted().joined(separator: " ").utf8)).prefix(8).hex
    }
}

extension VolumeRecord.BackupStatus {
    /// Returns this status if its backups were made at the configured destination with the configured key, and otherwise an empty
    /// status. A host that isn't allowed to run the service can't decrypt the backup location. Such a host trusts the status as
    /// reported by the host that stores the volume.
    package func emptiedIfDestinationOrKeyChanged(_ settings: BackupSettings) -> VolumeRecord.BackupStatus {
        guard [UInt8](hex: location) != nil else { return self }
        var fresh = VolumeRecord.BackupStatus()
        fresh.location = VolumeRecord.shortHash(of: [settings.repository, settings.usedKeyID])
        return location == fresh.location ? self : fresh
    }
}

extension VolumeGroup {
    /// The backup settings of the group's workloads, omitting workloads that have none. The first element determines the
    /// destination and the encryption key for all of the group's volumes.
    package var backups: [BackupSettings] { members.compactMap(\.spec.placement.data.backup) }

    /// Returns when the volume's last backup at the current destination was made, in seconds since 1970, or 0 if there is none.
    func lastBackupTime(of record: VolumeRecord?) -> UInt64 {
        backups.first.flatMap { record?.backups.emptiedIfDestinationOrKeyChanged($0).time } ?? 0
    }

    /// Like `lastBackupTime`, but also counts backups that an earlier host of the volume made.
    func lastRestorableBackupTime(of record: VolumeRecord?) -> UInt64 {
        backups.first.flatMap { record?.backups.emptiedIfDestinationOrKeyChanged($0) }.map {
            max($0.time, $0.formerTime)
        }
            ?? 0
    }

    /// Returns the data volumes that are in no backup at the current destination, such as one that was added since the last
    /// backup. Backups that an earlier host of the volume made don't count.
    package func volumesWithoutBackup(_ record: (String) -> VolumeRecord?) -> [String] {
        backups.isEmpty ? [] : dataVolumes.filter { lastBackupTime(of: record($0)) == 0 }
    }
}
