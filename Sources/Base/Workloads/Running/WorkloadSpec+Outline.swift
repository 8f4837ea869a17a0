// Two aids for encrypting a workload's spec. The outline is the part that stays unencrypted, which every host of a domain may
// read. The salt is a random value that is hashed into the spec's version, so that the version doesn't reveal the encrypted
// parts.

import Primitives

extension WorkloadSpec {
    private static let outlineText = Array("sealed".utf8)
    private static let saltPrefix = Array("# salt ".utf8)

    /// Whether this value holds only the unencrypted fields (the outline) of an encrypted spec. A workload can't be started from
    /// an outline.
    package var isOutline: Bool { configuration == WorkloadSpec.outlineText }

    /// Returns the part of the spec that every host may read. Only the fields listed here are included, so a new field stays
    /// encrypted unless it is added.
    package func unencryptedOutline(version: UInt64) -> WorkloadSpec {
        var open = WorkloadSpec(
            workload: workload, configuration: WorkloadSpec.outlineText, source: source, directory: "/")
        open.needs = needs
        open.volumes = volumes
        open.published = published
        open.networks = networks
        open.schedule = schedule
        open.restart = restart
        open.hasPrivateAddresses = hasPrivateAddresses
        open.addressing = addressing
        open.composeOrigin = composeOrigin
        open.statedLaunchVersion = version
        (open.placement.count, open.placement.range, open.placement.budget) = (
            placement.count, placement.range, placement.budget
        )
        (open.placement.reserve, open.placement.conditions) = (placement.reserve, placement.conditions)
        (open.placement.endsFirst, open.placement.isExclusive) = (placement.endsFirst, placement.isExclusive)
        (open.placement.home, open.placement.update, open.placement.data) = (
            placement.home, placement.update, placement.data
        )
        open.placement.claims = placement.claims
        open.placement.data.backup = nil
        open.placement.data.exceptions = VolumeDataSettings.NonDataMountLists()
        // Include the backup destination. The host that stores the backups may not be allowed to run the workload, and then sees
        // only the outline.
        if let backup = placement.data.backup, backup.host != nil {
            var kept = BackupSettings()
            kept.repository = backup.repository
            kept.keyID = backup.password.isEmpty ? backup.keyID : ""
            open.placement.data.backup = kept
        }
        return open
    }

    /// The config's last line if it holds a random salt; otherwise empty. The spec's version is a hash that every host sees, so
    /// without a salt a host could use it to test password guesses. The salt is stored in the config's text, so that earlier
    /// releases hash it too.
    package var saltLine: [UInt8] {
        let start = configuration.dropLast().lastIndex(of: UInt8(ascii: "\n")).map { $0 + 1 } ?? 0
        return configuration[start...].starts(with: WorkloadSpec.saltPrefix)
            ? Array(configuration[start...]) : []
    }

    /// Appends a salt line to the config's text. `salt` must be at least 16 random bytes.
    package mutating func appendSaltToConfiguration(_ salt: [UInt8]) {
        configuration += WorkloadSpec.saltPrefix + Array("\(salt.hex)\n".utf8)
    }
}
