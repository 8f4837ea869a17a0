// Reports which bind mount directories are no longer used, and where their data is now.

import AgentLogic
import HostClient
import Identity
import Placement
import Workloads

package enum MovedBindMountReport {
    /// Returns a line for each unused bind mount directory.
    ///
    /// - Parameter names: the workloads to report on, or nil for all.
    package static func unusedDirectoryMessages(of names: [WorkloadName]?, _ paths: MeshPaths) -> [String] {
        guard let hosts = DomainHosts.connectIfDomainStateReceived(paths),
            let view = try? hosts.fetchDomainVolumeView(),
            let groups = try? hosts.volumeGroups()
        else { return [] }
        var lines: Set<String> = []
        for group in groups
        where names.map({ group.members.map(\.spec.workload).contains(where: $0.contains) }) ?? true {
            for mount in group.mounts where mount.isBackedByImplicitVolume {
                let volume = "\(group.namespace)/\(mount.volume)"
                guard let origin = mount.origin,
                    let record = view.status(of: group.home)?.details.lineages?[volume],
                    record.isMade, record.location.isEmpty
                else { continue }
                let wayBack: String =
                    origin.isOptional ? "" : "; mesh volume move \(volume) \(origin.host) brings it back"
                let unused: String =
                    origin.isOptional
                    ? mount.path.map { String($0.dropLast(mount.subpath.count)) } ?? ""
                    : "\(origin.path) on \(origin.host)"
                lines.insert(
                    "\(unused) is no longer used: its data is in the volume \(volume) on "
                        + "\(group.home)\(wayBack)"
                )
            }
        }
        return lines.sorted()
    }
}
