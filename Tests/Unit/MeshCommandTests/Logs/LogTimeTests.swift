import ArgumentParser
import Primitives
import SeededInput
import Testing

@testable import MeshCommand

@Suite("The times of --since and --until")
struct LogTimeTests {
    private static let now = WallTime(milliseconds: 1_772_368_200_250)

    private static let cases: [(String, String)] = [
        ("1h30m", "11:00:00.250"), ("500ms", "12:29:59.750"), ("1772368200", "12:30:00.000"),
        ("2026-03-01", "00:00:00.000"), ("2026-03-01T12:30", "12:30:00.000"),
        ("2026-03-01T12:30:01.125Z", "12:30:01.125"), ("2026-03-01T12:30:01.123456789Z", "12:30:01.000"),
        ("2026-03-01T12:30:00+02:00", "10:30:00.000"), ("2026-02-28T23:00:00-0330", "02:30:00.000"),
    ]

    @Test("durations, Unix times and dates with a zone are converted to UTC", arguments: cases)
    func converts(text: String, time: String) throws {
        #expect(try LogTime.timestampPrefix(text, now: Self.now) == "2026-03-01T" + time)
    }

    @Test(
        "other values are refused",
        arguments: ["", "today", "2026-13-01", "2026-03-01T1", "2026-03-01T12:30:00+2"])
    func refuses(text: String) {
        #expect(throws: ValidationError.self) { try LogTime.timestampPrefix(text, now: Self.now) }
    }

    @Test("no value crashes the parser")
    func mutations() throws {
        let check: @Sendable ([UInt8]) -> Void = { bytes in
            let text = LogTime.convertingLocalTimeToUTC(String(decoding: bytes, as: UTF8.self))
            #expect((try? LogTime.timestampPrefix(text, now: Self.now))?.count ?? 23 == 23)
        }
        try Mutations.check(
            "log-time", of: [("log-time", check)], from: Self.cases.map { Array($0.0.utf8) }, rounds: 500)
    }
}
