// Cleans up the local volumes of a service that has moved to another host. A volume is deleted only if the new host provably
// received every byte. Otherwise the volume is kept under another name, because it may hold writes that no copy has.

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
        // Lock each volume, because the service may be moving back to this host. That move takes the same lock to replace the
        // volume with a received copy.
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
                // Rename before deleting, so that a partly deleted volume never looks complete. If the volume is a symlink to a
                // user's own directory, only the symlink is removed.
                let run = try UserNamespaceRunner.runInUserNamespace([
                    "mv", "-T", "--", volume.directory, "\(store.directory)/\(volume.name).moved",
                ])
                if run.hasSucceeded { VolumeRecordStore(paths: paths).removeRecords(title) }
            }
        }
        store.deleteStoreDirectory()
    }

    /// Moves to another name each volume that was restored on this host, but that the service didn't end up using. Skips a volume
    /// that another restore has replaced meanwhile.
    ///
    /// - Parameter restored: for each restored volume, the ID of its version history.
    package static func setAsideUnusedRestoredVolumes(
        restored: [String: UInt64], of group: VolumeGroup, _ paths: MeshPaths
    ) throws {
        // Query the host that stores the volumes directly. The local runner's information isn't reliable enough, because a newly
        // started runner assumes that a lost host is alive.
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

    /// Returns the volumes whose data the service's new host already has. Such a volume hasn't changed since it was last copied
    /// to that host, and that host's version derives from it.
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

    /// Returns whether the service's new host has all the data of these volumes. The volumes must be unchanged since the move,
    /// and that host's versions must derive from them. The versions aren't checked if that host is no longer in the domain, or if
    /// its release keeps no version histories.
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
        // Require a version history for each data volume that exists here. A directory on a reattached disk may have lost its
        // history, and then nothing proves that the new host's data derives from that directory.
        let isKnown: Bool = group.dataVolumes.allSatisfy {
            own[$0] != nil || FileStatus(ManagedVolume($0, in: paths).directory) == nil
        }
        return isKnown
            && VolumeCopyRetentionRules.mayDeleteLocalData(withLineages: own, remoteLineages: there)
    }

    /// Fetches the version histories of the volumes in `group` from the host that now stores them. Returns nil if that host isn't
    /// in the domain, or runs an earlier release that keeps no histories. Throws if that host doesn't respond, so that the
    /// cleanup job is retried.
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
