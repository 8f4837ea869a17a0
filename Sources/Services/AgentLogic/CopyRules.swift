// Decides which data may be overwritten or deleted: an ancestor of data that is on another disk. All else is set aside.

import Orders
import Placement

package enum CopyRules {
    package enum Verdict: Hashable, Sendable {
        /// The copy is an ancestor, and may be overwritten.
        case replace
        /// The copy has writes that the offer lacks.
        case setAside
        /// The offer comes from a former home, or has no lineage to compare.
        case refuse
    }

    /// - Parameter held: this host's copy of any of the offer's volumes.
    package static func verdict(on offer: VolumeRecord, over held: VolumeRecord) -> Verdict {
        guard held.epoch <= offer.epoch else { return .refuse }
        var verdict = Verdict.replace
        for (volume, own) in held.lineages where offer.volumes.contains(volume) {
            guard let offered = offer.lineages[volume] else { return .refuse }
            // Each offer has a new point, so a copy descends from one only if PostgreSQL's log has overtaken the snapshot.
            if !offered.descends(from: own), !own.descends(from: offered) { verdict = .setAside }
        }
        return verdict
    }

    /// Whether a record names the same home, epoch and points as the copy's.
    package static func isSame(_ record: VolumeRecord, as held: VolumeRecord) -> Bool {
        record.source == held.source && record.epoch == held.epoch
            && record.lineages.count == held.lineages.count
            && held.lineages.allSatisfy { volume, own in
                record.lineages[volume]?.id == own.id && record.lineages[volume]?.point == own.point
            }
    }

    /// The lineages of a copy that has taken an offer: the later ones, since the log goes on during a transfer.
    package static func lineages(after offer: [String: Lineage], over held: [String: Lineage])
        -> [String: Lineage]
    {
        Dictionary(
            uniqueKeysWithValues: offer.map { volume, offered in
                // A long transfer's point has left the history of the log by now.
                guard let own = held[volume], own.id == offered.id,
                    offered.point.isLower(than: own.point)
                else { return (volume, offered) }
                return (volume, own)
            })
    }

    /// Whether some instances may be deleted.
    ///
    /// - Parameter others: as the host that has them says over a link. A status never lets anything be deleted.
    package static func mayDelete(_ own: [String: Lineage], beside others: [String: Lineage]) -> Bool {
        own.allSatisfy { others[$0.key]?.descends(from: $0.value) == true }
    }

    /// Whether a copy from the time when its service had other volumes is of no more use beside this host's other copies.
    package static func isSuperseded(
        _ older: VolumeRecord, by offer: VolumeRecord, among copies: [VolumeRecord], _ groups: [VolumeGroup]
    ) -> Bool {
        older.volumes.allSatisfy { volume in
            offer.volumes.contains(volume) || !groups.contains { $0.volumes.contains(volume) }
                || copies.contains {
                    $0.volumes.contains(volume) && ($0.epoch, $0.time) > (older.epoch, older.time)
                }
        }
    }

    /// The volumes of a copy that no service mounts any more, and that have no other copy on this host. They keep their copy for
    /// as long as their home has them, as they do after `mesh down`.
    package static func departedVolumes(
        of copy: VolumeRecord, among copies: [VolumeRecord], _ view: VolumeView
    )
        -> [String]
    {
        copy.volumes.filter { volume in
            copy.lineages[volume] != nil && !view.list.works.contains { $0.volumes.contains(volume) }
                && !copies.contains { $0.volumes != copy.volumes && $0.volumes.contains(volume) }
                && view.status(of: copy.source)?.volumes.contains(volume) != false
        }
    }

    /// Whether a copy that is of no more use may be deleted. Volumes that have left their group need a descendant, too.
    ///
    /// - Parameters:
    ///   - offered: the lineages of the group's present volumes.
    ///   - copies: all of this host.
    ///   - atHome: asks the home for the lineages of all its volumes.
    package static func mayDelete(
        _ copy: VolumeRecord, after offered: [String: Lineage], among copies: [VolumeRecord],
        atHome: () throws -> [String: Lineage]
    ) rethrows -> Bool {
        guard mayDelete(copy.lineages.filter { offered[$0.key] != nil }, beside: offered) else {
            return false
        }
        let left: [String: Lineage] = copy.lineages.filter { volume, own in
            offered[volume] == nil
                && !copies.contains {
                    $0.volumes != copy.volumes && $0.lineages[volume]?.descends(from: own) == true
                }
        }
        return try left.isEmpty || mayDelete(left, beside: atHome())
    }
}
