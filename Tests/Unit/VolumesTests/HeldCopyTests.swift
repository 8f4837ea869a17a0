import Foundation
import Glibc
import Identity
import Placement
import SeededInput
import Testing
import Workloads

@testable import HostSupport
@testable import Volumes

/// A volume, its snapshot and a copy of that, in a directory of their own.
final class CopyScene {
    struct Cut: Error {}

    let top = "/tmp/mesh-copies-\(UUID().uuidString)"
    let paths: MeshPaths
    var volume: String { top + "/data" }
    var snapshot: String { top + "/snapshot" }
    var copy: String { SnapshotStore.directory(.copy, of: ["shop/data"], in: paths) }

    init() throws {
        paths = MeshPaths(runtime: top, state: top + "/state", config: top, cache: top)
        for directory in [volume, snapshot + "/files"] {
            try FileManager.default.createDirectory(atPath: directory, withIntermediateDirectories: true)
        }
    }

    deinit { try? FileManager.default.removeItem(atPath: top) }

    func write(_ name: String, blocks: [UInt8], more: Int = 0) throws {
        var data = Data()
        for block in blocks { data.append(Data(repeating: block, count: SnapshotIndex.blockBytes)) }
        try (data + Data(repeating: 7, count: more)).write(to: URL(filePath: "\(volume)/\(name)"))
    }

    func receiver() throws -> CopyReceiver {
        CopyReceiver(of: ["shop/data"], in: try SnapshotStore(.copy, of: ["shop/data"], in: paths))
    }

    /// - Returns: how many blocks were sent.
    @discardableResult
    func send(cutAfter limit: Int = .max, isDamaged: Bool = false) throws -> Int {
        let scan = SnapshotScan(into: snapshot, of: [SnapshotRoot(name: "data", path: volume)])
        _ = try scan.pass(mapped: [], until: .max)
        try scan.save()
        let index = try SnapshotStore.index(snapshot + "/index")
        var queue = [(UInt64, Int)]()
        var count = 0
        try receiver().update(to: index.encoded()) { files in
            queue = files.flatMap { file in file.dropFirst().map { (file[0], Int($0)) } }
        } next: {
            guard count < limit else { throw Cut() }
            let (id, block) = queue[count]
            count += 1
            var bytes = try CopiedFile(SnapshotStore.file(id, in: snapshot), O_RDONLY)
                .read(index.nodes[id]?.length(of: block) ?? 0, at: block * SnapshotIndex.blockBytes)
            if isDamaged { bytes[0] ^= 1 }
            return bytes
        }
        return count
    }

    func original() throws -> [String: Data?] {
        let names = try FileManager.default.contentsOfDirectory(atPath: volume)
        return Dictionary(
            uniqueKeysWithValues: names.map { ($0, FileManager.default.contents(atPath: "\(volume)/\($0)")) })
    }

    func copied() throws -> [String: Data?] {
        let files = try SnapshotStore.index(copy + "/index").entries.dropFirst().map { entry in
            (
                String(decoding: entry.name, as: UTF8.self),
                FileManager.default.contents(atPath: SnapshotStore.file(entry.node, in: copy))
            )
        }
        return Dictionary(uniqueKeysWithValues: files)
    }
}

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
        let later = WallClock.now() + 3_601
        #expect(HeldCopy.abandoned(besides: [], scene.paths).isEmpty)
        #expect(HeldCopy.abandoned(besides: [record], scene.paths, at: later).isEmpty)
        #expect(HeldCopy.abandoned(besides: [], scene.paths, at: later) == [scene.copy])
    }

    @Test("an update that is on the disk is finished after a crash")
    func replays() throws {
        let scene = try CopyScene()
        try scene.write("table", blocks: [1, 2])
        try scene.send()
        try scene.write("table", blocks: [1, 3, 4])
        // The file can't be opened while the journal is replayed.
        let file = SnapshotStore.file(
            try SnapshotStore.index(scene.copy + "/index").entries[1].node, in: scene.copy)
        #expect(rename(file, scene.top + "/away") == 0)
        #expect(throws: CommandError.self) { try scene.send() }
        #expect(rename(scene.top + "/away", file) == 0)
        let digest = BLAKE2b.hash(try SnapshotStore.index(scene.snapshot + "/index").encoded())
        #expect(try scene.receiver().has(digest))
        #expect(try scene.copied() == scene.original())
    }
}
