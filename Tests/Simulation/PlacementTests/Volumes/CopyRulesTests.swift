import AgentLogic
import Placement
import Primitives
import Testing

extension VolumeRecord {
    /// A copy of `shop/data` that has files.
    static func copy(_ lineage: VolumeLineage?, epoch: UInt64 = 1) -> VolumeRecord {
        var record = VolumeRecord(volumes: ["shop/data"], epoch: epoch)
        (record.source, record.bytes) = ("a", 1)
        record.lineages["shop/data"] = lineage
        return record
    }
}

@Suite("The rules for overwriting and deleting data")
struct CopyRulesTests {
    private let held: VolumeLineage = VolumeLineage.begun().offered(to: "b")

    @Test("only a descendant overwrites a copy")
    func descendants() {
        #expect(
            VolumeCopyRetentionRules.action(forOffer: .copy(held.offered(to: "b")), storedCopy: .copy(held))
                == .replace)
        let sibling: VolumeLineage = VolumeLineage.begun().offered(to: "b", nonce: 2).offered(to: "b")
        #expect(
            VolumeCopyRetentionRules.action(forOffer: .copy(sibling), storedCopy: .copy(held)) == .setAside)
        #expect(
            VolumeCopyRetentionRules.action(forOffer: .copy(.begun(id: 8), epoch: 2), storedCopy: .copy(held))
                == .setAside)
    }

    @Test("an offer of the copy's epoch is taken, and that of the epoch before is refused")
    func epochs() {
        let offer: VolumeRecord = .copy(held.offered(to: "b"), epoch: 4)
        #expect(
            VolumeCopyRetentionRules.action(forOffer: offer, storedCopy: .copy(held, epoch: 4)) == .replace)
        #expect(
            VolumeCopyRetentionRules.action(forOffer: offer, storedCopy: .copy(held, epoch: 5)) == .refuse)
    }

    @Test(
        "a copy without a lineage is replaced by the old rule, and one with a lineage never by an offer without"
    )
    func earlierRelease() {
        #expect(VolumeCopyRetentionRules.action(forOffer: .copy(held), storedCopy: .copy(nil)) == .replace)
        #expect(
            VolumeCopyRetentionRules.action(forOffer: .copy(nil, epoch: 2), storedCopy: .copy(held))
                == .refuse)
    }

    @Test("a single volume that has diverged sets the whole copy aside")
    func severalVolumes() {
        var (offer, copy) = (VolumeRecord.copy(held.offered(to: "b")), VolumeRecord.copy(held))
        (offer.volumes, copy.volumes) = (["shop/data", "shop/logs"], ["shop/data", "shop/logs"])
        offer.lineages["shop/logs"] = .begun(id: 8)
        copy.lineages["shop/logs"] = .begun(id: 9)
        #expect(VolumeCopyRetentionRules.action(forOffer: offer, storedCopy: copy) == .setAside)
    }

    @Test("a copy keeps the point of a log that has overtaken its snapshot")
    func log() {
        let later: VolumeLineage = held.offered(to: "b")
        #expect(VolumeCopyRetentionRules.action(forOffer: .copy(held), storedCopy: .copy(later)) == .replace)
        #expect(
            VolumeCopyRetentionRules.latestLineages(offered: ["v": held], stored: ["v": later]) == [
                "v": later
            ])
        #expect(
            VolumeCopyRetentionRules.latestLineages(offered: ["v": later], stored: ["v": held]) == [
                "v": later
            ])
        let far: VolumeLineage = (0...Limits.lineageOffersMaximum).reduce(later) { lineage, _ in
            lineage.offered(to: "b")
        }
        #expect(
            VolumeCopyRetentionRules.latestLineages(offered: ["v": later], stored: ["v": far]) == ["v": far])
        let other: VolumeLineage = .begun(id: 8)
        #expect(
            VolumeCopyRetentionRules.latestLineages(offered: ["v": other], stored: ["v": later, "w": later])
                == ["v": other])
    }

    @Test("data is deleted only where each of its volumes has a descendant")
    func deletion() {
        let later: VolumeLineage = held.offered(to: "b")
        #expect(
            VolumeCopyRetentionRules.mayDeleteLocalData(
                withLineages: ["v": held], remoteLineages: ["v": held]))
        #expect(
            VolumeCopyRetentionRules.mayDeleteLocalData(
                withLineages: ["v": held], remoteLineages: ["v": later]))
        #expect(
            !VolumeCopyRetentionRules.mayDeleteLocalData(
                withLineages: ["v": later], remoteLineages: ["v": held]))
        #expect(
            !VolumeCopyRetentionRules.mayDeleteLocalData(
                withLineages: ["v": held, "w": held], remoteLineages: ["v": later]))
    }

    @Test("the copy of a volume that has left its group goes only beside a descendant")
    func formerVolume() {
        let later: VolumeLineage = held.offered(to: "b")
        var wider: VolumeRecord = .copy(later)
        wider.volumes.append("shop/more")
        func mayDelete(beside copies: [VolumeRecord], atHome: VolumeLineage?) -> Bool {
            VolumeCopyRetentionRules.mayDeleteSupersededCopy(
                .copy(held), offeredLineages: ["shop/other": .begun(id: 9)],
                localCopies: [.copy(held)] + copies
            ) {
                atHome.map { ["shop/data": $0] } ?? [:]
            }
        }
        #expect(mayDelete(beside: [], atHome: later) && mayDelete(beside: [wider], atHome: nil))
        #expect(!mayDelete(beside: [], atHome: nil) && !mayDelete(beside: [], atHome: .begun(id: 8)))
    }
}
