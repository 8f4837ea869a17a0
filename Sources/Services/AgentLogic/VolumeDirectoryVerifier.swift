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

    /// The maximum number of disks mounted inside a volume that its `VolumeIdentityRecord` lists. The list is limited because the
    /// host includes the whole record in every status report.
    package static let disksMaximum = 16

    /// The state of the volume's directory; nil if the directory is missing.
    package var sighting: DirectoryState?
    /// The other places that hold the volume's data: its copies, and its directories on other hosts.
    package var others: [VolumeReplica] = []
    /// Whether a program is using the directory, or has just exited. If so, the directory passes verification even if it is
    /// empty, or lacks writes that other hosts have.
    package var isInUse = false
    /// Whether anything other than the volume's stored version history suggests that the volume's data existed before, normally
    /// on this host.
    package var wasHere = false
    /// Whether the service was deployed to a different machine that has the same host name as this one.
    package var isOtherMachine = false
    /// A volume's epoch increases each time that a new host is chosen to store it. This is the epoch in the deployment that
    /// chooses this host, or nil if no such deployment is known.
    package var epoch: UInt64?

    package init(sighting: DirectoryState?) { self.sighting = sighting }

    /// Checks the directory against `stored`, this host's record of the volume's identity and version history.
    ///
    /// - Parameter nonce: a random number, used as the ID of a new history or version.
    /// - Returns: the updated record to store, with `hold` set if the volume must not be used. If the record has a
    ///   `markerToWrite`, write that marker to the directory before storing the record.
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

    /// Gives a version history to a volume that has none. The volume is new, is from an earlier release, or has lost its stored
    /// history. Returns a reason not to start the service if the volume's data seems to be missing.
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
            // If the version marked on the directory is later than the one in `record`, use the directory's. That can happen
            // because the directory is marked first, and because the disk that stores `record` may have been rolled back
            // separately.
            if lineage.point.isOlder(than: marker.point) { record.lineage?.point = marker.point }
            record.marked = marker.point
        }
        guard record.disks.allSatisfy(sighting.disks.contains) else { return .init(.unmounted, host: holder) }
        let isEmptied: Bool = sighting.isEmpty && record.hadEntries && !record.isSpool && !isInUse
        return isEmptied ? .init(.emptied, host: holder) : nil
    }

    /// Returns a reason not to start the service if another copy of the volume has writes that this directory lacks. Ignores
    /// copies that were superseded when this directory's data was explicitly chosen (`chosenOver`).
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
                // A user has restored the other copy. Restoring gives a copy a new history ID but keeps its version (`point`), so
                // the versions are comparable.
                return .init(.behind, host: other.host)
            }
        }
        return nil
    }

    /// During a network partition, each side may choose a different host to store the volume, with the same epoch (the count of
    /// such choices). Returns whether that happened and this host won, because the current deployment names it. See
    /// `HomeConflictResolver`.
    private func hasWonConflictingHomeChoice(_ record: VolumeIdentityRecord, against other: VolumeLineage)
        -> Bool
    {
        guard let epoch, let own = record.lineage, !other.descends(from: own) else { return false }
        // If this volume was created from a copy and hasn't been used yet, it can't win against data with the same history ID.
        // Such a volume is only an older state of the other host's data.
        if let over = record.chosenOver {
            return own.id != other.id && [epoch, over + 1].allSatisfy { $0 == other.point.epoch }
        }
        return record.wasChosen && own.point.epoch == other.point.epoch && own.point.epoch <= epoch
    }

    /// Returns an identity record that accepts the directory as the volume, whatever it contains. The record starts a new version
    /// history. A host that is then sent the volume moves its copy of the old history to another name.
    ///
    /// - Parameter highest: the highest epoch (count of changes of the volume's host) in the deployment, or in any copy or
    ///   directory of the volume.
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
    /// Creates the identity record for a volume that was created from a copy.
    ///
    /// - Parameters:
    ///   - lineage: the copy's version history; nil if an earlier release sent the copy.
    ///   - highest: the highest epoch (count of changes of the volume's host) in the deployment, or in any copy or directory of
    ///     the volume.
    package init(adopting lineage: VolumeLineage?, over highest: UInt64, nonce: UInt64) {
        self.init()
        self.lineage =
            lineage ?? VolumeLineage(id: nonce, point: VolumeVersion(epoch: 0, number: 0, nonce: nonce))
        chosenOver = max(highest, lineage?.point.epoch ?? 0)
        isMade = true
    }

    /// The volume's ID and version, to be written to an extended attribute of its directory before this record is stored; nil if
    /// no write is needed.
    package var markerToWrite: VolumeIdentityMarker? {
        guard hold == nil, isMade, let lineage, marked?.epoch != lineage.point.epoch else { return nil }
        return lineage.marker
    }
}
