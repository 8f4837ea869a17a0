// Verifies that a volume's directory holds the expected data. This keeps programs from starting on an empty or outdated
// directory, and keeps such a directory from being copied.

import Placement

package struct VolumeDirectoryVerifier {
    /// The observed state of a volume's directory.
    package struct DirectoryState: Hashable, Sendable {
        package var marker: VolumeIdentityMarker?
        package var isEmpty: Bool
        /// The disks that are mounted inside the volume. See `VolumeIdentityRecord.disks`.
        package var disks: [String] = []

        package init(marker: VolumeIdentityMarker?, isEmpty: Bool) {
            self.marker = marker
            self.isEmpty = isEmpty
        }
    }

    /// The maximum number of mounted disks that a volume's `VolumeIdentityRecord` lists. The limit is needed because that record
    /// is part of every host status report.
    package static let disksMaximum = 16

    /// The state of the volume's directory; nil if the directory is missing.
    package var sighting: DirectoryState?
    /// The other places that hold the volume's data: its copies, and its directories on other hosts.
    package var others: [VolumeReplica] = []
    /// Whether a program is using the directory, or has just exited. If so, the check doesn't block the volume when the directory
    /// is empty, or when it lacks writes that other hosts have.
    package var isInUse = false
    /// Whether there is evidence that this host has had the volume before, apart from the stored record of the volume's lineage
    /// (version history).
    package var wasHere = false
    /// Whether the deployment order was written for another machine that has the same host name.
    package var isOtherMachine = false
    /// The epoch (a counter of home host changes) of the deployment order that makes this host the volume's home. Nil if no such
    /// order is known.
    package var epoch: UInt64?

    package init(sighting: DirectoryState?) { self.sighting = sighting }

    /// Checks the directory against the stored record of its lineage (version history).
    ///
    /// - Parameter nonce: a random number, used for a new lineage ID or version.
    /// - Returns: the record to store, with `hold` set if the volume must not be used. If the record has a `markerToWrite`, write
    ///   that marker to the directory before storing the record.
    package func verifyDirectory(against stored: VolumeIdentityRecord?, nonce: UInt64) -> VolumeIdentityRecord
    {
        var record: VolumeIdentityRecord = stored ?? VolumeIdentityRecord()
        record.hold =
            record.lineage == nil
            ? assignInitialLineage(&record, nonce: nonce) : verifyIdentityMarker(&record)
        if record.hold == nil, !isInUse { record.hold = startBlockerIfNewerCopyExists(than: record) }
        guard record.hold == nil else {
            var held: VolumeIdentityRecord = stored ?? VolumeIdentityRecord()
            held.hold = record.hold
            return held
        }
        if let sighting {
            if sighting.isEmpty, record.hadEntries { record.isSpool = true }
            record.isMade = true
            record.hadEntries = !sighting.isEmpty
            record.disks = Array(
                (record.disks + sighting.disks.filter { !record.disks.contains($0) }).prefix(
                    VolumeDirectoryVerifier.disksMaximum))
        }
        if let epoch, let point = record.lineage?.point {
            let wanted: UInt64 = max(epoch, record.chosenOver.map { $0 + 1 } ?? 0)
            if point.epoch < wanted { record.lineage?.advanceVersion(toEpoch: wanted, nonce: nonce) }
            if record.chosenOver != nil { record.wasChosen = true }
            record.chosenOver = nil
        }
        return record
    }

    /// Assigns a lineage (version history) to a volume that has none: a new volume, one from an earlier release, or one whose
    /// lineage record was lost. Returns a reason to block the start if the volume's data seems to be missing.
    private func assignInitialLineage(_ record: inout VolumeIdentityRecord, nonce: UInt64)
        -> VolumeIdentityRecord.StartBlocker?
    {
        if let marker = sighting?.marker, others.contains(where: { $0.lineage?.id == marker.id }) {
            record.lineage = VolumeLineage(id: marker.id, point: marker.point)
            record.marked = marker.point
            return nil
        }
        record.lineage = VolumeLineage(id: nonce, point: VolumeVersion(epoch: 0, number: 0, nonce: nonce))
        guard let sighting else {
            return others.isEmpty && !wasHere && !isOtherMachine
                ? nil : .init(.missing, host: others.first?.host ?? "")
        }
        guard sighting.isEmpty, !isInUse else { return nil }
        let filled: VolumeReplica? = others.first(where: \.isFilledCopy)
        return filled == nil && !isOtherMachine ? nil : .init(.missing, host: filled?.host ?? "")
    }

    private func verifyIdentityMarker(_ record: inout VolumeIdentityRecord)
        -> VolumeIdentityRecord.StartBlocker?
    {
        let holder: String = others.first(where: \.isCopy)?.host ?? ""
        guard let sighting else { return record.isMade ? .init(.missing, host: holder) : nil }
        if let marked = record.marked, let lineage = record.lineage {
            guard let marker = sighting.marker, marker.id == lineage.id else {
                return .init(.foreign, host: holder)
            }
            guard marker.point == marked || marked.isOlder(than: marker.point) else {
                return .init(.older, host: holder)
            }
            // If the directory's marker has a later version than the record, use the marker's version. The marker is written
            // before the record, and the disk with the record may have been rolled back separately.
            if lineage.point.isOlder(than: marker.point) { record.lineage?.point = marker.point }
            record.marked = marker.point
        }
        guard record.disks.allSatisfy(sighting.disks.contains) else { return .init(.unmounted, host: holder) }
        let isEmptied: Bool = sighting.isEmpty && record.hadEntries && !record.isSpool && !isInUse
        return isEmptied ? .init(.emptied, host: holder) : nil
    }

    /// Returns a reason to block the start if another copy of the volume has writes that this directory lacks. A copy is ignored
    /// if this directory's data was explicitly chosen over it (`chosenOver`).
    private func startBlockerIfNewerCopyExists(than record: VolumeIdentityRecord)
        -> VolumeIdentityRecord.StartBlocker?
    {
        guard let own = record.lineage else { return nil }
        for other in others {
            guard let lineage = other.lineage, !own.descends(from: lineage),
                record.chosenOver.map({ lineage.point.epoch > $0 }) ?? true,
                !(other.isOfOtherHome && hasWonConflictingHomeChoice(record, against: lineage))
            else { continue }
            if lineage.id == own.id {
                if !lineage.point.isOlder(than: own.point) { return .init(.behind, host: other.host) }
            } else if other.isCopy ? lineage.point.epoch >= own.point.epoch : other.supersedes(own) {
                return .init(.foreign, host: other.host)
            } else if other.isChosen, own.point.isOlder(than: lineage.point) {
                // A copy that a user has restored gets a new lineage ID, but retains its version (`point`).
                return .init(.behind, host: other.host)
            }
        }
        return nil
    }

    /// Returns whether this host has won a conflict over the volume: both sides of a network partition chose a home host for the
    /// same epoch, and the deployment order names this host. See `HomeConflictResolver`.
    private func hasWonConflictingHomeChoice(_ record: VolumeIdentityRecord, against other: VolumeLineage)
        -> Bool
    {
        guard let epoch, let own = record.lineage, !other.descends(from: own) else { return false }
        // A volume that was created from a copy with the same lineage (version history) can't win the conflict before it is used.
        // Until then, the volume is only an older state of the other home host's data.
        if let over = record.chosenOver {
            return own.id != other.id && [epoch, over + 1].allSatisfy { $0 == other.point.epoch }
        }
        return record.wasChosen && own.point.epoch == other.point.epoch && own.point.epoch <= epoch
    }

    /// Returns a record that accepts the directory as the volume, whatever it contains. The record has a new lineage (version
    /// history) ID, which makes every other host set its copy aside under another name.
    ///
    /// - Parameter highest: the highest epoch among the deployment order and all the volume's copies and directories.
    package func makeRecordAcceptingDirectoryAsIs(
        _ stored: VolumeIdentityRecord?, highestEpoch highest: UInt64, nonce: UInt64
    )
        -> VolumeIdentityRecord
    {
        let epoch: UInt64 = max(highest, stored?.lineage?.point.epoch ?? 0)
        var record = VolumeIdentityRecord()
        record.lineage = VolumeLineage(id: nonce, point: VolumeVersion(epoch: epoch, number: 0, nonce: nonce))
        record.chosenOver = epoch
        record.isMade = sighting != nil
        record.hadEntries = sighting?.isEmpty == false
        record.isSpool = stored?.isSpool == true
        return record
    }
}

extension VolumeIdentityRecord {
    /// Creates the record of a volume that was created from a copy.
    ///
    /// - Parameters:
    ///   - lineage: the copy's version history; nil if an earlier release sent the copy.
    ///   - highest: the highest epoch among the deployment order and all the volume's copies and directories.
    package init(adopting lineage: VolumeLineage?, over highest: UInt64, nonce: UInt64) {
        self.init()
        self.lineage =
            lineage ?? VolumeLineage(id: nonce, point: VolumeVersion(epoch: 0, number: 0, nonce: nonce))
        chosenOver = max(highest, lineage?.point.epoch ?? 0)
        isMade = true
    }

    /// The identity marker that must be written to the volume's directory before this record is stored; nil if none is needed.
    package var markerToWrite: VolumeIdentityMarker? {
        guard hold == nil, isMade, let lineage, marked?.epoch != lineage.point.epoch else { return nil }
        return lineage.marker
    }
}
