import Placement
import Primitives
import Testing

extension VolumeLineage {
    /// A volume that has sent nothing yet.
    static func begun(id: UInt64 = 7, epoch: UInt64 = 1) -> VolumeLineage {
        VolumeLineage(id: id, point: VolumeVersion(epoch: epoch, number: 0, nonce: 0))
    }

    /// The lineage after one more snapshot, as the host gets it.
    func offered(to host: String, nonce: UInt64 = 1) -> VolumeLineage {
        var next: VolumeLineage = self
        next.advanceVersion(nonce: nonce)
        next.recordOfferedVersion(next.point, to: host)
        return next
    }
}

@Suite("The lineage of a volume")
struct AncestryTests {
    @Test("a lineage descends from itself and from its offers, and never from a later point or another id")
    func descent() {
        let first: VolumeLineage = VolumeLineage.begun().offered(to: "b")
        let second: VolumeLineage = first.offered(to: "b")
        #expect(first.descends(from: first) && second.descends(from: first))
        #expect(!first.descends(from: second))
        #expect(!second.descends(from: VolumeLineage(id: 8, point: first.point)))
    }

    @Test("a disk that was set back and has caught up doesn't descend from the copy of its former life")
    func setBack() {
        let image: VolumeLineage = VolumeLineage.begun().offered(to: "b")
        let copy: VolumeLineage = image.offered(to: "b", nonce: 2)
        let again: VolumeLineage = image.offered(to: "b", nonce: 3)
        #expect(again.point.number == copy.point.number)
        #expect(!again.descends(from: copy) && !again.offered(to: "b").descends(from: copy))
    }

    @Test("a snapshot doesn't descend from the log that has overtaken it, though its history has that point")
    func overtaken() {
        let snapshot: VolumeLineage = VolumeLineage.begun().offered(to: "b")
        let log: VolumeLineage = snapshot.offered(to: "b")
        var sent: VolumeLineage = log
        sent.recordOfferedVersion(snapshot.point, to: "c")
        sent.point = snapshot.point
        #expect(log.descends(from: sent) && !sent.descends(from: log))
    }

    @Test("an epoch counts before a number, and never falls")
    func order() {
        var lineage: VolumeLineage = VolumeLineage.begun(epoch: 3)
        lineage.advanceVersion(toEpoch: 2, nonce: 5)
        #expect(lineage.point == VolumeVersion(epoch: 3, number: 1, nonce: 5))
        #expect(VolumeVersion(epoch: 2, number: 99, nonce: 0).isOlder(than: lineage.point))
        #expect(!VolumeVersion(epoch: 3, number: 1, nonce: 4).isOlder(than: lineage.point))
    }

    @Test("an offer without an answer stays for as many offers as the limit, and a confirmed one stays")
    func offers() {
        let first: VolumeLineage = VolumeLineage.begun().offered(to: "b")
        var (silent, confirmed) = (first, first)
        confirmed.recordConfirmedVersion(first.point, by: "b")
        for _ in 1..<Limits.lineageOffersMaximum {
            (silent, confirmed) = (silent.offered(to: "b"), confirmed.offered(to: "b"))
        }
        #expect(silent.descends(from: first))
        #expect(!silent.offered(to: "b").descends(from: first))
        #expect(confirmed.offered(to: "b").descends(from: first))
    }

    @Test(
        "a late confirmation doesn't replace a newer one, and that of a host without an offer is passed over")
    func confirmations() {
        let first: VolumeLineage = VolumeLineage.begun().offered(to: "b")
        var second: VolumeLineage = first.offered(to: "b")
        second.recordConfirmedVersion(second.point, by: "b")
        second.recordConfirmedVersion(first.point, by: "b")
        second.recordConfirmedVersion(first.point, by: "c")
        #expect(second.history.mapValues(\.confirmed) == ["b": second.point])
    }

    @Test("the history has as many holders as the limit, and then drops the one that was served longest ago")
    func holders() {
        let first: VolumeLineage = VolumeLineage.begun().offered(to: "z")
        var lineage: VolumeLineage = first
        for number in 1..<Limits.lineageHoldersMaximum { lineage = lineage.offered(to: "h\(number)") }
        #expect(lineage.history.count == Limits.lineageHoldersMaximum && lineage.descends(from: first))
        lineage = lineage.offered(to: "a")
        #expect(lineage.history.count == Limits.lineageHoldersMaximum && !lineage.descends(from: first))
    }

    @Test("an epoch or a number is read up to its limit", arguments: [true, false])
    func bounds(isEpoch: Bool) throws {
        func marker(_ value: UInt64) -> VolumeIdentityMarker {
            VolumeIdentityMarker(
                id: 7,
                point: VolumeVersion(epoch: isEpoch ? value : 0, number: isEpoch ? 0 : value, nonce: .max))
        }
        let limit: UInt64 = 1 << 62
        let last: VolumeIdentityMarker = marker(limit - 1)
        #expect(try VolumeIdentityMarker(canonical: last.encoded()) == last)
        #expect(throws: CBORError.self) { try VolumeIdentityMarker(canonical: marker(limit).encoded()) }
    }

    @Test("a record is read as it was written")
    func encoding() throws {
        var lineage: VolumeLineage = VolumeLineage.begun().offered(to: "b").offered(to: "c")
        lineage.recordConfirmedVersion(lineage.point, by: "c")
        var record = VolumeIdentityRecord()
        #expect(try VolumeIdentityRecord(record.item) == record)
        (record.lineage, record.marked, record.chosenOver) = (lineage, lineage.point, 3)
        (record.isMade, record.hadEntries, record.isSpool, record.location) = (true, true, true, "/srv/data")
        record.hold = VolumeIdentityRecord.StartBlocker(.behind, host: "b")
        #expect(try VolumeIdentityRecord(record.item) == record)
    }
}
