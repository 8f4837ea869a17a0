// Volumes whose service has gone on elsewhere. They are removed only where the new home has got every byte by a move; all
// others are kept aside under another name, since they may hold writes that no copy has.

import AgentLogic
import HostClient
import HostSupport
import Placement
import SystemIO
import Workloads

package enum FormerHome {
    package static func retire(_ group: VolumeGroup, _ paths: MeshPaths) throws {
        let isMoved: Bool = try hasMoved(group, paths)
        let store = try SnapshotStore(.own, of: group.volumes, in: paths)
        let lineages = LineageRecords(paths: paths)
        // The service may be moving back here meanwhile, and an adoption replaces a volume under the same lock.
        for title in group.volumes {
            try lineages.locking(title) {
                var local = VolumeController.Local()
                local.records = VolumeRecords(paths: paths).all
                local.lineages[title] = lineages.record(of: title)
                guard VolumeController.formerVolumes(of: group, local).contains(title) else { return }
                let volume = ManagedVolume(title, in: paths)
                try volume.refuseMounted()
                guard isMoved, FileStatus(volume.directory, followsLink: false)?.isLink == false else {
                    return try volume.setAside(paths)
                }
                // Rename first: half a volume must never look like a whole one.
                let run = try UserNamespaceRun.run([
                    "mv", "-T", "--", volume.directory, "\(store.directory)/\(volume.name).moved",
                ])
                if run.hasSucceeded { VolumeRecords(paths: paths).forget(title) }
            }
        }
        store.remove()
    }

    /// Whether the volumes are as a move has sent them, and the new home says that it has their descendants.
    private static func hasMoved(_ group: VolumeGroup, _ paths: MeshPaths) throws -> Bool {
        guard let receipt = try? FileContent.read(CopySender.receipt(group, paths), atMost: 1_024),
            receipt == (try? CopySender(ofFormer: group, paths))?.receipt(from: group.home)
        else { return false }
        // A home of an earlier release has no lineage to ask for.
        guard let hosts = try DomainHosts.ofVolumes(paths)?.all() else { return false }
        guard
            hosts.contains(where: {
                $0.hostStatus.host == group.home && $0.hostStatus.details.lineages != nil
            })
        else {
            return true
        }
        let there: [String: Lineage] = try CommandError.at(group.home) {
            try HostInventory.lineages(on: group.home, paths)
        }
        return CopyRules.mayDelete(LineageRecords(paths: paths).lineages(of: group.volumes), beside: there)
    }
}
