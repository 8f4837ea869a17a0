// Describes the writes that a service loses if it continues with a version that was set aside.

import AgentLogic
import HostClient
import HostSupport
import Placement
import Workloads

package struct AsideLoss {
    package let text: String

    /// Nil unless the title names a version of a volume that a service has.
    package init?(_ title: String, _ paths: MeshPaths) throws {
        let volume: String = String(title.prefix { $0 != "@" })
        guard title != volume, !title.hasSuffix(ManagedVolume.editedFilesSuffix),
            let group = try VolumeGroup.known(paths).first(where: { $0.volumes.contains(volume) })
        else { return nil }
        let statuses: [HostStatus] = (try DomainHosts.ofVolumes(paths)?.all() ?? []).map(\.hostStatus)
        let others: [String] = group.dataVolumes.filter { $0 != volume }
        var text: String =
            "\(group.part(with: volume).title) loses all writes to \(volume) since \(title) was set aside; "
            + "the current data is set aside in turn"
        if !others.isEmpty {
            text += "; \(others.joined(separator: ", ")) stays as it is, so records and files may not match"
        }
        // A former home has all of the project's volumes from the moment of its loss.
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
