import Orders
import Placement
import Primitives
import Testing
import Workloads

@testable import Runner

@Suite("Troubles of a host")
struct TroubleTests {
    @Test(
        "a crash loop is one trouble, which ends once the program has run for longer",
        arguments: [0, 1, 10] as [UInt64])
    func crashLoop(runsFor seconds: UInt64) throws {
        let spec = try LoneHost.spec("web")
        var (supervisor, troubles, now, slot) = (
            InstanceSupervisor(), ServiceAlertTracker(), InstanceSupervisorTests.begin, Slot(spec.workload)
        )
        _ = supervisor.ensureRunning(
            spec, by: InstanceSupervisor.PlacementDecision(.host, epoch: 1, version: 1), at: now)
        func pass(_ seconds: UInt64) {
            troubles.updateHealth(supervisor, at: now)
            now = now + .seconds(seconds)
            troubles.updateHealth(supervisor, at: now)
        }
        for round in 0..<5 {
            supervisor.recordStart(slot, process: 7, at: now)
            pass(seconds)
            #expect(
                troubles.activeAlertConditions(hostName: "a").map(\.kind) == (round == 0 ? [] : [.restarting])
            )
            troubles.recordExit(try #require(supervisor.kept[slot]), .killed(signal: 11), "ended", at: now)
            _ = supervisor.recordExit(slot, .killed(signal: 11), at: now)
            pass(60)
        }
        supervisor.recordStart(slot, process: 7, at: now)
        pass(max(6, seconds * 2))
        #expect(troubles.activeAlertConditions(hostName: "a").isEmpty)
    }

    @Test("a backup is late an hour after its time, or once it has failed")
    func backups() throws {
        var (settings, state) = (BackupSettings(), VolumeRecord.BackupStatus())
        try settings.schedule.parseSetting("@every 6h")
        let made = WallTime(seconds: 1_800_000_000)
        let limit = made + .seconds(6 * 3_600) + Limits.backupDelayMaximum
        #expect(state.problemDescription(settings, appliedAt: made, at: made) == nil)
        #expect(state.problemDescription(settings, appliedAt: made, at: limit) != nil)
        state.time = UInt64(made.seconds)
        #expect(state.problemDescription(settings, appliedAt: made, at: limit) == nil)
        #expect(state.problemDescription(settings, appliedAt: made, at: limit + .seconds(1)) != nil)
        state.trouble = "rest:https://ann:hunter2@host/"
        #expect(state.problemDescription(settings, appliedAt: made, at: made)?.contains("hunter2") == false)
    }
}
