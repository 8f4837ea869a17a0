// Decides which volume data may be overwritten or deleted. That is allowed only if another disk holds a descendant of the data.
// All other data is set aside.

import Orders
import Placement

package enum CopyRules {
    package enum Verdict: Hashable, Sendable {
        /// The stored copy is an ancestor of the offered snapshot, and may be overwritten.
        case replace
        /// The stored copy has writes that the offered snapshot lacks.
        case setAside
        /// The offered snapshot comes from a previous home host, or has no lineage to compare.
        case refuse
    }

    /// Decides what happens to a stored copy when a new snapshot is offered.
    ///
    /// - Parameter held: this host's copy of any of the offer's volumes.
    package static func verdict(on offer: VolumeRecord, over held: VolumeRecord) -> Verdict {
        guard held.epoch <= offer.epoch else { return .refuse }
        var verdict = Verdict.replace
        for (volume, own) in held.lineages where offer.volumes.contains(volume) {
            guard let offered = offer.lineages[volume] else { return .refuse }
            // Also replace a copy that descends from the offer. Each offer has a new lineage point, so a copy can be ahead only
            // if PostgreSQL's log shipping has overtaken the snapshot.
            if !offered.descends(from: own), !own.descends(from: offered) { verdict = .setAside }
        }
        return verdict
    }

    /// Returns whether a record has the same source host, epoch and lineage points as the stored copy.
    package static func isSameVersion(_ record: VolumeRecord, as held: VolumeRecord) -> Bool {
        record.source == held.source && record.epoch == held.epoch
            && record.lineages.count == held.lineages.count
            && held.lineages.allSatisfy { volume, own in
                record.lineages[volume]?.id == own.id && record.lineages[volume]?.point == own.point
            }
    }

    /// Returns the lineages of a copy after it has received a snapshot: the later of the two for each volume, because log
    /// shipping continues during a transfer.
    package static func mergedLineages(
        after offer: [String: VolumeLineage], over held: [String: VolumeLineage]
    )
        -> [String: VolumeLineage]
    {
        Dictionary(
            uniqueKeysWithValues: offer.map { volume, offered in
                // Compare the points directly, because after a long transfer the offer's point is no longer in the lineage's history.
                guard let own = held[volume], own.id == offered.id,
                    offered.point.isOlder(than: own.point)
                else { return (volume, offered) }
                return (volume, own)
            })
    }

    /// Returns whether local data may be deleted, because another host has a descendant of each volume.
    ///
    /// - Parameter others: the lineages as that host reported them over a link. A host status never justifies a deletion.
    package static func mayDelete(_ own: [String: VolumeLineage], givenRemote others: [String: VolumeLineage])
        -> Bool
    {
        own.allSatisfy { others[$0.key]?.descends(from: $0.value) == true }
    }

    /// Returns whether `older`, a copy of a previous set of volumes, is redundant. That is the case if each of its volumes is in
    /// `offer`, in a newer copy, or in no group.
    package static func isSuperseded(
        _ older: VolumeRecord, by offer: VolumeRecord, localCopies copies: [VolumeRecord],
        _ groups: [VolumeGroup]
    ) -> Bool {
        older.volumes.allSatisfy { volume in
            offer.volumes.contains(volume) || !groups.contains { $0.volumes.contains(volume) }
                || copies.contains {
                    $0.volumes.contains(volume) && ($0.epoch, $0.time) > (older.epoch, older.time)
                }
        }
    }

    /// Returns the volumes of a copy that no service mounts any more, and that have no other copy on this host. Their copy is
    /// retained for as long as their home host has them, as it does after `mesh down`.
    package static func unmountedVolumes(
        of copy: VolumeRecord, localCopies copies: [VolumeRecord], _ view: DomainVolumeView
    )
        -> [String]
    {
        copy.volumes.filter { volume in
            copy.lineages[volume] != nil && !view.list.works.contains { $0.volumes.contains(volume) }
                && !copies.contains { $0.volumes != copy.volumes && $0.volumes.contains(volume) }
                && view.status(of: copy.source)?.volumes.contains(volume) != false
        }
    }

    /// Returns whether a superseded copy may be deleted. Volumes that have left their group must also have a descendant, in
    /// another copy or on the home host.
    ///
    /// - Parameters:
    ///   - offered: the lineages of the group's current volumes.
    ///   - copies: all copies on this host.
    ///   - atHome: fetches the lineages of all volumes on the home host.
    package static func mayDelete(
        _ copy: VolumeRecord, after offered: [String: VolumeLineage], localCopies copies: [VolumeRecord],
        homeLineages atHome: () throws -> [String: VolumeLineage]
    ) rethrows -> Bool {
        guard mayDelete(copy.lineages.filter { offered[$0.key] != nil }, givenRemote: offered) else {
            return false
        }
        let left: [String: VolumeLineage] = copy.lineages.filter { volume, own in
            offered[volume] == nil
                && !copies.contains {
                    $0.volumes != copy.volumes && $0.lineages[volume]?.descends(from: own) == true
                }
        }
        return try left.isEmpty || mayDelete(left, givenRemote: atHome())
    }
}
