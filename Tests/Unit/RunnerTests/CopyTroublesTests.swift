import Identity
import Orders
import Placement
import Primitives
import SystemIO
import Testing
import Workloads

@testable import Runner

@Suite("The alerts about copies")
struct CopyTroublesTests {
    @Test("a failing copy is late after five minutes, stays so for the next runner, and ends with a success")
    func late() throws {
        var work = DeployedWorkloadList.PlacedWorkload(try WorkloadName(namespace: "p", name: "db"))
        (work.volumes, work.placement.home, work.placement.data.copies) = (["p/data"], "a", 2)
        var facts = HostPlacer.LocalHostState()
        facts.details.volumeRecords = [VolumeRecord(volumes: ["p/data"], epoch: 1)]
        facts.details.volumeRecords[0].trouble = "the disk is full"
        var troubles = VolumeCopyFailureDetector()
        let begin = MonotonicTime.current()
        func look(after seconds: UInt64, known: [AlertCondition] = []) -> [AlertCondition] {
            troubles.detectCopyProblems(
                onHost: "a", [work], facts, known: known, at: begin + .seconds(seconds))
        }
        #expect(look(after: 0).isEmpty && look(after: 299).isEmpty)
        let found = look(after: 300)
        #expect(found.map(\.title) == ["the copy of p/db is overdue"])
        troubles = VolumeCopyFailureDetector()
        #expect(look(after: 301, known: found) == found)
        facts.details.volumeRecords[0].trouble = ""
        #expect(look(after: 302, known: found).isEmpty)
    }

    @Test("another host's data that is set aside is a trouble, and the host's own isn't")
    func aside() {
        var facts = HostPlacer.LocalHostState()
        facts.volumes = [
            "p/a-b-c-d", "p/data@box-1-20261224-120300+", "p/data@here-20261224-120300",
            "p/data@box-20261224-120300",
        ]
        var troubles = VolumeCopyFailureDetector()
        #expect(
            troubles.detectCopyProblems(onHost: "box-1", [], facts, known: [], at: .current()).map(\.name)
                == [
                    "p/data@box-20261224-120300"
                ])
    }
}
