import Identity
import Orders
import Primitives
import Testing
import Workloads

@testable import Runner

@Suite("Launches after a step of the clock") struct ClockWatchTests {
    @Test(
        "after a clock step a launch that couldn't start retries at once, but a failed program doesn't",
        arguments: [Int32(125), 1])
    func step(_ code: Int32) throws {
        var spec = WorkloadSpec(
            workload: try WorkloadName(namespace: "shop", name: "db"), configuration: [], source: "",
            directory: "/")
        spec.restart = .never
        let (slot, start) = (Slot(spec.workload), MonotonicTime(nanoseconds: 0))
        var (supervisor, watch) = (InstanceSupervisor(), ClockStepDetector())
        _ = supervisor.ensureRunning(spec, by: .init(.host, epoch: 1, version: 1), at: start)
        supervisor.recordStart(slot, process: 7, at: start)
        _ = supervisor.recordExit(slot, .exited(code: code, said: ""), at: start)
        func orders(after seconds: UInt64, wall: Int64) -> [InstanceSupervisor.Action] {
            watch.retryLaunchesIfClockStepped(
                at: Now(monotonic: start + .seconds(seconds), wall: WallTime(seconds: wall)), for: &supervisor
            )
            return supervisor.dueActions(at: start + .seconds(seconds))
        }
        #expect(orders(after: 0, wall: 1_000) == [] && orders(after: 60, wall: 1_060) == [])
        #expect((watch.nextCheckTime(for: supervisor, at: start) != nil) == (code == 125))
        #expect(orders(after: 62, wall: 9_000) == (code == 125 ? [.start(slot)] : []))
    }
}
