import AgentLogic
import Orders
import Placement
import Testing
import Workloads

@Suite("The gate before a volume's directory")
struct VolumeGateTests {
    private let lineage: VolumeLineage = VolumeLineage.begun().offered(to: "b").offered(to: "b")

    /// The record of a volume that has been in use.
    private var stored: VolumeIdentityRecord {
        var record = VolumeIdentityRecord()
        (record.lineage, record.marked) = (lineage, lineage.point)
        (record.isMade, record.hadEntries) = (true, true)
        return record
    }

    private func gate(
        _ marker: VolumeIdentityMarker?, isEmpty: Bool = false, beside others: [HostStatus] = []
    )
        -> VolumeDirectoryVerifier
    {
        var gate = VolumeDirectoryVerifier(
            sighting: VolumeDirectoryVerifier.DirectoryState(marker: marker, isEmpty: isEmpty))
        gate.others = VolumeReplica.replicas(of: "shop/data", on: others, excludingDirectoryOn: "a")
        return gate
    }

    private func holder(_ lineage: VolumeLineage?) -> HostStatus {
        var status = HostStatus(host: "b", begun: 1)
        status.details.volumeRecords = [.copy(lineage, epoch: lineage?.point.epoch ?? 1)]
        return status
    }

    private func home(_ lineage: VolumeLineage) -> HostStatus {
        var status = HostStatus(host: "c", begun: 1)
        var record: VolumeIdentityRecord = stored
        record.lineage = lineage
        (status.volumes, status.details.lineages) = (["shop/data"], ["shop/data": record])
        return status
    }

    private func hold(_ gate: VolumeDirectoryVerifier, _ record: VolumeIdentityRecord?)
        -> VolumeIdentityRecord
        .StartBlocker?
    {
        gate.verifyDirectory(against: record, nonce: 99).hold
    }

    @Test("the directory with its marker passes, and its record stays as it is")
    func passes() {
        #expect(
            gate(lineage.marker, beside: [holder(lineage)]).verifyDirectory(against: stored, nonce: 99)
                == stored)
    }

    @Test("a missing directory waits and names the holder, until it is there again")
    func missing() {
        var missing: VolumeDirectoryVerifier = gate(nil, beside: [holder(lineage)])
        missing.sighting = nil
        let held: VolumeIdentityRecord = missing.verifyDirectory(against: stored, nonce: 99)
        #expect(
            held.hold == VolumeIdentityRecord.StartBlocker(.missing, host: "b") && held.markerToWrite == nil)
        #expect(gate(lineage.marker).verifyDirectory(against: held, nonce: 99) == stored)
    }

    @Test("a directory without a marker, or with another id, waits")
    func foreign() {
        #expect(hold(gate(nil), stored)?.reason == .foreign)
        #expect(hold(gate(VolumeIdentityMarker(id: 8, point: lineage.point)), stored)?.reason == .foreign)
    }

    @Test("a marker one point behind the record waits, and one ahead of it moves the record on")
    func markers() {
        var marker: VolumeIdentityMarker = lineage.marker
        marker.point.number -= 1
        #expect(hold(gate(marker), stored)?.reason == .older)
        marker.point.number += 2
        let record: VolumeIdentityRecord = gate(marker).verifyDirectory(against: stored, nonce: 99)
        #expect(record.hold == nil && record.lineage?.point == marker.point)
        marker = lineage.marker
        marker.point.nonce += 1
        #expect(hold(gate(marker), stored)?.reason == .older)
    }

    @Test(
        "a new volume begins only where nothing shows an earlier one, and on the machine that its order names"
    )
    func withoutRecord() {
        let fresh = VolumeDirectoryVerifier(sighting: nil)
        #expect(hold(fresh, nil) == nil && fresh.verifyDirectory(against: nil, nonce: 99).lineage?.id == 99)
        var (known, copied, other) = (fresh, fresh, fresh)
        known.wasHere = true
        copied.others = gate(nil, beside: [holder(lineage)]).others
        other.isOtherMachine = true
        for gate in [known, copied, other] { #expect(hold(gate, nil)?.reason == .missing) }
    }

    @Test("no new volume starts beside a former home whose disk was mounted after its last examination")
    func lateMount() {
        var former: HostStatus = home(lineage)
        former.details.lineages?["shop/data"]?.hold = VolumeIdentityRecord.StartBlocker(.missing)
        var fresh = VolumeDirectoryVerifier(sighting: nil)
        fresh.others = gate(nil, beside: [former]).others
        #expect(hold(fresh, nil) == nil)
        former.details.volumeRecords = [VolumeRecord(volumes: ["shop/data"], epoch: 1)]
        fresh.others = gate(nil, beside: [former]).others
        #expect(hold(fresh, nil) == VolumeIdentityRecord.StartBlocker(.missing, host: "c"))
    }

    @Test(
        "a restore uses the copy for which the home waits, although the home has sent a later one",
        arguments: [VolumeIdentityRecord.StartBlocker.Reason.behind, .foreign, .emptied])
    func restoredCopy(_ reason: VolumeIdentityRecord.StartBlocker.Reason) {
        let own: VolumeLineage =
            reason == .foreign ? VolumeLineage(id: 8, point: lineage.point) : VolumeLineage.begun()
        var (waiting, later) = (home(own), HostStatus(host: "d", begun: 1))
        waiting.details.lineages?["shop/data"]?.hold = VolumeIdentityRecord.StartBlocker(reason, host: "b")
        later.details.volumeRecords = [.copy(own, epoch: own.point.epoch)]
        later.details.volumeRecords[0].time += 60_000
        let hosts = [waiting, holder(lineage), later].map {
            HostStatusAndLiveness(hostStatus: $0, isAlive: true)
        }
        let view = VolumePlacementView(DeployedWorkloadList(), hosts: hosts, seen: [:], now: 1_000)
        #expect(
            view.bestCopyToRestore(of: ["shop/data"], homeHost: "c")?.host == (reason == .emptied ? "d" : "b")
        )
    }

    @Test(
        "after a restore, a copy on a host of 0.2.0 counts if it is the later one", arguments: [true, false])
    func plainCopy(isLater: Bool) {
        var (restored, plain) = (holder(VolumeLineage.begun(epoch: 2)), HostStatus(host: "d", begun: 1))
        (restored.details.volumeRecords[0].epoch, restored.details.volumeRecords[0].time) = (1, 60_000)
        plain.details.volumeRecords = [.copy(nil)]
        plain.details.volumeRecords[0].time = isLater ? 90_000 : 30_000
        let hosts = [restored, plain].map { HostStatusAndLiveness(hostStatus: $0, isAlive: true) }
        let view = VolumePlacementView(DeployedWorkloadList(), hosts: hosts, seen: [:], now: 1_000)
        #expect(view.bestCopyToRestore(of: ["shop/data"], homeHost: "a")?.host == (isLater ? "d" : "b"))
    }

    @Test("a volume of an earlier release is adopted in place, unless it is empty beside a filled copy")
    func earlierRelease() {
        let record: VolumeIdentityRecord = gate(nil, beside: [holder(nil)]).verifyDirectory(
            against: nil, nonce: 99)
        #expect(record.hold == nil && record.markerToWrite?.id == 99)
        #expect(
            hold(gate(nil, isEmpty: true, beside: [holder(nil)]), nil)
                == VolumeIdentityRecord.StartBlocker(.missing, host: "b"))
    }

    @Test("a directory whose record is lost gets the id of its marker back, if a copy has that")
    func lostRecord() {
        let record: VolumeIdentityRecord = gate(lineage.marker, beside: [holder(lineage)]).verifyDirectory(
            against: nil, nonce: 99)
        #expect(record.hold == nil && record.lineage?.marker == lineage.marker)
    }

    @Test("an empty directory that had entries waits, unless its own program was seen to empty it")
    func emptied() {
        var empty: VolumeDirectoryVerifier = gate(lineage.marker, isEmpty: true)
        #expect(hold(empty, stored)?.reason == .emptied)
        empty.isInUse = true
        let spool: VolumeIdentityRecord = gate(lineage.marker).verifyDirectory(
            against: empty.verifyDirectory(against: stored, nonce: 99), nonce: 99)
        empty.isInUse = false
        #expect(spool.isSpool && spool.hadEntries && hold(empty, spool) == nil)
    }

    @Test("an unknown point of another host holds the volume from the same number on, and not below it")
    func behind() {
        var other = VolumeLineage(
            id: lineage.id, point: VolumeVersion(epoch: 1, number: lineage.point.number, nonce: 5))
        #expect(
            hold(gate(lineage.marker, beside: [holder(other)]), stored)
                == VolumeIdentityRecord.StartBlocker(.behind, host: "b"))
        #expect(
            hold(gate(lineage.marker, beside: [home(other)]), stored)
                == VolumeIdentityRecord.StartBlocker(.behind, host: "c"))
        other.point.number -= 1
        #expect(hold(gate(lineage.marker, beside: [holder(other)]), stored) == nil)
    }

    @Test("a copy with another id holds the volume from the same epoch on, and not below it")
    func otherIdentity() {
        #expect(hold(gate(lineage.marker, beside: [holder(.begun(id: 8))]), stored)?.reason == .foreign)
        #expect(hold(gate(lineage.marker, beside: [holder(.begun(id: 8, epoch: 0))]), stored) == nil)
    }

    @Test("a copy that a person has restored elsewhere holds the volume only if its point is later")
    func restoredElsewhere() {
        func restored(_ point: VolumeVersion) -> HostStatus {
            var status: HostStatus = home(VolumeLineage(id: 8, point: point))
            status.details.lineages?["shop/data"]?.chosenOver = 1
            return status
        }
        let later: VolumeVersion = lineage.offered(to: "c").point
        #expect(hold(gate(lineage.marker, beside: [restored(lineage.point)]), stored) == nil)
        #expect(hold(gate(lineage.marker, beside: [restored(later)]), stored)?.reason == .behind)
    }

    @Test("a program that proves to be behind runs on")
    func runsOn() {
        var running: VolumeDirectoryVerifier = gate(
            lineage.marker, beside: [holder(lineage.offered(to: "b"))])
        #expect(hold(running, stored)?.reason == .behind)
        running.isInUse = true
        #expect(hold(running, stored) == nil)
    }

    @Test(
        "an accepted directory replaces the instances up to the epoch that the person saw, and no later one")
    func accepted() {
        var empty: VolumeDirectoryVerifier = gate(nil, isEmpty: true, beside: [holder(.begun(epoch: 4))])
        empty.epoch = 1
        let accepted: VolumeIdentityRecord = empty.makeRecordAcceptingDirectoryAsIs(
            stored, highestEpoch: 4, nonce: 50)
        let record: VolumeIdentityRecord = empty.verifyDirectory(against: accepted, nonce: 99)
        #expect(record.hold == nil && record.chosenOver == nil)
        #expect(record.markerToWrite?.id == 50 && record.markerToWrite?.point.epoch == 5)
        #expect(hold(gate(nil, beside: [holder(.begun(epoch: 5))]), accepted)?.reason == .foreign)
    }

    @Test("an adopted copy goes on with its id above the former home's epoch")
    func adopted() {
        var adopted: VolumeDirectoryVerifier = gate(lineage.marker, beside: [home(lineage.offered(to: "d"))])
        adopted.epoch = 2
        let record = adopted.verifyDirectory(
            against: VolumeIdentityRecord(adopting: lineage, over: 1, nonce: 50), nonce: 99)
        #expect(record.hold == nil && record.lineage?.point.epoch == 2)
        #expect(record.lineage?.descends(from: lineage) == true)
    }
}
