// The part of a spec that every host of a domain may know, and the salt that keeps its version from telling the rest.

import Primitives

extension WorkloadSpec {
    private static let outlineText = Array("sealed".utf8)
    private static let saltPrefix = Array("# salt ".utf8)

    /// Nothing can be started by an outline.
    package var isOutline: Bool { configuration == WorkloadSpec.outlineText }

    /// Only the fields that are named here: a new one is sealed unless it is added.
    package func outline(version: UInt64) -> WorkloadSpec {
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
        open.placement.data.exceptions = DataSettings.Exceptions()
        // The host that keeps the backups needn't be one that may run the workload.
        if let backup = placement.data.backup, backup.host != nil {
            var kept = BackupSettings()
            kept.repository = backup.repository
            kept.keyID = backup.password.isEmpty ? backup.keyID : ""
            open.placement.data.backup = kept
        }
        return open
    }

    /// The config's last line, where that is a salt. Every host sees the version, a hash, and could test guesses of a password
    /// against it. The salt stands in the config's text since earlier releases hash that, too.
    package var saltLine: [UInt8] {
        let start = configuration.dropLast().lastIndex(of: UInt8(ascii: "\n")).map { $0 + 1 } ?? 0
        return configuration[start...].starts(with: WorkloadSpec.saltPrefix)
            ? Array(configuration[start...]) : []
    }

    /// - Parameter salt: 16 random bytes or more.
    package mutating func addSalt(_ salt: [UInt8]) {
        configuration += WorkloadSpec.saltPrefix + Array("\(salt.hex)\n".utf8)
    }
}
