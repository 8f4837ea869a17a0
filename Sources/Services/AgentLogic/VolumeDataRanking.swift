// Ranks the places that hold a workload's data (volumes and their copies), newest first. Does no I/O.
//
// Data is ranked first by its epoch, a counter that increases whenever the volumes get a new host. Within an epoch, data is
// ranked by the time of its last use. For a volume that a program is using, that time is the last contact with the volume's host.
// A copy is never newer than its source volume. Hosts of earlier releases don't report times of use, so their idle volumes rank
// oldest within the epoch.

import Identity
import Placement
import Primitives
import Workloads

package struct VolumeDataRanking {
    package struct DataLocation: Equatable, Sendable {
        package enum HostAvailability {
            case here
            /// The host isn't responding.
            case silent
            /// An operator has confirmed that the host is permanently powered off.
            case off
        }

        package let host: String
        package let standing: HostAvailability
        /// When the data was last in use, in seconds since 1970; nil if that is unknown.
        package let usedAt: Int?
        /// A counter that increases whenever the volumes get a new host. Nil for a volume that no deployment has used yet, such
        /// as a restored volume. Such a volume is ranked only by the time of its last use.
        var epoch: UInt64?
        /// The description of the copy, if this location holds a copy; nil if this location holds the volumes themselves.
        package var held: VolumeRecord?
        /// Whether the volumes were created from a copy, restored or accepted, and haven't been used since. A volume move or
        /// automatic failover that created the volumes may have been interrupted.
        var isAdopted = false
        /// The random IDs that identify the volumes' data. Omits the volumes that `VolumeDirectoryVerifier` has blocked from use.
        var ids: Set<UInt64> = []
        /// The volumes that are missing from this copy, because the services gained them after the copy was made. If the services
        /// started from this copy, these volumes would be empty.
        package var lacking: [String] = []
        /// When the source copy was made, in seconds since 1970. Set if a failover created this location's volumes from a copy,
        /// and they haven't been used since.
        var copiedAt: Int?
        /// The session of the synchronous copy that this data is, or that a failover has turned into these volumes; otherwise 0.
        package var session: UInt64 = 0
    }

    package let all: [DataLocation]
    /// The copies that lack at least one of the volumes, newest first. A service starts from such a copy only if a user chooses it.
    private let partial: [DataLocation]
    private let now: Int

    /// - Parameters:
    ///   - users: the workloads that use one of the volumes.
    ///   - former: the last statuses of the hosts that an operator has confirmed to be permanently powered off.
    ///   - seen: when each host was last seen, in seconds since 1970.
    package init(
        of volumes: [String], users: Set<WorkloadName>, on hosts: [HostStatusAndLiveness],
        former: [HostStatus],
        seen: [String: Int], home: String, now: Int
    ) {
        func copy(_ hostStatus: HostStatus, _ standing: DataLocation.HostAvailability) -> DataLocation? {
            let here = volumes.filter(hostStatus.volumes.contains)
            guard !here.isEmpty else { return nil }
            var times = here.compactMap { hostStatus.details.volumeTimes[$0].map { Int(clamping: $0) } }
            let isUsed = hostStatus.assignments.contains { slot, claim in
                users.contains(slot.workload) && claim.standing != .completed
            }
            if isUsed, let time = standing == .here ? now : seen[hostStatus.host] { times.append(time) }
            let records: [VolumeIdentityRecord] = here.compactMap { hostStatus.details.lineages?[$0] }
            let epoch: UInt64? = VolumeDataRanking.highestEpoch(of: here, records, on: hostStatus)
            var copy = DataLocation(
                host: hostStatus.host, standing: standing, usedAt: times.max(), epoch: epoch)
            copy.isAdopted = records.contains { $0.chosenOver != nil }
            if copy.isAdopted {
                copy.session = here.map { hostStatus.details.volumeRecord(of: $0)?.session ?? 0 }.min() ?? 0
            }
            copy.ids = Set(records.filter { $0.hold == nil }.compactMap(\.lineage?.id))
            // Turning a copy into volumes removes the copy. If the host still has a copy of the same data, then either that copy
            // is newer, or the conversion was interrupted between two volumes. In both cases, ignore the volumes that came from a
            // copy.
            let isUnfinished: Bool = hostStatus.details.volumeCopies(containingAnyOf: volumes).contains {
                held in
                held.lineages.values.contains { copy.ids.contains($0.id) }
            }
            return copy.isAdopted && isUnfinished ? nil : copy
        }
        let hostStatuses: [(HostStatus, DataLocation.HostAvailability)] =
            hosts.map { ($0.hostStatus, $0.isAlive ? .here : .silent) } + former.map { ($0, .off) }
        let needed = volumes.filter { volume in
            hostStatuses.contains { $0.0.details.volumeRecord(of: volume) != nil }
        }
        let live: [DataLocation] = hostStatuses.compactMap { hostStatus, standing in
            guard var found = copy(hostStatus, standing) else { return nil }
            if found.isAdopted,
                let note = volumes.compactMap({ hostStatus.details.volumeRecord(of: $0)?.takeover }).first(
                    where: {
                        $0.source == home
                    })
            {
                found.copiedAt = Int((note.time - min(note.time, note.copyAge)) / 1_000)
                found.lacking = needed.filter { !hostStatus.volumes.contains($0) }
            }
            return found
        }
        let records: [VolumeRecord] = hostStatuses.flatMap {
            $0.0.details.volumeCopies(containingAnyOf: volumes)
        }
        let stored: [DataLocation] = hostStatuses.filter { $0.1 != .off }.flatMap { hostStatus, standing in
            hostStatus.details.volumeCopies(containingAnyOf: volumes).map { record in
                var found = DataLocation(
                    host: hostStatus.host, standing: standing, usedAt: Int(record.time / 1_000),
                    epoch: VolumeDataRanking.highestEpochIncludingLineages(of: record, allCopies: records),
                    held: record)
                found.lacking = needed.filter { !record.volumes.contains($0) }
                found.session = record.session
                return found
            }
        }
        let held: [DataLocation] = stored.filter(\.lacking.isEmpty)
        partial = VolumeDataRanking.sortedNewestFirst(
            volumes: [], copies: stored.filter { !$0.lacking.isEmpty }, home: home)
        all = VolumeDataRanking.sortedNewestFirst(volumes: live, copies: held, home: home)
        self.now = now
    }

    private static func highestEpoch(
        of volumes: [String], _ records: [VolumeIdentityRecord], on hostStatus: HostStatus
    ) -> UInt64? {
        // Also read the epoch (the counter of host changes) from the volume's version history, which is updated as soon as the
        // service first starts. The `VolumeRecord` follows some seconds later, and only if the deployment order is still current.
        let started: UInt64 =
            records.filter { $0.hold == nil && $0.chosenOver == nil }.compactMap(\.lineage?.point.epoch)
            .max() ?? 0
        // Also consider `epochSupersededByRestore`. If a volume is restored on a host that stored it earlier, that host's
        // `VolumeRecord` has no epoch (counter of host changes).
        let restored: UInt64 = records.compactMap(\.epochSupersededByRestore).max() ?? 0
        return volumes.compactMap { hostStatus.details.volumeRecord(of: $0)?.epoch }.max().map {
            max($0, started, restored)
        }
    }

    /// Returns the highest epoch (counter of host changes) in a copy or in the version histories of its volumes. The histories
    /// count because `mesh volume accept` and a restore give the data a later epoch than its deployment order has.
    private static func highestEpochIncludingLineages(of copy: VolumeRecord, allCopies all: [VolumeRecord])
        -> UInt64
    {
        // A host of release 0.2.0 stores no version histories (`lineages`). If this copy has none, use the histories of earlier
        // copies from the same source host.
        let known: [VolumeRecord] =
            copy.lineages.isEmpty
            ? all.filter { $0.source == copy.source && $0.epoch == copy.epoch && $0.time <= copy.time }
            : [copy]
        return max(copy.epoch, known.flatMap(\.lineages.values).map(\.point.epoch).max() ?? 0)
    }

    private static func sortedNewestFirst(
        volumes live: [DataLocation], copies held: [DataLocation], home: String
    ) -> [DataLocation] {
        // Volumes on another host are stale if they were last used before the last copy from `home` was made. Cap their epoch
        // (counter of host changes) at that copy's epoch. Stale volumes can have the later epoch, because a service that was
        // reapplied while its previous host was unresponsive continues in an earlier epoch.
        let fromHome: DataLocation? = held.filter { $0.held?.source == home }.max {
            $0.usedAt ?? 0 < $1.usedAt ?? 0
        }
        func epoch(of copy: DataLocation) -> UInt64? {
            guard let epoch = copy.epoch, copy.held == nil, copy.host != home, let used = copy.usedAt,
                let fromHome, used < fromHome.usedAt ?? 0
            else { return copy.epoch }
            return min(epoch, fromHome.epoch ?? epoch)
        }
        let highest = (live + held).compactMap(epoch).max() ?? 0
        func recencySortKey(_ copy: DataLocation) -> (UInt64, Int, UInt64, Int) {
            // Rank volumes that were created from a copy, and not used since, just below the original volumes. The copied data is
            // no newer than the original, however recently the volumes were created.
            if copy.isAdopted,
                let origin = live.first(where: {
                    !$0.isAdopted && $0.standing == .here && !$0.ids.isDisjoint(with: copy.ids)
                        && $0.epoch ?? highest >= copy.epoch ?? 0
                })
            {
                let time = min(copy.usedAt ?? 0, origin.usedAt ?? 0)
                return (copy.epoch ?? origin.epoch ?? highest, time, .max - 1, 0)
            }
            let source = live.first { $0.host == copy.held?.source && $0.epoch == copy.epoch }
            let time = min(copy.usedAt ?? 0, source.map { $0.usedAt ?? 0 } ?? .max)
            return (
                epoch(of: copy) ?? highest, time, copy.held?.time ?? .max,
                copy.host == home ? 1 : 0
            )
        }
        return (live + held).sorted {
            recencySortKey($0) != recencySortKey($1)
                ? recencySortKey($0) > recencySortKey($1) : $0.host < $1.host
        }
    }

    /// Returns the newest data on a live host other than `host`.
    package func newestOnLiveHost(excluding host: String) -> DataLocation? {
        all.first { $0.standing == .here && $0.host != host }
    }

    /// Returns whether the volumes were prepared on a host other than `host`, for example by a restore or a failover, and no
    /// service has used them there yet.
    package func hasDataPreparedForStart(excludingHost host: String) -> Bool {
        all.contains { $0.isAdopted && $0.host != host }
    }

    /// Returns the data that a user may choose instead of the data on `host`. Prefers the newest complete data on another live
    /// host, and falls back on a copy that lacks a volume.
    package func bestAcceptableCopy(excludingHost host: String) -> DataLocation? {
        newestOnLiveHost(excluding: host) ?? partial.first { $0.standing == .here && $0.host != host }
    }

    /// Returns the data from which the workload may start without asking the user, after its host `home` was declared lost.
    /// Returns nil if, for example, an unresponsive host has newer data. Newer data on `home` itself is ignored if the workload's
    /// config requests copies (`isCopied`).
    package func copyForUnconfirmedFailover(lostHome home: String, hasConfiguredCopies isCopied: Bool)
        -> DataLocation?
    {
        guard let copy = newestOnLiveHost(excluding: home), copy.lacking.isEmpty else { return nil }
        let isAskedFor: Bool = isCopied && (copy.held != nil || copy.isAdopted)
        let isNewest = all.first { $0.host != home || !isAskedFor } == copy
        return isNewest ? copy : nil
    }

    package func ageInSeconds(of copy: DataLocation) -> Int? {
        (copy.copiedAt ?? copy.usedAt).map { max(0, now - $0) }
    }

    package func isDataLossAccepted(for copy: DataLocation, by consent: ManualFailoverPlan.AcceptedDataLoss?)
        -> Bool
    {
        guard case .older(let seconds)? = consent else { return false }
        return ageInSeconds(of: copy).map { $0 <= seconds ?? -1 } ?? (seconds == nil)
    }
}
