import Foundation
import Glibc
import Identity
import Primitives
import SystemIO
import Testing
import Transport
import Workloads

@testable import Sidecar

@Suite("Records of ended instances")
struct RecordSweeperTests {
    private static let own = InstanceID([UInt8](repeating: 9, count: 16))!

    private final class Place {
        let directory = "/tmp/mesh-sweep-\(getpid())-\(UInt32.random(in: 0 ... .max))"
        /// All ages count from one moment, so that a new second can't change the files' order.
        private let now = time(nil)
        var paths: MeshPaths {
            MeshPaths(runtime: directory + "/run", state: directory, config: directory, cache: directory)
        }

        deinit { try? FileManager.default.removeItem(atPath: directory) }

        /// Writes a file of this size on disk, last modified `age` seconds ago.
        func write(_ name: String, kibibytes: Int = 4, age: Int = 0) throws {
            let path = "\(directory)/records/\(name)"
            try FileManager.default.createDirectory(
                atPath: (path as NSString).deletingLastPathComponent, withIntermediateDirectories: true)
            try Data(repeating: 1, count: kibibytes << 10).write(to: URL(fileURLWithPath: path))
            let times = [timeval(tv_sec: now - age, tv_usec: 0), timeval(tv_sec: now - age, tv_usec: 0)]
            utimes(path, times)
        }

        func names(_ workload: String) -> [String] {
            ((try? FileManager.default.contentsOfDirectory(atPath: "\(directory)/records/\(workload)")) ?? [])
                .sorted()
        }

        func sweeper(_ bound: FlowRecordRetentionLimits = FlowRecordRetentionLimits()) throws
            -> FlowRecordSweeper
        {
            FlowRecordSweeper(
                paths: paths, workload: try WorkloadName(namespace: "a", name: "web"),
                instance: RecordSweeperTests.own, bound: bound)
        }
    }

    @Test(
        "old record files of ended instances of any workload are deleted, and those of running instances stay"
    )
    func ended() throws {
        let place = Place()
        let old = 91 * 86_400
        let gone = String(repeating: "1", count: 32)
        let runs = String(repeating: "2", count: 32)
        let locked = String(repeating: "3", count: 32)
        for name in [gone, gone + ".jsonl.1", runs, locked] {
            try place.write("a/web/\(name.contains(".") ? name : name + ".jsonl")", age: old)
        }
        try place.write("b/job/\(gone).jsonl", age: old)
        try place.write("b/job/new.jsonl")
        try place.write("c/job/\(gone).jsonl", age: old)
        try FileManager.default.createDirectory(
            atPath: "\(place.paths.instancesDirectory)/\(runs.prefix(16))", withIntermediateDirectories: true)
        let file = open("\(place.directory)/records/a/web/\(locked).jsonl", O_RDONLY)
        flock(file, LOCK_SH)
        defer { close(file) }
        var sweeper = try place.sweeper()
        let removed = sweeper.deleteExpiredRecords(isUrgent: false, at: Now.current())
        #expect(
            removed.map(\.workload) == ["a/web", "b/job", "c/job"] && removed.map(\.instances) == [1, 1, 1])
        #expect(place.names("a/web") == [runs + ".jsonl", locked + ".jsonl"])
        #expect(place.names("b/job") == ["new.jsonl"] && place.names("c") == [])
        // No further sweep for an hour, unless the sidecar's own file runs out of room.
        try place.write("a/web/\(gone).jsonl", age: old)
        #expect(sweeper.deleteExpiredRecords(isUrgent: false, at: Now.current()).isEmpty)
        #expect(sweeper.deleteExpiredRecords(isUrgent: true, at: Now.current()).count == 1)
    }

    @Test("a workload's record size limit applies even when another workload's sidecar sweeps")
    func bounds() throws {
        let place = Place()
        for number in 0..<4 { try place.write("a/web/\(number).jsonl", kibibytes: 400, age: number) }
        var sweeper = try place.sweeper(FlowRecordRetentionLimits(bytes: 1 << 20))
        #expect(sweeper.deleteExpiredRecords(isUrgent: false, at: Now.current()).first?.instances == 2)
        #expect(place.names("a/web") == ["0.jsonl", "1.jsonl", "kept"])
        try place.write("a/web/2.jsonl", kibibytes: 400, age: 2)
        unlink("\(place.directory)/records/.swept")
        var other = FlowRecordSweeper(
            paths: place.paths, workload: try WorkloadName(namespace: "a", name: "db"),
            instance: RecordSweeperTests.own, bound: FlowRecordRetentionLimits())
        #expect(other.deleteExpiredRecords(isUrgent: false, at: Now.current()).map(\.workload) == ["a/web"])
        #expect(place.names("a/web") == ["0.jsonl", "1.jsonl", "kept"])
    }
}
