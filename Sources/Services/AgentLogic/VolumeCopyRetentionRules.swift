// Decides which volume data may be overwritten or deleted. That is allowed only if another disk holds a descendant of the data.
// All other data is set aside.

import Orders
import Placement

package enum VolumeCopyRetentionRules {
    package enum StoredCopyAction: Hashable, Sendable {
        /// The stored copy is an ancestor of the offered snapshot, and may be overwritten.
        case replace
        /// The stored copy has writes that the offered snapshot lacks.
        case setAside
        /// The offer is rejected: the snapshot comes from a previous home host, or has no lineage (version history) to compare
        /// with the copy's.
        case refuse
    }

    /// Decides what happens to a stored copy when a new snapshot is offered.
    ///
    /// - Parameter held: this host's copy of any of the offer's volumes.
    package static func action(forOffer offer: VolumeRecord, storedCopy held: VolumeRecord)
        -> StoredCopyAction
    {
        guard held.epoch <= offer.epoch else { return .refuse }
        var verdict = StoredCopyAction.replace
        for (volume, own) in held.lineages where offer.volumes.contains(volume) {
            guard let offered = offer.lineages[volume] else { return .refuse }
            // Replace the copy even if it descends from the offered snapshot. Each offer has a new version (lineage point), so
            // the copy can be ahead only if PostgreSQL's log shipping has overtaken the snapshot.
            if !offered.descends(from: own), !own.descends(from: offered) { verdict = .setAside }
        }
        return verdict
    }

    /// Returns whether `record` describes the same data as the stored copy: the same source host, the same epoch, and the same
    /// version (lineage point) of each volume.
    package static func isSameDataVersion(_ record: VolumeRecord, asStoredCopy held: VolumeRecord) -> Bool {
        record.source == held.source && record.epoch == held.epoch
            && record.lineages.count == held.lineages.count
            && held.lineages.allSatisfy { volume, own in
                record.lineages[volume]?.id == own.id && record.lineages[volume]?.point == own.point
            }
    }

    /// Returns a copy's lineages (version histories) after it has received a snapshot. Each volume gets the offered or the stored
    /// lineage, whichever is later. The stored one can be later because log shipping continues during a transfer.
    package static func latestLineages(
        offered offer: [String: VolumeLineage], stored held: [String: VolumeLineage]
    )
        -> [String: VolumeLineage]
    {
        Dictionary(
            uniqueKeysWithValues: offer.map { volume, offered in
                // Compare the two versions (points) directly. After a long transfer, the offered version is no longer in the
                // stored lineage's history.
                guard let own = held[volume], own.id == offered.id,
                    offered.point.isOlder(than: own.point)
                else { return (volume, offered) }
                return (volume, own)
            })
    }

    /// Returns whether local data may be deleted. Deletion is allowed if another host has a descendant (the same or a later
    /// version) of each volume.
    ///
    /// - Parameter others: that host's lineages, as it reported them over a direct connection. A published host status never
    ///   justifies a deletion.
    package static func mayDeleteLocalData(
        withLineages own: [String: VolumeLineage], remoteLineages others: [String: VolumeLineage]
    )
        -> Bool
    {
        own.allSatisfy { others[$0.key]?.descends(from: $0.value) == true }
    }

    /// Returns whether `older`, a copy of a previous set of volumes, is redundant. The copy is redundant if each of its volumes
    /// is in `offer`, is in a newer copy, or belongs to none of `groups`.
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

    /// Returns the volumes in `copy` that no service mounts any more, and that have no other copy on this host. The copy of such
    /// a volume is retained for as long as the home host still has the volume, for example after `mesh down`.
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

    /// Returns whether a superseded copy may be deleted. Each volume that is still in the group needs a descendant (the same or a
    /// later version) in `offered`. Each volume that has left the group needs a descendant in another copy or on the home host.
    ///
    /// - Parameters:
    ///   - offered: the lineages of the group's current volumes.
    ///   - copies: all copies on this host.
    ///   - atHome: fetches the lineages of all volumes on the home host.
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
