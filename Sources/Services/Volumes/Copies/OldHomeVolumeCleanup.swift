// Cleans up the volumes of a service that now runs on another host. They are deleted only if the new home host provably has every
// byte. Otherwise they are set aside under another name, because they may hold writes that no copy has.

import AgentLogic
import HostClient
import HostSupport
import Placement
import SystemIO
import Workloads

package enum OldHomeVolumeCleanup {
    package static func deleteOrSetAsideVolumes(_ group: VolumeGroup, _ paths: MeshPaths) throws {
        for bind in BindMountWithDataElsewhere.bindMountsOriginatingOnThisHost(of: group, paths: paths) {
            BindMountListing(of: bind, paths)?.saveIgnoringErrors(for: bind.volume, paths)
        }
        let contained: [String] =
            try newHomeHostHasAllData(group, paths)
            ? group.volumes : volumesUnchangedSinceTransfer(of: group, paths)
        let store = try SnapshotStore(.own, of: group.volumes, in: paths)
        let lineages = VolumeLineageStore(paths: paths)
        // Hold the volume's lock, because the service may be moving back here, and adopting a copy replaces the volume under the
        // same lock.
        for title in group.volumes {
            try lineages.withLock(title) {
                var local = VolumeController.LocalVolumeState()
                local.records = VolumeRecordStore(paths: paths).all
                local.lineages[title] = lineages.record(of: title)
                guard VolumeController.localVolumesOlderThanGroupEpoch(of: group, local).contains(title)
                else {
                    return
                }
                let volume = ManagedVolume(title, in: paths)
                try volume.requireNoMounts()
                guard contained.contains(title),
                    volume.isBindMountLink
                        || FileStatus(volume.directory, followsLink: false)?.isLink == false
                else { return try volume.setAsideAndRemoveRecords(paths) }
                // Rename before deleting, so that a partly deleted volume never looks complete. For a user's directory, only the
                // link is removed.
                let run = try UserNamespaceRunner.runInUserNamespace([
                    "mv", "-T", "--", volume.directory, "\(store.directory)/\(volume.name).moved",
                ])
                if run.hasSucceeded { VolumeRecordStore(paths: paths).removeRecords(title) }
            }
        }
        store.deleteStoreDirectory()
    }

    /// Sets aside (keeps under another name) the volumes that were restored here, but that the service didn't end up using. Skips
    /// a volume that another restore has replaced meanwhile.
    ///
    /// - Parameter restored: the lineage (version history) id of each restored volume.
    package static func setAsideUnusedRestoredVolumes(
        restored: [String: UInt64], of group: VolumeGroup, _ paths: MeshPaths
    ) throws {
        // Ask the home host itself instead of relying on the runner's view, because a newly started runner assumes that a lost
        // host is alive.
        guard let used = try fetchLineagesFromHomeHost(of: group, paths) else { return }
        let lineages = VolumeLineageStore(paths: paths)
        for (title, id) in restored.sorted(by: { $0.key < $1.key }) {
            try lineages.withLock(title) {
                guard let record = lineages.record(of: title), record.lineage?.id == id,
                    record.chosenOver != nil, used[title].map({ $0.id != id }) == true
                else { return }
                let volume = ManagedVolume(title, in: paths)
                try volume.requireNoMounts()
                try volume.setAsideAndRemoveRecords(paths)
                AgentLog.write(
                    "setting aside the restored \(title): its service has continued with its home host's data"
                )
            }
        }
    }

    /// Returns the volumes that meet two conditions: the volume hasn't changed since it was last copied to the new home host, and
    /// that host's data descends from it.
    private static func volumesUnchangedSinceTransfer(of group: VolumeGroup, _ paths: MeshPaths) throws
        -> [String]
    {
        let directory: String = SnapshotStore.directoryPath(for: .own, volumes: group.volumes, in: paths)
        guard let sent = AcknowledgedSnapshot(to: group.home, in: directory), !sent.lineages.isEmpty,
            let there = try fetchLineagesFromHomeHost(of: group, paths),
            let before = try? SnapshotStore.readIndex(at: directory + "/index"),
            let sender = try? VolumeCopySender(ofFormer: group, paths), !sender.isDraft,
            let after = try? SnapshotStore.readIndex(at: sender.snapshot.store.directory + "/index")
        else { return [] }
        return sent.lineages.filter { volume, lineage in
            let name = Array(ManagedVolume(volume, in: paths).name.utf8)
            return VolumeCopyRetentionRules.mayDeleteLocalData(
                withLineages: [volume: lineage], remoteLineages: there)
                && before.subset(volumes: [name]) == after.subset(volumes: [name])
        }.map(\.key)
    }

    /// Returns whether the volumes are unchanged since they were moved to the new home host, and that host's data descends from
    /// them. The second condition isn't checked if that host runs a release without lineages (version histories).
    private static func newHomeHostHasAllData(_ group: VolumeGroup, _ paths: MeshPaths) throws -> Bool {
        guard
            let receipt = try? FileContent.read(
                VolumeCopySender.volumeMoveReceiptPath(group, paths), atMost: 1_024),
            receipt
                == (try? VolumeCopySender(ofFormer: group, paths))?.volumeMoveReceiptContents(
                    from: group.home)
        else { return false }
        guard let there = try fetchLineagesFromHomeHost(of: group, paths) else { return true }
        let own: [String: VolumeLineage] = VolumeLineageStore(paths: paths).lineages(of: group.volumes)
        // Require a lineage (version history) for each existing data volume. A directory on a reattached disk may have lost its
        // lineage. Nothing then proves that the new home host's data descends from that directory.
        let isKnown: Bool = group.dataVolumes.allSatisfy {
            own[$0] != nil || FileStatus(ManagedVolume($0, in: paths).directory) == nil
        }
        return isKnown
            && VolumeCopyRetentionRules.mayDeleteLocalData(withLineages: own, remoteLineages: there)
    }

    /// Asks the group's home host for the lineages (version histories) of its volumes. Returns nil if that host isn't among the
    /// domain's hosts, or runs an earlier release without lineages. Throws if that host doesn't respond, so that the cleanup job
    /// is retried.
    private static func fetchLineagesFromHomeHost(of group: VolumeGroup, _ paths: MeshPaths) throws
        -> [String:
        VolumeLineage]?
    {
        guard let hosts = try DomainHosts.connectIfDomainStateReceived(paths)?.allHosts() else {
            throw CommandError.silence
        }
        guard
            hosts.contains(where: {
                $0.hostStatus.host == group.home && $0.hostStatus.details.lineages != nil
            })
        else { return nil }
        return try CommandError.withHostPrefix(group.home) {
            try HostVolumeInventory.fetchUnblockedVolumeLineages(on: group.home, paths)
        }
    }
}
