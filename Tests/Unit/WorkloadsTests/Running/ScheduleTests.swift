import Primitives
import SeededInput
import Testing

@testable import Workloads

@Suite struct ScheduleTests {
    /// Berlin's clocks in 2026: an hour ahead, and two from 29 March, 01:00 UTC, to 25 October, 01:00 UTC.
    private static func berlin(_ zone: String?, _ moment: Int64) -> Int64 {
        zone == nil ? 0 : (1_774_746_000..<1_792_890_000).contains(moment) ? 7_200 : 3_600
    }

    private static func schedule(_ text: String, zone: String? = nil) throws -> Schedule {
        var schedule = Schedule()
        try schedule.parseSetting(text)
        schedule.zone = schedule.zone ?? zone
        return schedule
    }

    private static func times(_ schedule: Schedule, after start: Int64, _ count: Int = 4) -> [Int64] {
        var times: [Int64] = []
        while times.count < count,
            let next = schedule.nextStartTime(
                after: WallTime(seconds: times.last ?? start), zoneOffset: berlin)
        { times.append(next.seconds) }
        return times
    }

    /// As the croniter of Python has them.
    @Test(
        "a line of cron comes at its times",
        arguments: [
            ("*/5 * * * *", 0, [300, 600, 900, 1_200]), ("0 0 29 2 *", 0, [68_169_600, 194_400_000]),
            ("17 4 * * mon-wed,FRIDAY", 1_000_000_000, [1_000_095_420, 1_000_181_820, 1_000_268_220]),
            // Either of both days.
            ("0 12 1 * 5", 1_700_000_000, [1_700_222_400, 1_700_827_200, 1_701_432_000]),
            ("0-10/5 */12 * 6 *", 1_700_000_000, [1_717_200_000, 1_717_200_300, 1_717_200_600]),
            ("@weekly", 0, [259_200, 864_000]), ("0 30 2 * * *", 0, [9_000, 95_400]),
            ("@every 1h30m", 100, [5_500, 10_900]),
        ] as [(String, Int64, [Int64])])
    func lines(text: String, start: Int64, wanted: [Int64]) throws {
        #expect(ScheduleTests.times(try ScheduleTests.schedule(text), after: start, wanted.count) == wanted)
    }

    @Test("where clocks change, a time of day comes once, and each hour as it passes")
    func clockChanges() throws {
        let hour: Int64 = 3_600
        let (spring, autumn): (Int64, Int64) = (1_774_746_000, 1_792_890_000)
        let night = try ScheduleTests.schedule("30 2 * * *", zone: "Europe/Berlin")
        // 02:30 is left out, and 03:00 follows 01:59.
        #expect(ScheduleTests.times(night, after: spring - hour, 2) == [spring, spring + 23 * hour + 1_800])
        // 02:30 comes twice, and then at the same time of day.
        #expect(
            ScheduleTests.times(night, after: autumn - 2 * hour, 2) == [
                autumn - 1_800, autumn + 24 * hour + 1_800,
            ])
        let hourly = try ScheduleTests.schedule("CRON_TZ=Europe/Berlin 30 * * * *")
        for change in [spring, autumn] {
            #expect(
                ScheduleTests.times(hourly, after: change - 2 * hour)
                    == (0..<4).map { change + ($0 - 2) * hour + 1_800 })
        }
    }

    @Test(
        "an invalid schedule is refused with a fix",
        arguments: [
            ("0 3 * *", "has 4 fields", "minute, hour, day"), ("10 0 3 * * *", "6 fields", "@every 10s"),
            ("*/90 * * * *", "only 60", "@every 90m"),
            ("60 * * * *", "\"60\" is not a valid minute", "0 to 59"),
            ("0 3 L * *", "\"L\" is not a valid day", "1 to 31"), ("0 22-2 * * *", "reversed", "22-23,0-2"),
            ("0 0 31 2 *", "never matches", "a day that exists in that month"),
            ("@reboot", "unsupported schedule", "restart: never"), ("@every 1ms", "too short", "@every 1s"),
            ("* * * * funday", "day of the week", "mon"), ("overlap=maybe", "unknown overlap", "replace"),
            ("zone=Berlin time", "not a valid time zone", "Europe/Berlin"),
            ("when=now", "no key when", "at:"),
        ])
    func refused(text: String, what: String, fix: String) throws {
        var schedule = Schedule()
        let error = try #require(throws: ConfigurationError.self) { try schedule.parseSetting(text) }
        #expect(error.what.contains(what) && error.fix.contains(fix), "\(error)")
    }

    @Test("times that passed are made up for once, unless they are too long ago")
    func missed() throws {
        var schedule = try ScheduleTests.schedule("0 3 * * *")
        let day: Int64 = 86_400
        let last = WallTime(seconds: 3 * 3_600)
        let morning = WallTime(seconds: 5 * day + 4 * 3_600)
        #expect(schedule.isDue(since: last, at: morning, ScheduleTests.berlin))
        #expect(!schedule.isDue(since: last, at: WallTime(seconds: day), ScheduleTests.berlin))
        schedule.lateness = .seconds(1_800)
        #expect(!schedule.isDue(since: last, at: morning, ScheduleTests.berlin))
        schedule.lateness = .seconds(3_601)
        #expect(schedule.isDue(since: last, at: morning, ScheduleTests.berlin))
    }

    @Test("no damage to a schedule ends its reader, and what is read is written the same")
    func mutations() throws {
        let seeds = [
            "*/5 0-4,7 1 jan-mar 5", "@every 90s", "zone=Asia/Tokyo", "late=1h",
            "CRON_TZ=UTC 0 3 * * sat-sun",
        ]
        let property: Mutations.Property = (
            "schedule",
            { bytes in
                var schedule = Schedule()
                guard (try? schedule.parseSetting(String(decoding: bytes, as: UTF8.self))) != nil else {
                    return
                }
                precondition((try? Schedule(schedule.item)) == schedule)
                _ = schedule.nextStartTime(after: WallTime(seconds: 0), zoneOffset: ScheduleTests.berlin)
            }
        )
        try Mutations.check("schedule", of: [property], from: seeds.map { Array($0.utf8) }, rounds: 1_000)
    }
}
