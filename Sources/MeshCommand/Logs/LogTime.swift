// Parses times and durations, such as the values of `--since` and `--until`.

import ArgumentParser
import ConfigFiles
import Glibc
import HostSupport
import Primitives
import Workloads

enum LogTime {
    /// Converts a time, or a duration before `now`, to an RFC 3339 string without the final `Z`, for comparison with log timestamps.
    static func timestampPrefix(_ text: String, now: WallTime) throws(ValidationError) -> String {
        guard let time = parse(text, now: now) else {
            throw ValidationError(
                "\(text) is not a valid time for --since or --until; use 90s, 10m, 2h, 7d, 2026-03-01 or "
                    + "2026-03-01T12:30:00Z"
            )
        }
        return String(WallTime(milliseconds: max(0, time.milliseconds)).rfc3339.dropLast())
    }

    /// Parses a time, or a duration before `now`. A date without a zone is in UTC.
    static func parse(_ text: String, now: WallTime) -> WallTime? {
        if text.count >= 9, let seconds = UInt32(text) { return WallTime(seconds: Int64(seconds)) }
        if let duration = (try? PolicyGrammar.parseDuration(text))
            ?? (try? ConfigurationGrammar.parseDuration(text))
        {
            return WallTime(milliseconds: now.milliseconds - Int64(duration.milliseconds))
        }
        if let milliseconds = WallTime.milliseconds(rfc3339: text) {
            return WallTime(milliseconds: Int64(milliseconds))
        }
        return parseDate(text).map { WallTime(seconds: Int64($0.seconds - ($0.offset ?? 0))) }
    }

    /// Converts a date without a zone from this machine's zone to UTC, as docker does. Other values stay unchanged.
    static func convertingLocalTimeToUTC(_ text: String) -> String {
        guard let (seconds, offset) = parseDate(text), offset == nil else { return text }
        var (time, parts): (time_t, tm) = (seconds, tm())
        gmtime_r(&time, &parts)
        parts.tm_isdst = -1
        return WallTime.rfc3339(seconds: mktime(&parts))
    }

    /// Returns the seconds since 1970 of a date that includes a time zone, or nil for any other text.
    static func seconds(ofDate text: String) -> Int? {
        parseDate(text).flatMap { date in date.offset.map { date.seconds - $0 } }
    }

    /// Parses `2026-03-01`, followed by any part of `T12:30:00`, and by an optional `Z` or `+02:00`.
    ///
    /// - Returns: the date's seconds as if it were in UTC, and the zone's offset in seconds.
    private static func parseDate(_ text: String) -> (seconds: Int, offset: Int?)? {
        let zone: Substring = text.dropFirst("2026-03-01".count).drop { !"Z+-".contains($0) }
        let written: String = String(text.dropLast(zone.count))
        let fraction: Substring = written.dropFirst(19)
        guard
            [10, 13, 16, 19].contains(written.count)
                || fraction.first == "." && fraction.dropFirst().allSatisfy(\.isNumber),
            let seconds = WallTime.seconds(
                rfc3339: written + String("T00:00:00".dropFirst(written.count - 10)) + "Z"),
            // Reject a date such as February 30, which would otherwise roll over into March.
            WallTime.rfc3339(seconds: seconds).hasPrefix(written.prefix(10))
        else { return nil }
        guard !zone.isEmpty, zone != "Z" else { return (seconds, zone.isEmpty ? nil : 0) }
        let digits: Substring = zone.dropFirst().filter { $0 != ":" }[...]
        guard zone.first != "Z", digits.count == 4, let number = UInt16(digits) else { return nil }
        let minutes: Int = Int(number / 100) * 60 + Int(number % 100)
        return (seconds, minutes * (zone.first == "-" ? -60 : 60))
    }
}
