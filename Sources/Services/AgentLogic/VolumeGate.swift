// Decides whether the directory of a volume is the volume: no program starts on empty or older data, and none of it is sent.

import Placement

package struct VolumeGate {
    /// A volume's directory, as it is now.
    package struct Sighting: Hashable, Sendable {
        package var marker: VolumeMarker?
        package var isEmpty: Bool
        /// See `LineageRecord.disks`.
        package var disks: [String] = []

        package init(marker: VolumeMarker?, isEmpty: Bool) {
            self.marker = marker
            self.isEmpty = isEmpty
        }
    }

    /// A record names so many disks inside its volume, since it travels in each status.
    package static let disksMaximum = 16

    /// Nil where the directory is missing.
    package var sighting: Sighting?
    /// The volume's copies, and its directories on other hosts.
    package var others: [VolumeInstance] = []
    /// Whether a program uses the directory, or has just ended. It then runs on, and holders keep what it lacks.
    package var isInUse = false
    /// Whether anything but its record shows that this host has had the volume.
    package var wasHere = false
    /// Whether the order was written for another machine of this host's name.
    package var isOtherMachine = false
    /// The epoch of the order that makes this host the home; nil where none is known to.
    package var epoch: UInt64?

    package init(sighting: Sighting?) { self.sighting = sighting }

    /// - Parameter nonce: a random number, for a new id or point.
    /// - Returns: the record as it is to be stored, with a hold where the volume must not be used. Without a hold, the
    ///   directory has to get `markerToWrite` first.
    package func examine(_ stored: LineageRecord?, nonce: UInt64) -> LineageRecord {
        var record: LineageRecord = stored ?? LineageRecord()
        record.hold = record.lineage == nil ? identify(&record, nonce: nonce) : recognize(&record)
        if record.hold == nil, !isInUse { record.hold = rival(of: record) }
        guard record.hold == nil else {
            var held: LineageRecord = stored ?? LineageRecord()
            held.hold = record.hold
            return held
        }
        if let sighting {
            if sighting.isEmpty, record.hadEntries { record.isSpool = true }
            record.isMade = true
            record.hadEntries = !sighting.isEmpty
            record.disks = Array(
                (record.disks + sighting.disks.filter { !record.disks.contains($0) }).prefix(
                    VolumeGate.disksMaximum))
        }
        if let epoch, let point = record.lineage?.point {
            let wanted: UInt64 = max(epoch, record.chosenOver.map { $0 + 1 } ?? 0)
            if point.epoch < wanted { record.lineage?.advance(toEpoch: wanted, nonce: nonce) }
            if record.chosenOver != nil { record.wasChosen = true }
            record.chosenOver = nil
        }
        return record
    }

    /// For a volume without a record: a new one, one of an earlier release, or one whose record is lost.
    private func identify(_ record: inout LineageRecord, nonce: UInt64) -> LineageRecord.Hold? {
        if let marker = sighting?.marker, others.contains(where: { $0.lineage?.id == marker.id }) {
            record.lineage = Lineage(id: marker.id, point: marker.point)
            record.marked = marker.point
            return nil
        }
        record.lineage = Lineage(id: nonce, point: VolumePoint(epoch: 0, number: 0, nonce: nonce))
        guard let sighting else {
            return others.isEmpty && !wasHere && !isOtherMachine
                ? nil : .init(.missing, host: others.first?.host ?? "")
        }
        guard sighting.isEmpty, !isInUse else { return nil }
        let filled: VolumeInstance? = others.first(where: \.isFilledCopy)
        return filled == nil && !isOtherMachine ? nil : .init(.missing, host: filled?.host ?? "")
    }

    private func recognize(_ record: inout LineageRecord) -> LineageRecord.Hold? {
        let holder: String = others.first(where: \.isCopy)?.host ?? ""
        guard let sighting else { return record.isMade ? .init(.missing, host: holder) : nil }
        if let marked = record.marked, let lineage = record.lineage {
            guard let marker = sighting.marker, marker.id == lineage.id else {
                return .init(.foreign, host: holder)
            }
            guard marker.point == marked || marked.isLower(than: marker.point) else {
                return .init(.older, host: holder)
            }
            // The marker is written first, and the record may lie on a disk that was set back alone.
            if lineage.point.isLower(than: marker.point) { record.lineage?.point = marker.point }
            record.marked = marker.point
        }
        guard record.disks.allSatisfy(sighting.disks.contains) else { return .init(.unmounted, host: holder) }
        let isEmptied: Bool = sighting.isEmpty && record.hadEntries && !record.isSpool && !isInUse
        return isEmptied ? .init(.emptied, host: holder) : nil
    }

    /// Another instance that has writes which this one lacks, and that nobody has decided against.
    private func rival(of record: LineageRecord) -> LineageRecord.Hold? {
        guard let own = record.lineage else { return nil }
        for other in others {
            guard let lineage = other.lineage, !own.descends(from: lineage),
                record.chosenOver.map({ lineage.point.epoch > $0 }) ?? true,
                !(other.isOfOtherHome && hasWon(record, against: lineage))
            else { continue }
            if lineage.id == own.id {
                if !lineage.point.isLower(than: own.point) { return .init(.behind, host: other.host) }
            } else if other.isCopy ? lineage.point.epoch >= own.point.epoch : other.isSuccessor(of: own) {
                return .init(.foreign, host: other.host)
            } else if other.isChosen, own.point.isLower(than: lineage.point) {
                // A copy that a person has restored has a new id, and keeps its point.
                return .init(.behind, host: other.host)
            }
        }
        return nil
    }

    /// Whether both sides of a partition have chosen a home for one epoch, and the order names this one. See `RivalHomes`.
    private func hasWon(_ record: LineageRecord, against other: Lineage) -> Bool {
        guard let epoch, let own = record.lineage, !other.descends(from: own) else { return false }
        // An adopted copy that hasn't been in use is only an older state of the other home's data.
        if let over = record.chosenOver {
            return own.id != other.id && [epoch, over + 1].allSatisfy { $0 == other.point.epoch }
        }
        return record.wasChosen && own.point.epoch == other.point.epoch && own.point.epoch <= epoch
    }

    /// Takes the directory as the volume, whatever it holds. Its new id makes every holder set its copy aside.
    ///
    /// - Parameter highest: the highest epoch of the order and of all instances.
    package func accept(_ stored: LineageRecord?, over highest: UInt64, nonce: UInt64) -> LineageRecord {
        let epoch: UInt64 = max(highest, stored?.lineage?.point.epoch ?? 0)
        var record = LineageRecord()
        record.lineage = Lineage(id: nonce, point: VolumePoint(epoch: epoch, number: 0, nonce: nonce))
        record.chosenOver = epoch
        record.isMade = sighting != nil
        record.hadEntries = sighting?.isEmpty == false
        record.isSpool = stored?.isSpool == true
        return record
    }
}

extension LineageRecord {
    /// The record of a volume that was made of a copy.
    ///
    /// - Parameters:
    ///   - lineage: the copy's; nil where an earlier release has sent it.
    ///   - highest: the highest epoch of the order and of all instances.
    package init(adopting lineage: Lineage?, over highest: UInt64, nonce: UInt64) {
        self.init()
        self.lineage = lineage ?? Lineage(id: nonce, point: VolumePoint(epoch: 0, number: 0, nonce: nonce))
        chosenOver = max(highest, lineage?.point.epoch ?? 0)
        isMade = true
    }

    /// The marker that the directory has to get before this record is stored; nil where it has it.
    package var markerToWrite: VolumeMarker? {
        guard hold == nil, isMade, let lineage, marked?.epoch != lineage.point.epoch else { return nil }
        return lineage.marker
    }
}
