// Reads what this host's node has stored about the linked pools.

import HostSupport
import Identity
import Primitives
import SidecarProtocol
import SystemIO
import Workloads

package enum StoredPoolRecords {
    /// Returns the usable links. A link has no record if its file hasn't arrived from another host yet, or is damaged.
    package static func all(_ paths: MeshPaths) throws(CommandError) -> [(
        link: PoolLink, record: PoolRecord?
    )] {
        PoolLinks(of: try StoredPolicyReader.allPolicies(paths)).usable.map { ($0, record(of: $0, paths)) }
    }

    package static func record(of link: PoolLink, _ paths: MeshPaths) -> PoolRecord? {
        FileBytes.read(paths.poolFile(link.id), limit: Limits.poolFileBytesMaximum).flatMap {
            try? PoolRecord(link, saved: $0)
        }
    }
}
