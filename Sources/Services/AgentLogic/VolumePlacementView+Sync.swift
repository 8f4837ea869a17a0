// The decisions about synchronous copies that depend on the hosts' statuses and on the leases.

import Placement
import Workloads

extension VolumePlacementView {
    /// Returns the worst status of the group's volumes, as their home last reported it, with the copies that all of them list.
    /// Returns nil if the home reports none.
    package func syncStatus(of group: VolumeGroup) -> VolumeSyncStatus? {
        let home: HostStatus? = status(of: group.home) ?? list.formerStatuses.first { $0.host == group.home }
        let reported: [VolumeSyncStatus?] = group.volumes.map { home?.details.syncStatuses[$0] }
        let order: [VolumeSyncStatus.Phase] = VolumeSyncStatus.Phase.allCases
        guard
            var worst = reported.compactMap({ $0 }).max(by: {
                order.firstIndex(of: $0.phase) ?? 0 < order.firstIndex(of: $1.phase) ?? 0
            })
        else { return nil }
        for status in reported { worst.copies.formIntersection(status?.copies ?? []) }
        // With `takeover`, a copy counts as in sync only once a takeover could use it.
        let isKnownToVoters: Bool =
            !group.takesOver || !isAlive(group.home) || !dataInSyncForTakeover(of: group).isEmpty
        if worst.phase == .inSync, worst.copies.isEmpty || !isKnownToVoters { worst.phase = .catchingUp }
        return worst
    }

    /// Returns the data that has every acknowledged sync according to all the group's leases, and is on a live host.
    func dataInSyncForTakeover(of group: VolumeGroup) -> [VolumeDataRanking.DataLocation] {
        let voters: [LeaseVoters] = leases(of: group).map(\.voters)
        return rankedCopies(of: group.volumes, homeHost: group.home).all.filter { data in
            guard data.standing == .here, data.host != group.home, data.lacking.isEmpty, !voters.isEmpty
            else { return false }
            // A takeover that the voters never confirmed leaves the former home with the newest data.
            if data.held == nil, !data.isAdopted {
                return !data.ids.isEmpty && voters.allSatisfy { $0.term.holder == data.host }
            }
            return voters.allSatisfy {
                $0.syncedCopies.contains(SyncedCopy(host: data.host, session: data.session))
            }
        }
    }

    /// Returns the copy that the lost home last reported as in sync, or else `newest`. The time of a copy in sync lags by some seconds,
    /// so a copy that is catching up can have a later time and still lack synced writes.
    func preferringCopyInSync(
        to newest: VolumeDataRanking.DataLocation, of group: VolumeGroup, among copies: VolumeDataRanking
    ) -> VolumeDataRanking.DataLocation {
        guard group.sync.isEnabled, newest.held != nil, let listed = syncStatus(of: group)?.copies else {
            return newest
        }
        return copies.all.first {
            $0.standing == .here && $0.lacking.isEmpty
                && listed.contains(SyncedCopy(host: $0.host, session: $0.session))
                && $0.usedAt ?? 0 >= (newest.usedAt ?? 0) - 15
        } ?? newest
    }

    /// Returns whether an automatic takeover of a group with `sync` still needs the voters' confirmation. Until then the new home's
    /// data may lack synced writes, so it must not be marked as the newest, and the former home must keep its data.
    package func isTakeoverUnconfirmed(of group: VolumeGroup) -> Bool {
        group.takeoverSession != 0 && leases(of: group).contains { $0.voters.term.holder != group.home }
    }

    /// Returns the `takeoverSession` for an order that an agent writes to move `group` to `host`. The order continues any
    /// unconfirmed takeover by that host, and so must not pass for a person's decision.
    package func takeoverSession(continuedOn host: String, by group: VolumeGroup, among groups: [VolumeGroup])
        -> UInt64
    {
        groups.first {
            $0.home == host && !$0.ties.isDisjoint(with: group.ties) && isTakeoverUnconfirmed(of: $0)
        }?.takeoverSession ?? 0
    }

    private func leases(of group: VolumeGroup) -> [LeaseAssessment] {
        group.members.compactMap { list.takeoverLeaseState(of: $0.spec.workload, hosts: hosts) }
    }
}

extension VolumeDataSettings {
    /// Marks a missing `sync` as turned off if the previous settings had the key. A deployment without that mark comes from an
    /// earlier release, and is reported.
    package mutating func inheritDeliberateEndOfSync(from previous: VolumeDataSettings) {
        if sync == .unset, previous.sync != .unset { sync = .off }
    }
}
