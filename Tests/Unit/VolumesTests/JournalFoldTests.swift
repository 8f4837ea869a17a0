import AgentLogic
import Foundation
import Placement
import Primitives
import SeededInput
import SystemIO
import Testing
import VolumeServerLogic
import Workloads

@testable import HostClient
@testable import HostSupport
@testable import Volumes

/// A volume with a synchronous copy. `Tests/Conformance/Sync` checks the records that the volume server itself makes.
private final class JournalScene {
    static let session: UInt64 = 7

    let scene: CopyScene
    var journal: [UInt8] = []
    var numbers: SeededNumbers

    init(seed: UInt64) throws {
        (scene, numbers) = (try CopyScene(), SeededNumbers(state: seed))
        try scene.write("0", blocks: [1, 2, 3], more: 100)
        try scene.write("1", blocks: [], more: 5)
        try scene.send()
        var record = VolumeRecord(volumes: ["shop/data"], epoch: 0)
        (record.source, record.session, record.journalPosition) = ("a", JournalScene.session, 0)
        try VolumeRecordStore(paths: scene.paths).saveRecord(record)
    }

    func copy() throws -> StoredVolumeCopy { try StoredVolumeCopy(of: ["shop/data"], scene.paths) }

    func status(_ path: String) -> (inode: UInt64, status: JournalRecord.Status)? {
        var found = stat()
        guard lstat(path, &found) == 0 else { return nil }
        return (
            UInt64(found.st_ino),
            JournalRecord.Status(
                mode: found.st_mode, user: found.st_uid, group: found.st_gid,
                modified: SnapshotScan.signedNanoseconds(found.st_mtim),
                size: found.st_mode & S_IFMT == S_IFREG ? found.st_size : 0)
        )
    }

    /// Makes a random change, and appends its entry. Few names are used, so that inode numbers are reused.
    func change() throws {
        let (name, otherName) = ("\(numbers.below(4))", "\(numbers.below(4))")
        let (path, other) = ("\(scene.volume)/\(name)", "\(scene.volume)/\(otherName)")
        let root = try #require(status(scene.volume)).inode
        var records: [JournalRecord] = []
        if let file = status(path) {
            let descriptor = open(path, O_RDWR | O_NOFOLLOW)
            defer { if descriptor >= 0 { close(descriptor) } }
            let offset =
                [0, 32_768, 65_536, 98_000][numbers.below(4)] + [0, numbers.below(40_000)][numbers.below(2)]
            let count = [1, 32_768, 1 + numbers.below(70_000)][numbers.below(3)]
            switch descriptor < 0 ? 5 + numbers.below(3) : numbers.below(8) {
            case 0...2:
                var former = [UInt8](repeating: 0, count: numbers.below(count + 1))
                let known = pread(descriptor, &former, former.count, offset)
                former.removeLast(former.count - known)
                let start =
                    former.prefix(numbers.below(count))
                    + [UInt8](repeating: UInt8(numbers.below(3)), count: numbers.below(2 * count))
                let bytes = Array((start + [UInt8](repeating: 0, count: count)).prefix(count))
                try #require(pwrite(descriptor, bytes, count, offset) == count)
                records = bytes.withUnsafeBytes {
                    JournalRecord.describingWrite(of: $0, to: file.inode, at: offset, replacing: former)
                }
            case 3: try #require(ftruncate(descriptor, offset) == 0)
            case 4:
                let length = max(0, min(count, file.status.size - offset))
                try #require(
                    pwrite(descriptor, [UInt8](repeating: 0, count: length), length, offset) == length)
                records = [.zero(file.inode, offset..<offset + count)]
            case 5:
                try #require(remove(path) == 0)
                records = [.removeName(file.inode, directory: root, name: Array(name.utf8))]
            case 6:
                let replaced = status(other)
                guard replaced?.inode != file.inode, rename(path, other) == 0 else { return }
                records = [
                    .removeName(file.inode, directory: root, name: Array(name.utf8)),
                    .addName(file.inode, directory: root, name: Array(otherName.utf8)),
                ]
                if let replaced {
                    records.append(.removeName(replaced.inode, directory: root, name: Array(otherName.utf8)))
                }
            default:
                guard link(path, other) == 0 else { return }
                records = [.addName(file.inode, directory: root, name: Array(otherName.utf8))]
            }
            if let after = status(path) { records.insert(.status(after.inode, after.status), at: 0) }
        } else {
            let kind = numbers.below(5)
            try #require(
                (kind == 0
                    ? mkdir(path, 0o750)
                    : kind == 1 ? symlink("target", path) : close(open(path, O_CREAT, 0o640))) == 0)
            let file = try #require(status(path))
            records = [
                .create(file.inode, file.status, target: kind == 1 ? Array("target".utf8) : []),
                .addName(file.inode, directory: root, name: Array(name.utf8)),
            ]
        }
        let entry = JournalEntry(records + [.status(root, try #require(status(scene.volume)).status)])
        journal += entry.header(session: JournalScene.session, position: journal.count) + entry.body
    }

    /// Resumes the journal as the copy's host does, and stores the bytes up to `end`.
    func store(upTo end: Int) throws {
        let receiver = try VolumeJournalReceiver(session: JournalScene.session, scene.paths)
        try receiver.append(Array(journal[receiver.position..<end]))
    }
}

@Suite("Folding a journal into a copy")
struct JournalFoldTests {
    @Test(
        "a snapshot and its journal equal the next snapshot, also if the journal is cut anywhere",
        arguments: 1...6 as ClosedRange<UInt64>)
    func histories(seed: UInt64) throws {
        let test = try JournalScene(seed: seed)
        for _ in 0..<6 {
            for _ in 0..<test.numbers.below(25) { try test.change() }
            let (end, digest, files) = (
                test.journal.count, try test.scene.sender().digest, try test.scene.original()
            )
            while test.journal.count == end { try test.change() }
            try test.store(upTo: end + test.numbers.below(test.journal.count - end))
            let copy = try test.copy()
            #expect(try copy.foldJournal(upTo: test.numbers.below(end + 1)) && copy.foldJournal(upTo: .max))
            #expect(copy.record?.journalPosition == end && copy.matchesDigest(digest))
            #expect(try test.scene.copied().allSatisfy { $0.value == nil || files[$0.key] == $0.value })
        }
    }

    @Test(
        "a changed, shortened or missing file of the copy is found, and the next transfer repairs it",
        arguments: 0...2)
    func damagedCopy(kind: Int) throws {
        let test = try JournalScene(seed: 1)
        let scene = test.scene
        let path = SnapshotStore.contentFilePath(
            ofNode: try #require(test.status(scene.volume + "/0")).inode, in: scene.copy)
        func verify(for milliseconds: Int) throws -> Bool {
            try StoredVolumeCopy(of: ["shop/data"], scene.paths).receiver.verifyStoredFiles(for: milliseconds)
        }
        #expect(try verify(for: .max / 2))
        switch kind {
        case 0: try OpenSnapshotFile(path, O_WRONLY).write([9], at: 70_000)
        case 1: try #require(truncate(path, 70_000) == 0)
        default: try #require(unlink(path) == 0)
        }
        // Without time, each check reads one block.
        #expect(try (0..<6).map { _ in try verify(for: 0) }.contains(false))
        try scene.send()
        let files = try scene.original()
        #expect(try scene.copied().allSatisfy { $0.value == nil || files[$0.key] == $0.value })
        for _ in 0..<2 { #expect(try verify(for: .max / 2)) }
    }

    @Test("the entries of a reused segment don't continue the journal")
    func reusedSegment() throws {
        let paths = MeshPaths(
            runtime: "/", state: "/tmp/mesh-journal-\(UUID().uuidString)", config: "/", cache: "/")
        defer { try? FileManager.default.removeItem(atPath: paths.state) }
        let (journal, receiver) = (
            StoredJournal(session: 7, paths), try VolumeJournalReceiver(session: 7, paths)
        )
        // Each entry fills a sixteenth of a segment, so a former entry starts exactly where the journal ends.
        let entry = JournalEntry(body: [UInt8](repeating: 1, count: (1 << 20) - JournalEntry.headerBytes))
        for number in 0..<17 {
            if number == 16 { journal.removeSegments(before: receiver.position) }
            try receiver.append(entry.header(session: 7, position: receiver.position) + entry.body)
        }
        #expect(FileBytes.entryNames(inDirectory: journal.directory) == ["1"])
        let hasRoom = try #require(DiskSpace.availableBytes(at: journal.directory)) > 2 << 30
        #expect(!hasRoom || FileStatus(journal.directory + "/1")?.size == StoredJournal.segmentBytes)
        #expect(try journal.end(from: 16 << 20) == 17 << 20)
    }

    @Test("a rewritten page of a log is recorded without its unchanged start, and with a range for its zeros")
    func rewrittenPage() {
        let zeros = [UInt8](repeating: 0, count: 100)
        func records(_ bytes: [UInt8], replacing former: [UInt8]) -> [JournalRecord] {
            bytes.withUnsafeBytes { JournalRecord.describingWrite(of: $0, to: 1, at: 10, replacing: former) }
        }
        #expect(
            records([1, 2, 3] + zeros, replacing: [1, 2, 0]) == [
                .write(1, offset: 12, bytes: [3]), .zero(1, 13..<113),
            ])
        #expect(records([1, 0], replacing: []) == [.write(1, offset: 10, bytes: [1, 0])])
        #expect(records([1] + zeros, replacing: [1] + zeros).isEmpty)
    }

    @Test("a damaged entry ends the journal, and so does an entry of another session or position")
    func checksums() throws {
        let entry = JournalEntry([.zero(1, 0..<5)])
        let header = entry.header(session: 7, position: 100)
        #expect(JournalEntry(header: header, body: entry.body, session: 7, position: 100) != nil)
        #expect(JournalEntry(header: header, body: entry.body, session: 8, position: 100) == nil)
        #expect(JournalEntry(header: header, body: entry.body, session: 7, position: 101) == nil)
        let test = try JournalScene(seed: 1)
        while test.journal.isEmpty { try test.change() }
        let end = test.journal.count
        for _ in 0..<5 { try test.change() }
        test.journal[end + 9] ^= 1
        try test.store(upTo: test.journal.count)
        #expect(try VolumeJournalReceiver(session: 7, test.scene.paths).position == end)
    }

    @Test("a write to a file that the copy lacks is reported")
    func unknownFile() throws {
        let test = try JournalScene(seed: 1)
        let entry = JournalEntry([.write(1, offset: 0, bytes: [1])])
        test.journal = entry.header(session: 7, position: 0) + entry.body
        try test.store(upTo: test.journal.count)
        #expect(try !test.copy().foldJournal(upTo: .max))
    }

    @Test("a copy with paths beyond PATH_MAX can be unpacked")
    func longPaths() throws {
        let test = try JournalScene(seed: 1)
        let root = try #require(SnapshotStore.readIndex(at: test.scene.copy + "/index").entries.first).node
        let name = [UInt8](repeating: 120, count: 200)
        let status = JournalRecord.Status(
            mode: S_IFDIR | 0o750, user: getuid(), group: getgid(), modified: 1, size: 0)
        let entry = JournalEntry(
            (1...50).flatMap {
                [
                    .create($0, status, target: []),
                    .addName($0, directory: $0 == 1 ? root : $0 - 1, name: name),
                ]
            })
        test.journal = entry.header(session: 7, position: 0) + entry.body
        try test.store(upTo: test.journal.count)
        try test.copy().sealAndFoldJournal()
        try #require(mkdir(test.scene.copy + "/tree", 0o700) == 0)
        try SnapshotUnpacker.createVolumeTree(inSnapshot: test.scene.copy)
        var directory = try OpenSnapshotFile(test.scene.copy + "/tree/data", O_RDONLY)
        for _ in 1...50 { directory = try #require(directory.openChild(name)) }
        var found = stat()
        #expect(fstat(directory.descriptor, &found) == 0 && found.st_mode == status.mode)
        try removeTree(test.scene.copy + "/tree")
    }

    @Test("a sealed journal is folded completely, and can't be resumed")
    func sealing() throws {
        let test = try JournalScene(seed: 2)
        for _ in 0..<10 { try test.change() }
        try test.store(upTo: test.journal.count)
        try test.copy().sealAndFoldJournal()
        #expect(try test.copy().matchesDigest(test.scene.sender().digest))
        #expect(try VolumeJournalReceiver(session: 7, test.scene.paths).position == 0)
    }
}

@Suite struct JournalMutationTests {
    @Test("no damaged entry crashes a fold")
    func mutations() throws {
        let status = JournalRecord.Status(mode: S_IFREG | 0o600, user: 0, group: 0, modified: 1, size: 40_000)
        let records: [JournalRecord] = [
            .create(9, status, target: []), .addName(9, directory: 1, name: [97]),
            .write(9, offset: 32_760, bytes: [UInt8](repeating: 1, count: 20)),
            .attributes(9, [.init(name: Array("user.a".utf8), value: [1])]), .zero(9, 5..<32_770),
            .status(9, .init(mode: status.mode, user: 0, group: 0, modified: 1, size: 32_765)),
            .removeName(9, directory: 1, name: [98]),
        ]
        let properties: [Mutations.Property] = [
            (
                "journal-entry",
                { bytes in
                    guard let records = try? JournalEntry(body: bytes).records() else { return }
                    precondition((try? JournalEntry(records).records()) == records)
                    // The hashes of a large file take time and memory in proportion to its size, as in a snapshot.
                    for case .create(_, let status, _) in records where status.size > 1 << 24 { return }
                    for case .status(_, let status) in records where status.size > 1 << 24 { return }
                    let fold = JournalFold(into: PagedIndex(in: "/nonexistent"))
                    guard (try? records.forEach(fold.apply)) != nil else { return }
                    try? fold.finish()
                    for case (let id, let named?) in fold.index.pending {
                        precondition(
                            (try? FileNodeWithNames(parts: named.encodedRowValues(nodeID: id))) == named)
                    }
                }
            )
        ]
        try Mutations.check("journal-entry", of: properties, from: [JournalEntry(records).body])
    }
}

@Suite("The hosts of synchronous copies")
struct SyncHostSelectorTests {
    @Test("a host is retried after a short failure, and replaced after a long one")
    func failures() {
        var selector = SyncHostSelector()
        selector.recordFailure(of: "c", at: 0)
        #expect(
            selector.decide(wanted: 1, among: ["b", "c"], running: [], inSync: [], at: 100).started == [])
        #expect(
            selector.decide(wanted: 1, among: ["b", "c"], running: [], inSync: [], at: 1_000).started == ["c"]
        )
        selector.recordFailure(of: "c", at: 9_000)
        #expect(
            selector.decide(wanted: 1, among: ["c", "b"], running: [], inSync: [], at: 9_000).started == ["b"]
        )
    }

    @Test("a host that is no longer eligible keeps its session until another is in sync")
    func replacement() {
        var selector = SyncHostSelector()
        #expect(selector.decide(wanted: 1, among: [], running: ["b"], inSync: ["b"], at: 0).stopped == [])
        let first = selector.decide(wanted: 1, among: ["c"], running: ["b"], inSync: ["b"], at: 0)
        #expect(first.started == ["c"] && first.stopped == [])
        #expect(
            selector.decide(wanted: 1, among: ["c"], running: ["b", "c"], inSync: ["b", "c"], at: 0).stopped
                == ["b"])
    }
}
