// A warning about the writes that a service loses if its volume is rolled back to a set-aside version (one that was kept under
// another name).

import AgentLogic
import HostClient
import HostSupport
import Placement
import Workloads

package struct VolumeRollbackWarning {
    package let text: String

    /// Returns nil unless `title` names an old version of a service's volume that was kept under another name, such as
    /// `shop/data@a-20261224-120300`. The `@edits` directory, which holds files that the user's edits replaced, doesn't count.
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
        // Suggest the newest old versions on a host that used to store the volumes. Those versions normally match each other,
        // because they date from the moment when that host became unreachable.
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
