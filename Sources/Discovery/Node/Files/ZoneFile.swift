// This host's zone, from its labels. The runner reports it, and the next node has to know it before the runner does so again.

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
            // Callers on this host then prefer nobody but those on it, until the runner says it again.
            logger.error("\(error)")
            return nil
        }
    }

    static func keep(_ zone: Zone?, _ paths: MeshPaths, _ logger: Logger) {
        do throws(FileError) {
            guard let zone else { return try FileBytes.remove(paths.zoneFile) }
            try Directory.makePrivate(Directory.parent(of: paths.zoneFile))
            try FileBytes.replace(paths.zoneFile, with: Array(zone.name.utf8), isDurable: false)
        } catch { logger.error("\(error)") }
    }
}
