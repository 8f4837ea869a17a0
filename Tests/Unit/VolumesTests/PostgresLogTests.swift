import Foundation
import Glibc
import Placement
import Primitives
import SystemIO
import Testing

@testable import HostClient
@testable import HostSupport
@testable import Volumes

/// The files of a cluster with segments of 128 pages, and a copy of them.
private final class Cluster {
    static let segmentBytes = 1 << 20
    let scene: CopyScene
    let live: PostgresClusterLogReader
    var directory: String { scene.volume + "/pg" }
    var log: StoredPostgresLog { get throws { try StoredPostgresLog(of: ["shop/data"], scene.paths) } }
    var told: UInt64 {
        VolumeRecordStore(paths: scene.paths).recordsOfCopies(containing: ["shop/data"])[0].time
    }

    init() throws {
        scene = try CopyScene()
        live = PostgresClusterLogReader(in: [scene.volume])
        for name in ["global", "pg_wal"] {
            try FileManager.default.createDirectory(
                atPath: "\(directory)/\(name)", withIntermediateDirectories: true)
        }
        try start(at: 1)
        try checkpoint(page: 128)
        try write(128...129)
        // The directory's own time must lie before the snapshot.
        usleep(50_000)
        try snapshot()
    }

    func start(at time: Int) throws {
        try Data("7\n/pg\n\(time)\n".utf8).write(to: URL(filePath: directory + "/postmaster.pid"))
    }

    func checkpoint(page: Int, level: UInt32 = 1) throws {
        try Data(PostgresLogTests.control(checkpoint: page * PostgresLog.pageBytes + 40, level: level))
            .write(to: URL(filePath: directory + "/global/pg_control"))
    }

    func segment(_ number: Int) -> String {
        "\(directory)/pg_wal/" + String(format: "%08X%08X%08X", 1, 0, number)
    }

    func write(_ pages: ClosedRange<Int>, filled: Int = 100) throws {
        for position in pages.map({ $0 * PostgresLog.pageBytes }) {
            let head = [UInt8](repeating: 1, count: 8) + withUnsafeBytes(of: position) { Array($0) }
            let file = try OpenSnapshotFile(segment(position / Cluster.segmentBytes), O_RDWR | O_CREAT)
            try file.resize(Cluster.segmentBytes)
            try file.write(head + [UInt8](repeating: 9, count: filled), at: position % Cluster.segmentBytes)
        }
    }

    /// - Parameter meanwhile: runs between the snapshot and its arrival.
    func snapshot(meanwhile: () throws -> Void = {}) throws {
        var record = VolumeRecord(volumes: ["shop/data"], epoch: 1)
        (record.source, record.time) = ("a", UInt64(WallTime.current().milliseconds))
        try scene.send()
        usleep(2_000)
        try meanwhile()
        try StoredVolumeCopy(of: ["shop/data"], scene.paths).commitOfferedRecord(record)
    }

    @discardableResult
    func follow() throws -> PostgresWALPageBatch.CatchUpStatus {
        usleep(2_000)
        let log = try log
        let batch = live.readWALBatch(from: log.position)
        try log.append(batch)
        return batch.outcome
    }

    /// Whether the copy's segments are the server's, once the log is merged.
    func isSame(_ numbers: Int...) throws -> Bool {
        try log.merge(intoSnapshotAt: scene.copy)
        let copied = try scene.copied()
        return numbers.map(segment).allSatisfy {
            copied[String($0.suffix(24))] == FileManager.default.contents(atPath: $0)
        }
    }
}

@Suite("PostgreSQL's log between snapshots")
struct PostgresLogTests {
    static func control(checkpoint: Int, level: UInt32 = 1) -> [UInt8] {
        var bytes = [UInt8](repeating: 0, count: PostgresControlData.bytesRead)
        bytes.withUnsafeMutableBytes { raw in
            for (offset, value) in [16: 6, 48: 1, 172: level, 224: 8_192, 228: 1 << 20] {
                raw.storeBytes(of: value, toByteOffset: offset, as: UInt32.self)
            }
            raw.storeBytes(of: checkpoint, toByteOffset: 32, as: Int.self)
            raw.storeBytes(of: 1_234_567, toByteOffset: 208, as: Double.self)
        }
        return bytes
    }

    @Test(
        "a page that grows, a segment that ends early and a long log all arrive, and only a whole log lowers the age"
    )
    func follows() throws {
        let cluster = try Cluster()
        try cluster.write(129...131, filled: 200)
        #expect(try cluster.follow() == .complete)
        let told = cluster.told
        try cluster.write(131...131, filled: 300)
        try cluster.write(256...256 + PostgresWALPageBatch.pagesMaximum - 1)
        #expect(try cluster.follow() == .partial && cluster.told == told)
        #expect(try cluster.follow() == .complete && cluster.told > told)
        #expect(try cluster.isSame(1, 2, 3, 4, 5))
    }

    @Test("a recycled segment is read to its end, and its old pages are never taken for new ones")
    func recycled() throws {
        let cluster = try Cluster()
        try cluster.follow()
        try cluster.write(130...257)
        try cluster.checkpoint(page: 257)
        #expect(rename(cluster.segment(1), cluster.segment(3)) == 0)
        #expect(try cluster.follow() == .complete)
        try cluster.write(258...383)
        #expect(try cluster.follow() == .complete)
        #expect(try cluster.log.position.page == 383 * PostgresLog.pageBytes)
    }

    @Test(
        "a gap leaves the age as it is until the next snapshot",
        arguments: ["removed", "overwritten", "restarted"])
    func gap(_ kind: String) throws {
        let cluster = try Cluster()
        try cluster.follow()
        let told = cluster.told
        try cluster.write(130...384)
        try cluster.checkpoint(page: 384)
        switch kind {
        case "removed": unlink(cluster.segment(2))
        case "restarted": try cluster.start(at: 2)
        default:
            try cluster.write(385...511)
            rename(cluster.segment(1), cluster.segment(4))
            try cluster.write(512...515)
        }
        #expect(try cluster.follow() == .gap && cluster.told == told)
        try cluster.snapshot()
        try cluster.write(385...386)
        #expect(try cluster.follow() == .complete && cluster.told > told)
        #expect(try cluster.isSame(3))
    }

    @Test("the log that has overtaken a snapshot on its way stays, and a newer snapshot wins over the log")
    func overtakes() throws {
        let cluster = try Cluster()
        var told: UInt64 = 0
        try cluster.snapshot {
            try cluster.write(130...260)
            try cluster.follow()
            told = cluster.told
        }
        #expect(try cluster.told == told && cluster.isSame(1, 2))
        let other = try Cluster()
        try other.follow()
        try other.write(129...129, filled: 500)
        try other.snapshot()
        #expect(try other.isSame(1))
    }

    @Test("the log isn't followed past a change beside the cluster, nor where it leaves changes out")
    func unusable() throws {
        let cluster = try Cluster()
        let told = cluster.told
        try cluster.checkpoint(page: 128, level: 0)
        #expect(try cluster.follow() == .unusable)
        try cluster.checkpoint(page: 128)
        try cluster.scene.write("upload", blocks: [1])
        #expect(try cluster.follow() == .unusable && cluster.told == told)
    }

    @Test("a batch that skips a page is refused")
    func skips() throws {
        let cluster = try Cluster()
        try cluster.write(130...132)
        let position = try cluster.log.position
        var batch = cluster.live.readWALBatch(from: position)
        batch.pages.remove(at: 1)
        #expect(throws: CommandError.self) { try cluster.log.append(batch) }
        #expect(try cluster.log.position == position)
    }
}
