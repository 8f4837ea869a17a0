import Identity
import Primitives
import Testing
import Workloads

@Suite("What is kept of records")
struct RecordBoundTests {
    private typealias Series = FlowRecordCleanupPlanner.InstanceRecordFiles

    private static let now: Int64 = 1_800_000_000

    private static func series(
        _ name: String, age: Int64 = 0, mebibytes: UInt64 = 1, isRunning: Bool = false,
        of workload: String = "a/web"
    ) -> Series {
        Series(
            workload: workload, instance: name, bytes: mebibytes << 20, modified: now - age,
            isRunning: isRunning)
    }

    private func over(_ all: [Series], _ bounds: [String: FlowRecordRetentionLimits] = [:]) -> [String] {
        FlowRecordCleanupPlanner(bounds: bounds).recordsToRemove(all, at: RecordBoundTests.now).map(
            \.instance)
    }

    @Test("a workload's newest records are kept, up to its bound, and those of what runs in any case")
    func workload() {
        let all = [
            RecordBoundTests.series("old", age: 3, mebibytes: 1),
            RecordBoundTests.series("big", age: 2, mebibytes: 65),
            RecordBoundTests.series("new", age: 1, mebibytes: 4),
            RecordBoundTests.series("quiet", age: 10_000_000, mebibytes: 60, isRunning: true),
        ]
        #expect(over(all) == ["big", "old"])
        #expect(over(all.filter { $0.instance != "big" }) == [])
        #expect(over(all, ["a/web": FlowRecordRetentionLimits(bytes: 130 << 20)]) == [])
        // At the bound, and one byte past it.
        #expect(over([RecordBoundTests.series("a", mebibytes: 128)]) == [])
        var one = RecordBoundTests.series("a", mebibytes: 128)
        one.bytes += 1
        #expect(over([one]) == ["a"])
    }

    @Test("records end with their days, and with the number of launches")
    func days() {
        let day: Int64 = 86_400
        #expect(over([RecordBoundTests.series("a", age: 90 * day)]) == [])
        #expect(over([RecordBoundTests.series("a", age: 90 * day + 1)]) == ["a"])
        #expect(
            over([RecordBoundTests.series("a", age: 2 * day)], ["a/web": FlowRecordRetentionLimits(days: 1)])
                == ["a"])
        let launches = (0...Limits.recordSeriesMaximum).map {
            RecordBoundTests.series("\($0)", age: Int64($0), mebibytes: 0)
        }
        #expect(over(launches) == ["\(Limits.recordSeriesMaximum)"])
    }

    @Test("the host's record limit covers all workloads together, except those with their own limit")
    func host() {
        let all = (0..<20).map {
            RecordBoundTests.series("\($0)", age: Int64($0), mebibytes: 64, of: "a/w\($0)")
        }
        #expect(over(all) == ["16", "17", "18", "19"])
        #expect(over(all, ["a/w19": FlowRecordRetentionLimits(bytes: 1 << 30)]) == ["16", "17", "18"])
    }

    @Test("what is removed is told a line for each workload")
    func removals() {
        let removed = RemovedFlowRecordsSummary.summariesPerWorkload(of: [
            RecordBoundTests.series("a", age: 5), RecordBoundTests.series("b", age: 3),
            RecordBoundTests.series("c", of: "a/db"),
        ])
        #expect(removed.map(\.workload) == ["a/db", "a/web"] && removed.map(\.instances) == [1, 2])
        #expect(
            removed[1].until == WallTime(seconds: RecordBoundTests.now - 3) && removed[1].bytes == 2 << 20)
    }

    @Test(
        "a bound is read as people write it",
        arguments: [
            ("128MiB", "128MiB"), ("1gb", "1GiB"), ("1GiB,days=365", "1GiB,days=365"),
            ("1MiB,days=90", "1MiB"),
        ])
    func reads(_ text: String, _ spelling: String) throws {
        let bound = try ConfigurationGrammar.parseRecordRetention(text)
        #expect(bound.description == spelling)
        #expect(try ConfigurationGrammar.parseRecordRetention(bound.description) == bound)
        var configuration = WorkloadConfiguration(workload: try WorkloadName(namespace: "a", name: "b"))
        configuration.recordBound = bound
        #expect(try WorkloadConfiguration(canonical: configuration.encoded()) == configuration)
    }

    @Test(
        "an invalid record limit is refused",
        arguments: ["", "1", "1023KiB", "2PiB", "1GiB,days=0", "1GiB,keep=3", "none", "1GiB,"])
    func refuses(_ text: String) {
        #expect(throws: ConfigurationError.self) { try ConfigurationGrammar.parseRecordRetention(text) }
    }
}
