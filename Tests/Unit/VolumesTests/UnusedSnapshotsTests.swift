import AgentLogic
import Primitives
import Testing

@Suite struct UnusedSnapshotsTests {
    @Test("a snapshot is removed only after ten seconds without a group")
    func gracePeriod() {
        var snapshots = UnusedSnapshotTracker()
        let steps: [(UInt64, [String])] = [
            (0, ["a", "b"]), (1, ["a"]), (9, ["a", "b"]), (10, ["a", "b"]), (19, ["b"]),
        ]
        let removed = steps.map {
            snapshots.removableSnapshots(
                currentlyUnused: $1, at: MonotonicTime(nanoseconds: 0) + .seconds($0))
        }
        #expect(removed == [[], [], [], ["a"], ["b"]])
    }
}
