import Workloads

extension Announcement {
    /// The extension with the zone's name.
    private static let zoneKey = "zone"

    package mutating func mark(zone: Zone?) {
        extensions[Announcement.zoneKey] = zone.map { Array($0.name.utf8) }
    }

    /// Nil where the host's operator has named none, and from older sidecars.
    package var zone: Zone? {
        extensions[Announcement.zoneKey].flatMap { Zone(String(decoding: $0, as: UTF8.self)) }
    }
}
