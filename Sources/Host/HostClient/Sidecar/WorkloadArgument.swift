// Resolves a workload's name on the command line, which may spell out a pool.

import HostSupport
import Identity
import Workloads

package enum WorkloadArgument {
    /// Returns the name that `text` means in this pool, or nil if `text` doesn't spell out a pool.
    package static func peer(_ text: String, in paths: MeshPaths) -> PeerName? {
        PeerName(poolArgument: text)?.resolved(inPool: StoredPolicyReader.poolNameIfReadable(paths))
    }

    /// Returns `pool/namespace/name` for another pool's workload, and `namespace/name` if `text` spells out the local pool. All
    /// other text is returned unchanged.
    package static func resolved(_ text: String, in paths: MeshPaths) -> String {
        peer(text, in: paths)?.description ?? text
    }

    /// Resolves the name for a command that needs the workload itself. Throws for a workload of another pool.
    package static func local(_ text: String, in paths: MeshPaths) throws(CommandError) -> String {
        guard let name = peer(text, in: paths) else { return text }
        if let error = name.otherPoolError { throw error }
        return name.description
    }
}
