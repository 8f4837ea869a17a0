import Primitives
import Testing
import Workloads

@testable import Runner

@Suite struct TimetableTests {
    private static let begin = InstanceSupervisorTests.begin
    private static let web = InstanceSupervisorTests.web

    private static func spec(_ overlap: Schedule.Overlap) throws -> WorkloadSpec {
        var spec = InstanceSupervisorTests.spec()
        try spec.schedule.read("@hourly")
        spec.schedule.overlap = overlap
        return spec
    }

    private static func utc(_ zone: String?, _ moment: Int64) -> Int64 { 0 }

    @Test("times are followed once, also those that passed while nobody was there")
    func follows() throws {
        let name = InstanceSupervisorTests.name
        let schedule = try TimetableTests.spec(.forbid).schedule
        var table = Timetable()
        table.take(schedule, of: name, at: WallTime(seconds: 100), TimetableTests.utc)
        #expect(table.next == WallTime(seconds: 3_600))
        #expect(table.due(at: WallTime(seconds: 3_599), TimetableTests.utc) == [])
        #expect(table.due(at: WallTime(seconds: 3_600), TimetableTests.utc) == [name])
        #expect(table.due(at: WallTime(seconds: 3_601), TimetableTests.utc) == [])
        // Applied again, it goes on as it did.
        table.take(schedule, of: name, at: WallTime(seconds: 9_000), TimetableTests.utc)
        #expect(table.next(of: name) == WallTime(seconds: 7_200))
        // The clock was a month ahead, and is put back.
        #expect(table.due(at: WallTime(seconds: 2_600_000), TimetableTests.utc) == [name])
        #expect(table.due(at: WallTime(seconds: 9_000), TimetableTests.utc) == [])
        #expect(table.next == WallTime(seconds: 10_800))

        var later = Timetable()
        later.take(
            schedule, of: name, last: WallTime(seconds: 3_600), at: WallTime(seconds: 90_000),
            TimetableTests.utc)
        #expect(later.due(at: WallTime(seconds: 90_000), TimetableTests.utc) == [name])
        later.take(Schedule(), of: name, at: WallTime(seconds: 90_000), TimetableTests.utc)
        #expect(later.next == nil)
    }

    /// One that runs as process 10, by its schedule.
    private static func running(_ overlap: Schedule.Overlap) throws -> InstanceSupervisor {
        var keeper = InstanceSupervisor()
        #expect(keeper.keep(try spec(overlap), by: InstanceSupervisorTests.placement, at: begin) == [])
        #expect(keeper.orders(at: begin) == [] && keeper.next == nil)
        #expect(keeper.timeCame(for: InstanceSupervisorTests.name, at: begin) == ([], false))
        #expect(keeper.orders(at: begin) == [.start(web)])
        keeper.started(web, process: 10, at: begin)
        return keeper
    }

    @Test("a program with a schedule isn't started again after its end, but at its next time or by hand")
    func runs() throws {
        var keeper = try TimetableTests.running(.forbid)
        let (begin, web) = (TimetableTests.begin, TimetableTests.web)
        #expect(keeper.timeCame(for: InstanceSupervisorTests.name, at: begin) == ([], true))
        // What runs goes on by the spec that it began with.
        var changed = try TimetableTests.spec(.forbid)
        changed.configuration = [2]
        #expect(keeper.keep(changed, by: InstanceSupervisorTests.placement, at: begin) == [])
        #expect(keeper.ended(web, .exited(code: 0, said: ""), at: begin) == [])
        #expect(keeper.orders(at: begin) == [] && keeper.next == nil)
        #expect(keeper.restart(web, at: begin) == [])
        #expect(keeper.orders(at: begin) == [.start(web)])
        keeper.started(web, process: 11, at: begin)
        #expect(keeper.stop(web, at: begin) == [.signal(web, process: 11, isLast: false)])
        #expect(keeper.ended(web, .killed(signal: 15), at: begin) == [])
        #expect(keeper.timeCame(for: InstanceSupervisorTests.name, at: begin) == ([], false))
        #expect(keeper.orders(at: begin) == [])
    }

    @Test("a time that comes while it runs replaces it, or has another run beside it")
    func overlaps() throws {
        let (begin, web) = (TimetableTests.begin, TimetableTests.web)
        var keeper = try TimetableTests.running(.replace)
        #expect(
            keeper.timeCame(for: InstanceSupervisorTests.name, at: begin)
                == ([.signal(web, process: 10, isLast: false)], false))
        #expect(keeper.ended(web, .killed(signal: 15), at: begin) == [])
        #expect(keeper.orders(at: begin) == [.start(web)])

        keeper = try TimetableTests.running(.allow)
        let beside = Slot(InstanceSupervisorTests.name, UInt32(Limits.instancesMaximum))
        #expect(keeper.timeCame(for: InstanceSupervisorTests.name, at: begin) == ([], false))
        #expect(keeper.orders(at: begin) == [.start(beside)])
        #expect(keeper.kept[beside]?.isExtra == true && keeper.kept[web]?.isExtra == false)
        keeper.started(beside, process: 11, at: begin)
        #expect(keeper.ended(beside, .exited(code: 1, said: ""), at: begin) == [.remove(beside)])
        #expect(keeper.kept.keys.map { $0 } == [web])
    }
}
