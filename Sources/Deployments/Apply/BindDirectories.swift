// Missing directories that binds name. A launch makes them, but in a domain no host takes a workload whose paths it lacks.

import Applications
import Glibc
import HostClient
import HostSupport
import SystemIO
import Workloads

enum BindDirectories {
    /// Makes those in the project's directory that no standing order names. Any other one may hold data on another host.
    static func make(_ workloads: [AppliedWorkload], in paths: MeshPaths) {
        var ordered: Set<String>?
        for workload in workloads {
            for place in workload.compose?.hostPaths ?? []
            where place.isMade && place.path.hasPrefix(workload.spec.directory + "/")
                && FileStatus(place.path) == nil
            {
                ordered = ordered ?? Set(StoredOrders.specs(in: paths).values.flatMap(\.paths))
                guard ordered?.contains(place.path) == false else { continue }
                // A failure is told by the launch, or by the host that lacks the directory.
                try? Directory.makeDurably(place.path, mode: 0o755)
            }
        }
    }
}
