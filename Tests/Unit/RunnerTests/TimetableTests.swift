import Primitives
import Testing
import Workloads

@testable import Runner

@Suite struct TimetableTests {
    private static let begin = InstanceSupervisorTests.begin
    private static let web = InstanceSupervisorTests.web

    private static func spec(_ overlap: Schedule.RunOverlapPolicy) throws -> WorkloadSpec {
        var spec = InstanceSupervisorTests.spec()
        try spec.schedule.parseSetting("@hourly")
        spec.schedule.overlap = overlap
        return spec
    }

    private static func utc(_ zone: String?, _ moment: Int64) -> Int64 { 0 }

    @Test("each scheduled time fires once, including times missed while no runner was running")
    func follows() throws {
        let name = InstanceSupervisorTests.name
        let schedule = try TimetableTests.spec(.forbid).schedule
        var table = JobTimetable()
        table.setSchedule(schedule, of: name, at: WallTime(seconds: 100), TimetableTests.utc)
        #expect(table.next == WallTime(seconds: 3_600))
        #expect(table.takeDueWorkloads(at: WallTime(seconds: 3_599), TimetableTests.utc) == [])
        #expect(table.takeDueWorkloads(at: WallTime(seconds: 3_600), TimetableTests.utc) == [name])
        #expect(table.takeDueWorkloads(at: WallTime(seconds: 3_601), TimetableTests.utc) == [])
        // Applied again, it goes on as it did.
        table.setSchedule(schedule, of: name, at: WallTime(seconds: 9_000), TimetableTests.utc)
        #expect(table.nextStartTime(of: name) == WallTime(seconds: 7_200))
        // The clock was a month ahead, and is put back.
        #expect(table.takeDueWorkloads(at: WallTime(seconds: 2_600_000), TimetableTests.utc) == [name])
        #expect(table.takeDueWorkloads(at: WallTime(seconds: 9_000), TimetableTests.utc) == [])
        #expect(table.next == WallTime(seconds: 10_800))

        var later = JobTimetable()
        later.setSchedule(
            schedule, of: name, last: WallTime(seconds: 3_600), at: WallTime(seconds: 90_000),
            TimetableTests.utc)
        #expect(later.takeDueWorkloads(at: WallTime(seconds: 90_000), TimetableTests.utc) == [name])
        later.setSchedule(Schedule(), of: name, at: WallTime(seconds: 90_000), TimetableTests.utc)
        #expect(later.next == nil)
    }

    /// A supervisor whose workload runs as process 10, by its schedule.
    private static func running(_ overlap: Schedule.RunOverlapPolicy) throws -> InstanceSupervisor {
        var supervisor = InstanceSupervisor()
        #expect(
            supervisor.ensureRunning(try spec(overlap), by: InstanceSupervisorTests.placement, at: begin)
                == [])
        #expect(supervisor.dueActions(at: begin) == [] && supervisor.nextDeadline == nil)
        #expect(supervisor.startScheduledRun(for: InstanceSupervisorTests.name, at: begin) == ([], false))
        #expect(supervisor.dueActions(at: begin) == [.start(web)])
        supervisor.recordStart(web, process: 10, at: begin)
        return supervisor
    }

    @Test("a program with a schedule isn't started again after its end, but at its next time or by hand")
    func runs() throws {
        var supervisor = try TimetableTests.running(.forbid)
        let begin = TimetableTests.begin
        let web = TimetableTests.web
        #expect(supervisor.startScheduledRun(for: InstanceSupervisorTests.name, at: begin) == ([], true))
        // A running instance goes on by the spec that it began with.
        var changed = try TimetableTests.spec(.forbid)
        changed.configuration = [2]
        #expect(supervisor.ensureRunning(changed, by: InstanceSupervisorTests.placement, at: begin) == [])
        #expect(supervisor.recordExit(web, .exited(code: 0, said: ""), at: begin) == [])
        #expect(supervisor.dueActions(at: begin) == [] && supervisor.nextDeadline == nil)
        #expect(supervisor.restart(web, at: begin) == [])
        #expect(supervisor.dueActions(at: begin) == [.start(web)])
        supervisor.recordStart(web, process: 11, at: begin)
        #expect(supervisor.stop(web, at: begin) == [.signal(web, process: 11, isLast: false)])
        #expect(supervisor.recordExit(web, .killed(signal: 15), at: begin) == [])
        #expect(supervisor.startScheduledRun(for: InstanceSupervisorTests.name, at: begin) == ([], false))
        #expect(supervisor.dueActions(at: begin) == [])
    }

    @Test("a run that is due while another is active replaces it or runs beside it, as overlap says")
    func overlaps() throws {
        let begin = TimetableTests.begin
        let web = TimetableTests.web
        var supervisor = try TimetableTests.running(.replace)
        #expect(
            supervisor.startScheduledRun(for: InstanceSupervisorTests.name, at: begin)
                == ([.signal(web, process: 10, isLast: false)], false))
        #expect(supervisor.recordExit(web, .killed(signal: 15), at: begin) == [])
        #expect(supervisor.dueActions(at: begin) == [.start(web)])

        supervisor = try TimetableTests.running(.allow)
        let beside = Slot(InstanceSupervisorTests.name, UInt32(Limits.instancesMaximum))
        #expect(supervisor.startScheduledRun(for: InstanceSupervisorTests.name, at: begin) == ([], false))
        #expect(supervisor.dueActions(at: begin) == [.start(beside)])
        #expect(
            supervisor.kept[beside]?.isExtraInstance == true && supervisor.kept[web]?.isExtraInstance == false
        )
        supervisor.recordStart(beside, process: 11, at: begin)
        #expect(supervisor.recordExit(beside, .exited(code: 1, said: ""), at: begin) == [.remove(beside)])
        #expect(supervisor.kept.keys.map { $0 } == [web])
    }
}
