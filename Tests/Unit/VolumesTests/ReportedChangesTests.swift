import Foundation
import Glibc
import SeededInput
import Testing
import VolumeServerLogic

@testable import Volumes

@Suite("A scan whose volume server reports the writes")
struct ReportedChangesTests {
    /// Makes a random change, and records it as the server does.
    private static func change(
        _ volume: WatchedVolume, _ numbers: inout SeededNumbers, _ changes: inout ChangedRanges
    ) {
        let (name, other) = ("f\(numbers.below(4))", "f\(numbers.below(4))")
        let (offset, isNew) = (numbers.below(400_000), volume.inode(name) == 0)
        switch numbers.below(10) {
        case 0: unlink(volume[name])
        case 1: rename(volume[name], volume[other])
        case 2: link(volume[name], volume[other])
        case 3...4:
            truncate(volume[name], offset)
            changes.insert(ChangedRange(inode: volume.inode(name), bytes: offset..<Int.max))
        default:
            let bytes = [UInt8](repeating: UInt8(numbers.below(256)), count: 1 + numbers.below(50_000))
            let file = open(volume[name], O_WRONLY | O_CREAT, 0o600)
            pwrite(file, bytes, bytes.count, offset)
            close(file)
            changes.insert(
                ChangedRange(
                    inode: volume.inode(name), bytes: isNew ? 0..<Int.max : offset..<offset + bytes.count))
        }
    }

    @Test(
        "the frozen pass equals a full scan, although earlier passes have raced with writes",
        arguments: UInt64(1)...4)
    func randomChanges(seed: UInt64) throws {
        let volume = try WatchedVolume { if seed % 2 == 0 { $0.watchedNodesMinimum = .max } }
        var numbers = SeededNumbers(state: seed)
        for round in 0..<25 {
            var changes = ChangedRanges()
            let passes = 1 + numbers.below(4)
            for number in 0..<passes {
                let isFrozen = number == passes - 1
                for _ in 0..<numbers.below(8) { Self.change(volume, &numbers, &changes) }
                let reported = SnapshotScan.ReportedChanges(
                    continuesPreviousPass: number > 0,
                    ranges: changes.take(about: isFrozen ? .max : numbers.below(6)) ?? [])
                for _ in 0..<(isFrozen ? 0 : numbers.below(4)) { Self.change(volume, &numbers, &changes) }
                _ = try? volume.pass(
                    .init(open: [], deadline: !isFrozen && numbers.below(5) == 0 ? 0 : nil, changes: reported)
                )
            }
            // An abandoned snapshot must not leave a file marked as up to date for the next snapshot.
            if numbers.below(3) == 0 {
                for _ in 0..<4 { Self.change(volume, &numbers, &changes) }
                try volume.pass(.init(open: [], changes: .init(continuesPreviousPass: true)))
                try volume.pass()
            }
            try #require(try volume.isExact(), "round \(round)")
        }
    }

    @Test("only the reported blocks of a compared file are read again")
    func readsOnlyReportedBlocks() throws {
        let volume = try WatchedVolume()
        let block = SnapshotIndex.blockBytes
        try Data(repeating: 1, count: 3 * block).write(to: URL(filePath: volume["f"]))
        try volume.pass(.init(open: [], changes: .init(continuesPreviousPass: false)))
        let file = open(volume["f"], O_WRONLY)
        defer { close(file) }
        for offset in [0, 2 * block] { pwrite(file, [2] as [UInt8], 1, offset) }
        let reported = [ChangedRange(inode: volume.inode("f"), bytes: 2 * block..<3 * block)]
        let pass = SnapshotScan.PassOptions(
            open: [], changes: .init(continuesPreviousPass: true, ranges: reported))
        #expect(
            try SnapshotWorkerMessage(canonical: SnapshotWorkerMessage.pass(pass).encoded()) == .pass(pass))
        try volume.pass(pass)
        let copy = try Data(
            contentsOf: URL(
                filePath: SnapshotStore.contentFilePath(ofNode: volume.inode("f"), in: volume.scene.snapshot))
        )
        #expect(copy[0] == 1 && copy[2 * block] == 2)
    }
}
