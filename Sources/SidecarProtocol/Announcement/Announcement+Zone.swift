import Workloads

extension Announcement {
    /// The key of the announcement extension that holds the zone's name.
    private static let zoneKey = "zone"

    package mutating func set(zone: Zone?) {
        extensions[Announcement.zoneKey] = zone.map { Array($0.name.utf8) }
    }

    /// The zone of the instance's host. Nil if the operator hasn't configured one, the zone didn't fit into the announcement, or
    /// the sidecar is of an older release.
    package var zone: Zone? {
        extensions[Announcement.zoneKey].flatMap { Zone(String(decoding: $0, as: UTF8.self)) }
    }
}
