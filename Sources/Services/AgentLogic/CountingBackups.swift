// Decides which backups on record protect a group. The schedule, the check and the forecast all go by it.

import Identity
import Placement
import Primitives
import Workloads

extension BackupSettings {
    /// A hash that names a key and doesn't give it away.
    package static func id(ofKey text: String) -> String {
        BLAKE2b.hash(Array("mesh backup key \(text)".utf8)).prefix(12).hex
    }

    /// The id of the file's password, or of the key that mesh keeps.
    package var usedKeyID: String { password.isEmpty ? keyID : BackupSettings.id(ofKey: password) }
}

extension VolumeRecord {
    /// A short name for some texts, in whatever order.
    package static func key(of texts: [String]) -> String {
        SHA256.hash(Array(texts.sorted().joined(separator: " ").utf8)).prefix(8).hex
    }
}

extension VolumeRecord.Backups {
    /// Backups at another destination, or under another key, don't count. A host that may not run the service can't compare
    /// them, since the location is sealed, and so takes the home's word.
    package func counting(for settings: BackupSettings) -> VolumeRecord.Backups {
        guard [UInt8](hex: location) != nil else { return self }
        var fresh = VolumeRecord.Backups()
        fresh.location = VolumeRecord.key(of: [settings.repository, settings.usedKeyID])
        return location == fresh.location ? self : fresh
    }
}

extension VolumeGroup {
    /// The settings of all members that ask for backups. The first names the destination and the key for the volumes of all.
    package var backups: [BackupSettings] { members.compactMap(\.spec.placement.data.backup) }

    /// When the volume's last backup at the present destination was made, in seconds since 1970; 0 without one.
    func backupTime(of record: VolumeRecord?) -> UInt64 {
        backups.first.flatMap { record?.backups.counting(for: $0).time } ?? 0
    }

    /// The same, including the backups that a former home has made.
    func restorableTime(of record: VolumeRecord?) -> UInt64 {
        backups.first.flatMap { record?.backups.counting(for: $0) }.map { max($0.time, $0.formerTime) } ?? 0
    }

    /// The volumes with data that are in no backup at the present destination, such as one that was added since the last.
    package func volumesWithoutBackup(_ record: (String) -> VolumeRecord?) -> [String] {
        backups.isEmpty ? [] : dataVolumes.filter { backupTime(of: record($0)) == 0 }
    }
}
