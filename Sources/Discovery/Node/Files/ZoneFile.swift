// Stores this host's zone, which the runner derives from its labels, so that a restarted node knows it before the runner reports
// it again.

import Logging
import Primitives
import SidecarProtocol
import SystemIO
import Workloads

enum ZoneFile {
    static func read(_ paths: MeshPaths, _ logger: Logger) -> Zone? {
        do throws(FileError) {
            return try FileBytes.readPrivate(paths.zoneFile, limit: Limits.zoneBytesMaximum)
                .flatMap { Zone(String(decoding: $0, as: UTF8.self)) }
        } catch {
            // Continue without the saved zone. Unless the config file sets a zone, local callers then prefer only instances on
            // this host until the runner reports the zone again.
            logger.error("\(error)")
            return nil
        }
    }

    static func save(_ zone: Zone?, _ paths: MeshPaths, _ logger: Logger) {
        do throws(FileError) {
            guard let zone else { return try FileBytes.remove(paths.zoneFile) }
            try Directory.makePrivate(Directory.parent(of: paths.zoneFile))
            try FileBytes.replace(paths.zoneFile, with: Array(zone.name.utf8), isDurable: false)
        } catch { logger.error("\(error)") }
    }
}
