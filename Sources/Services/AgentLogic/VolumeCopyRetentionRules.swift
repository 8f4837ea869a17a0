// Decides which volume data may be overwritten or deleted. That is normally allowed only if another disk holds the same data, or
// a later version that was derived from it. Other data is kept under another name. A copy that has no version history isn't
// protected in this way.

import Orders
import Placement

package enum VolumeCopyRetentionRules {
    package enum StoredCopyAction: Hashable, Sendable {
        /// The stored copy may be overwritten, for example because the incoming snapshot is a later version of the same data.
        case replace
        /// The stored copy has writes that the incoming snapshot lacks, so the copy is kept under another name.
        case setAside
        /// The incoming snapshot is rejected. Either the volume has since moved away from the host that sent the snapshot, or the
        /// snapshot has no version history to compare with the stored copy's.
        case refuse
    }

    /// Decides what happens to this host's copy of some volumes when another host offers a new snapshot of them.
    ///
    /// - Parameter held: a copy on this host that contains at least one of the volumes in `offer`.
    package static func action(forOffer offer: VolumeRecord, storedCopy held: VolumeRecord)
        -> StoredCopyAction
    {
        guard held.epoch <= offer.epoch else { return .refuse }
        var verdict = StoredCopyAction.replace
        for (volume, own) in held.lineages where offer.volumes.contains(volume) {
            guard let offered = offer.lineages[volume] else { return .refuse }
            // Replace the copy even if it is a later version than the incoming snapshot. Each snapshot is offered as a new
            // version, so the copy can be ahead only if PostgreSQL's write-ahead log arrived before the snapshot did.
            if !offered.descends(from: own), !own.descends(from: offered) { verdict = .setAside }
        }
        return verdict
    }

    /// Returns whether `record` describes the same data as the stored copy `held`. Both must have the same source host, the same
    /// `epoch` (which increases when a volume changes hosts), and the same version of each volume.
    package static func isSameDataVersion(_ record: VolumeRecord, asStoredCopy held: VolumeRecord) -> Bool {
        record.source == held.source && record.epoch == held.epoch
            && record.lineages.count == held.lineages.count
            && held.lineages.allSatisfy { volume, own in
                record.lineages[volume]?.id == own.id && record.lineages[volume]?.point == own.point
            }
    }

    /// Returns the version history of each volume in a copy that has just received a snapshot. Each volume gets the snapshot's
    /// history or the stored one, whichever is later. The stored history can be later because PostgreSQL's write-ahead log keeps
    /// arriving while a snapshot is transferred.
    package static func latestLineages(
        offered offer: [String: VolumeLineage], stored held: [String: VolumeLineage]
    )
        -> [String: VolumeLineage]
    {
        Dictionary(
            uniqueKeysWithValues: offer.map { volume, offered in
                // Compare the two versions directly, without searching the stored version history. After a long transfer, that
                // history no longer lists the snapshot's version.
                guard let own = held[volume], own.id == offered.id,
                    offered.point.isOlder(than: own.point)
                else { return (volume, offered) }
                return (volume, own)
            })
    }

    /// Returns whether local data may be deleted. Deletion is allowed if another host has each volume in the same version, or in
    /// a later version that was derived from it.
    ///
    /// - Parameter others: the version histories of the other host's volumes, as that host reported them over a direct
    ///   connection. Don't pass the histories from a host's published status.
    package static func mayDeleteLocalData(
        withLineages own: [String: VolumeLineage], remoteLineages others: [String: VolumeLineage]
    )
        -> Bool
    {
        own.allSatisfy { others[$0.key]?.descends(from: $0.value) == true }
    }

    /// Returns whether the copy `older`, made when the volumes were grouped differently, is redundant. `older` is redundant if
    /// each of its volumes is in the incoming snapshot `offer`, is in a newer copy, or belongs to none of `groups`.
    package static func isCopySuperseded(
        _ older: VolumeRecord, byOffer offer: VolumeRecord, localCopies copies: [VolumeRecord],
        groups: [VolumeGroup]
    ) -> Bool {
        older.volumes.allSatisfy { volume in
            offer.volumes.contains(volume) || !groups.contains { $0.volumes.contains(volume) }
                || copies.contains {
                    $0.volumes.contains(volume) && ($0.epoch, $0.time) > (older.epoch, older.time)
                }
        }
    }

    /// Returns the volumes in `copy` that no service mounts any more, for example after `mesh down`, and that have no other copy
    /// on this host. This host keeps its copy of such a volume for as long as the host that sent the copy still has the volume.
    package static func retainedUnmountedVolumes(
        of copy: VolumeRecord, localCopies copies: [VolumeRecord], _ view: VolumePlacementView
    )
        -> [String]
    {
        copy.volumes.filter { volume in
            copy.lineages[volume] != nil && !view.list.works.contains { $0.volumes.contains(volume) }
                && !copies.contains { $0.volumes != copy.volumes && $0.volumes.contains(volume) }
                && view.status(of: copy.source)?.volumes.contains(volume) != false
        }
    }

    /// Returns whether a copy that a newer snapshot supersedes may be deleted. Each of the copy's volumes must exist elsewhere,
    /// in the same version or one derived from it. For a volume in `offered`, that version must be in `offered`. For any other
    /// volume, it must be in another copy or on the host that stores the original.
    ///
    /// - Parameters:
    ///   - offered: the version histories of the volumes that are now copied together.
    ///   - copies: all copies on this host.
    ///   - atHome: fetches the version histories of all volumes on the host that stores the originals.
    package static func mayDeleteSupersededCopy(
        _ copy: VolumeRecord, offeredLineages offered: [String: VolumeLineage],
        localCopies copies: [VolumeRecord],
        homeLineages atHome: () throws -> [String: VolumeLineage]
    ) rethrows -> Bool {
        guard
            mayDeleteLocalData(
                withLineages: copy.lineages.filter { offered[$0.key] != nil }, remoteLineages: offered)
        else {
            return false
        }
        let left: [String: VolumeLineage] = copy.lineages.filter { volume, own in
            offered[volume] == nil
                && !copies.contains {
                    $0.volumes != copy.volumes && $0.lineages[volume]?.descends(from: own) == true
                }
        }
        return try left.isEmpty || mayDeleteLocalData(withLineages: left, remoteLineages: atHome())
    }
}
