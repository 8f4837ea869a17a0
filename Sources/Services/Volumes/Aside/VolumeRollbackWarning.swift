// A warning about the writes that a service loses if its volume is rolled back to a set-aside version (one that was kept under
// another name).

import AgentLogic
import HostClient
import HostSupport
import Placement
import Workloads

package struct VolumeRollbackWarning {
    package let text: String

    /// Returns nil unless `title` names a set-aside version of a service's volume, such as `shop/data@a-20261224-120300`. The
    /// `@edits` directory doesn't count as a version.
    package init?(_ title: String, _ paths: MeshPaths) throws {
        let volume: String = String(title.prefix { $0 != "@" })
        guard title != volume, !title.hasSuffix(ManagedVolume.editedFilesSuffix),
            let group = try VolumeGroup.localAndDomainVolumeGroups(in: paths).first(where: {
                $0.volumes.contains(volume)
            })
        else { return nil }
        let statuses: [HostStatus] = (try DomainHosts.connectIfDomainStateReceived(paths)?.allHosts() ?? [])
            .map(
                \.hostStatus)
        let others: [String] = group.dataVolumes.filter { $0 != volume }
        var text: String =
            "\(group.subgroup(containingVolume: volume).title) loses all writes to \(volume) since \(title) was set aside; "
            + "the current data is set aside in turn"
        if !others.isEmpty {
            text += "; \(others.joined(separator: ", ")) stays as it is, so records and files may not match"
        }
        // Suggest the versions that were set aside on a former home host. That host has all the project's volumes from the same
        // moment, when the host was lost.
        for status in statuses where !others.isEmpty && status.host != group.home {
            let versions: [String] = group.dataVolumes.compactMap { name in
                status.volumes.filter { $0.hasPrefix("\(name)@\(status.host)-") }.max()
            }
            guard versions.contains(where: { $0.hasPrefix(volume + "@") }), !versions.contains(title) else {
                continue
            }
            text +=
                "; prefer the matching versions on \(status.host), see docs/runbook/set-aside.md: "
                + versions.joined(separator: ", ")
        }
        self.text = text
    }
}
