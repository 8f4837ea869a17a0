import Foundation
import Glibc
import Placement
import Primitives
import SeededInput
import SystemIO
import Testing
import Workloads

@testable import HostClient
@testable import HostSupport
@testable import Volumes

@Suite("A host's copy of another host's volume")
struct HeldCopyTests {
    @Test("only changed blocks travel, and neither zeros nor renamed files")
    func differences() throws {
        let scene = try CopyScene()
        try scene.write("table", blocks: [1, 0, 0, 4], more: 10)
        try scene.write("log", blocks: [5, 6])
        #expect(try scene.send() == 5)
        try scene.write("table", blocks: [1, 2, 0, 4], more: 10)
        #expect(rename(scene.volume + "/log", scene.volume + "/log.1") == 0)
        #expect(try scene.send() == 1)
        #expect(try scene.send() == 0)
        #expect(try scene.copied() == scene.original())
    }

    @Test("a transfer that breaks off at any block leaves the older copy whole, and the next one finishes")
    func cuts() throws {
        let scene = try CopyScene()
        var numbers = SeededNumbers(state: 1)
        try scene.send()
        var cuts = 0
        for _ in 0..<25 {
            let before = try scene.original()
            for name in ["a", "b", "c"] {
                if numbers.next() % 4 == 0 { unlink("\(scene.volume)/\(name)") }
                guard numbers.next() % 4 > 0 else { continue }
                let blocks = (0..<numbers.next() % 5).map { _ in UInt8(numbers.next() % 3) }
                try scene.write(name, blocks: blocks, more: Int(numbers.next() % 3) * 100)
            }
            do { try scene.send(cutAfter: Int(numbers.next() % 5)) } catch is CopyScene.Cut {
                cuts += 1
                #expect(try scene.copied() == before)
                try scene.send()
            }
            #expect(try scene.copied() == scene.original())
        }
        #expect(cuts > 5)
    }

    @Test("a first copy goes on where it broke off, and a damaged block is refused")
    func resumes() throws {
        let scene = try CopyScene()
        try scene.write("table", blocks: [1, 2, 3, 4, 5])
        #expect(throws: CopyScene.Cut.self) { try scene.send(cutAfter: 3) }
        #expect(throws: CommandError.self) { try scene.send(isDamaged: true) }
        #expect(try scene.send() == 2)
        #expect(try scene.copied() == scene.original())
    }

    @Test("a first copy that nobody goes on with is removed after an hour, and a whole one never")
    func abandoned() throws {
        let scene = try CopyScene()
        try scene.write("table", blocks: [1, 2])
        #expect(throws: CopyScene.Cut.self) { try scene.send(cutAfter: 1) }
        let record = VolumeRecord(volumes: ["shop/data"], epoch: 0)
        let later = WallTime.currentSeconds() + 3_601
        #expect(StoredVolumeCopy.abandonedDirectories(excluding: [], scene.paths).isEmpty)
        #expect(StoredVolumeCopy.abandonedDirectories(excluding: [record], scene.paths, at: later).isEmpty)
        #expect(StoredVolumeCopy.abandonedDirectories(excluding: [], scene.paths, at: later) == [scene.copy])

        let taken = SnapshotStore.directoryPath(for: .taken, volumes: record.volumes, in: scene.paths)
        try #require(DurableFileOperations.rename(scene.copy, to: taken))
        #expect(StoredVolumeCopy.abandonedDirectories(excluding: [record], scene.paths, at: later).isEmpty)
        #expect(StoredVolumeCopy.abandonedDirectories(excluding: [], scene.paths, at: later) == [taken])
    }

    @Test("an update that is on the disk is finished after a crash")
    func replays() throws {
        let scene = try CopyScene()
        try scene.write("table", blocks: [1, 2])
        try scene.send()
        try scene.write("table", blocks: [1, 3, 4])
        // The file can't be opened while the journal is replayed.
        let file = SnapshotStore.contentFilePath(
            ofNode: try SnapshotStore.readIndex(at: scene.copy + "/index").entries[1].node, in: scene.copy)
        #expect(rename(file, scene.top + "/away") == 0)
        #expect(throws: CommandError.self) { try scene.send() }
        #expect(rename(scene.top + "/away", file) == 0)
        try scene.receiver().replayJournal()
        #expect(try scene.copied() == scene.original())
        #expect(try scene.send() == 0)
    }

    @Test("one changed file among many costs a few pages, and no round leaves a page or a file behind")
    func traffic() throws {
        let scene = try CopyScene()
        for number in 0..<2_000 { try scene.write("file-\(number)", blocks: []) }
        try scene.send()
        let whole = scene.sentBytes
        try scene.write("file-7", blocks: [], more: 10)
        #expect(try scene.send() == 1)
        #expect(scene.sentBytes < 50_000 && whole > 80_000, "\(scene.sentBytes) of \(whole)")
        try scene.write("cut", blocks: [1, 2])
        #expect(throws: CopyScene.Cut.self) { try scene.send(cutAfter: 1) }
        for name in ["cut", "file-8"] { unlink("\(scene.volume)/\(name)") }
        try scene.send()
        unlink(scene.volume + "/file-9")
        try scene.send()
        #expect(try scene.copied() == scene.original())
        for part in ["/pages", "/files"] {
            #expect(
                FileBytes.entryNames(inDirectory: scene.copy + part)
                    == FileBytes.entryNames(inDirectory: scene.snapshot + part))
        }
        #expect(FileBytes.entryNames(inDirectory: scene.copy + "/files").count == 1_998)
    }

    @Test("progress is told after two seconds, then more rarely, and at least each minute")
    func progress() {
        var progress = TransferProgress("sent to b", at: 0)
        #expect(progress.addBytesAndFormatProgressIfDue(1, at: 1_999) == nil)
        #expect(
            progress.addBytesAndFormatProgressIfDue(2, at: 2_000)
                == "mesh: \(HumanReadable.bytes(3)) sent to b\n")
        progress.expected = 9
        #expect(
            progress.addBytesAndFormatProgressIfDue(1, at: 100_000)
                == "mesh: \(HumanReadable.bytes(4)) of \(HumanReadable.bytes(9)) sent to b\n")
        let told = [119_999, 120_000, 1_000_000, 1_059_999, 1_060_000].map {
            progress.addBytesAndFormatProgressIfDue(0, at: $0) != nil
        }
        #expect(told == [false, true, true, false, true])
    }

    @Test("a copy with a damaged page is mended without its blocks being sent again")
    func damagedPage() throws {
        let scene = try CopyScene()
        try scene.write("table", blocks: [1, 2])
        try scene.send()
        for name in FileBytes.entryNames(inDirectory: scene.copy + "/pages") {
            try FileBytes.overwrite("\(scene.copy)/pages/\(name)", with: [0])
        }
        #expect(throws: CommandError.self) { try scene.copied() }
        try scene.write("table", blocks: [1, 3])
        #expect(try scene.send() == 1)
        #expect(try scene.copied() == scene.original())
    }

    @Test("a draft leaves the copy as it is, and saves the last pass the blocks of its new files")
    func drafts() throws {
        let scene = try CopyScene()
        try scene.write("table", blocks: [1, 2])
        try scene.send()
        let before = try scene.original()
        try scene.write("table", blocks: [1, 3])
        try scene.write("new", blocks: [4, 5, 0, 6])
        let draft = try scene.liveSender(isDraft: true)
        try scene.write("new", blocks: [4, 7])
        // The receiver throws, so that its caller records nothing.
        #expect(throws: CommandError.self) { try scene.transfer(draft.transferStep) }
        #expect(try scene.copied() == before)
        #expect(try scene.transfer(scene.liveSender(isDraft: false).transferStep) == 1)
        #expect(try scene.copied() == scene.original())
        // An ordinary snapshot of the same files has the same digest.
        #expect(try scene.send() == 0 && scene.sentBytes == 0)

        try scene.write("table", blocks: [1, 8])
        let last = try scene.liveSender(isDraft: false)
        try scene.write("table", blocks: [1, 9])
        #expect(throws: CommandError.self) { try scene.transfer(last.transferStep) }
    }

    @Test("a copy of 0.2.0 opens, its interrupted update is finished, and only later changes travel")
    func releasedCopy() throws {
        let scene = try CopyScene()
        try scene.write("table", blocks: [1, 2])
        try scene.send()
        let old = try SnapshotStore.readIndex(at: scene.copy + "/index")
        try scene.write("table", blocks: [1, 3])
        _ = try scene.sender()
        let new = try SnapshotStore.readIndex(at: scene.snapshot + "/index")
        try FileManager.default.removeItem(atPath: scene.copy + "/pages")
        try FileBytes.overwrite(scene.copy + "/index", with: old.encoded())
        #expect(try scene.copied().keys.sorted() == ["table"])
        try FileBytes.overwrite(scene.copy + "/next", with: new.encoded())
        try FileBytes.overwrite(
            scene.copy + "/journal", with: .init(repeating: 3, count: SnapshotIndex.blockBytes))
        try scene.receiver().replayJournal()
        #expect(try scene.copied() == scene.original())
        try scene.write("table", blocks: [4, 3])
        #expect(try scene.send() == 1)
        #expect(try scene.copied() == scene.original())
    }

    @Test("a sender of 0.2.0 gets exactly one request for its whole index, also where it has no change")
    func releasedSender() throws {
        let scene = try CopyScene()
        for (blocks, count) in [([1, 2], 2), ([1, 3], 1), ([1, 3], 0)] as [([UInt8], Int)] {
            try scene.write("table", blocks: blocks)
            _ = try scene.sender()
            let directory = scene.snapshot
            let index = try SnapshotStore.readIndex(at: directory + "/index")
            let sent = try scene.transfer(digest: [1]) { _, link in
                _ = try link.awaitResponse()
                try link.send(index.encoded())
                guard case .blocks(let files) = try link.awaitResponse() else { throw HostMessage.unexpected }
                for file in files {
                    let content = try OpenSnapshotFile(
                        SnapshotStore.contentFilePath(ofNode: file[0], in: directory), O_RDONLY)
                    for block in file.dropFirst() {
                        let size = SnapshotIndex.blockBytes
                        try link.send(try content.read(size, at: Int(block) * size))
                    }
                }
                guard try link.awaitResponse() == .done else { throw HostMessage.unexpected }
            }
            #expect(try sent == count && scene.copied() == scene.original())
        }
    }
}
