import Placement
import Testing

@testable import Volumes

@Suite("A holder that ends between a copy's content and its record")
struct HeldCopyCrashTests {
    @Test("the record follows the content, and never goes ahead of it", arguments: [true, false])
    func record(isCommitted: Bool) throws {
        let scene = try CopyScene()
        try scene.write("rows", blocks: [1])
        try scene.send()
        try scene.write("rows", blocks: [2])
        let sender = try scene.sender()
        var record = VolumeRecord(volumes: ["shop/data"], epoch: 3)
        record.source = "a"
        try StoredVolumeCopy(of: record.volumes, scene.paths).stageOfferedRecord(
            record, digest: sender.digest)
        if isCommitted { try scene.transfer(sender.transferStep) }

        #expect(StoredVolumeCopy.hasUnfinishedTransferCommit(record, scene.paths))
        #expect(try StoredVolumeCopy(of: record.volumes, scene.paths).record == (isCommitted ? record : nil))
        #expect(!StoredVolumeCopy.hasUnfinishedTransferCommit(record, scene.paths))
    }
}
