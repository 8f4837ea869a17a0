// The `schedule` key: when a workload is started. Performs no I/O: a time zone's UTC offset is passed in.
//
// Theory of operation
//
//   A local time that occurs twice because clocks are set back triggers once. A time that is skipped because they are set forward
//   triggers at the clock change. Expressions that match every hour follow elapsed time, so neither case affects them.

import Primitives

package struct Schedule: Hashable, Sendable {
    package enum Recurrence: Hashable, Sendable {
        case line(CronExpression)
        case every(MonotonicTime.Duration)
    }

    /// How a scheduled start is handled while the previous run is still active.
    package enum RunOverlapPolicy: String, Sendable, CaseIterable {
        /// The start is skipped.
        case forbid
        /// Another run starts alongside the current one.
        case allow
        /// The current run is stopped first.
        case replace
    }

    /// The schedule as it was written; empty if there is none.
    package private(set) var text = ""
    package private(set) var times: Recurrence?
    /// The time zone, such as `Europe/Berlin`. If nil, the runner uses the workload's inherited `TZ` variable, or else the host's
    /// own zone.
    package var zone: String?
    package var overlap = RunOverlapPolicy.forbid
    /// How late a missed start may still be performed; nil for no limit.
    package var lateness: MonotonicTime.Duration?

    package init() {}

    package var isSet: Bool { times != nil }

    /// Returns a time zone's offset from UTC in seconds, at a moment that is given in seconds since 1970.
    package typealias ZoneOffset = (_ zone: String?, _ moment: Int64) -> Int64

    /// Returns the first scheduled time after `time`, or nil if there is none.
    package func nextStartTime(after time: WallTime, zoneOffset offset: ZoneOffset) -> WallTime? {
        switch times {
        case nil: return nil
        case .every(let duration)?: return time + duration
        case .line(let line)?:
            return Schedule.nextMatchingTime(of: line, after: time.seconds) { offset(zone, $0) }.map {
                WallTime(seconds: $0)
            }
        }
    }

    /// A scheduled start may be this late even if `lateness` specifies a shorter limit.
    private static let moment = MonotonicTime.Duration.seconds(30)

    /// Returns whether a scheduled start time has passed since `last`, and is recent enough that the start may still be performed.
    package func isDue(since last: WallTime, at now: WallTime, _ offset: ZoneOffset) -> Bool {
        let begin = lateness.map { max(last, now - max($0, Schedule.moment)) } ?? last
        return nextStartTime(after: begin, zoneOffset: offset).map { $0 <= now } ?? false
    }
}

// MARK: - Times of day

extension Schedule {
    private static let day: Int64 = 86_400
    /// The largest amount by which a time zone's clocks are set forward or back, in seconds. Zones that move across the date line
    /// are the exception.
    private static let change: Int64 = 3 * 3_600

    private static func nextMatchingTime(
        of line: CronExpression, after time: Int64, utcOffset offset: (Int64) -> Int64
    ) -> Int64? {
        let ahead = offset(time)
        let local = time + ahead
        let today = (local >= 0 ? local : local - day + 1) / day
        for date in today - 1..<today + 366 * 9 where line.includes(day: date) {
            var found: Int64?
            for minute in 0..<Int64(1_440) where line.includes(hour: minute / 60, minute: minute % 60) {
                let place = date * day + minute * 60
                if place - ahead < time - change { continue }
                if let found, place - ahead > found + change { break }
                for moment in utcTimes(forLocalTime: place, isHourly: line.isHourly, utcOffset: offset)
                where moment > time {
                    found = min(found ?? moment, moment)
                }
            }
            if let found { return found }
        }
        return nil
    }

    /// Returns the UTC times at which local clocks show the local time `place`. All times are in seconds since 1970. Unless
    /// `isHourly` is true, a local time that occurs twice yields only its first occurrence, and a local time that clocks skip
    /// yields the moment of the clock change.
    private static func utcTimes(
        forLocalTime place: Int64, isHourly: Bool, utcOffset offset: (Int64) -> Int64
    ) -> [Int64] {
        let before = offset(place - day)
        let after = offset(place + day)
        guard before != after else { return [place - before] }
        let found = [place - before, place - after].filter { $0 + offset($0) == place }
        if isHourly { return found }
        if let first = found.min() { return [first] }
        var low = place - after
        var high = place - before
        while high - low > 1 {
            let middle = low + (high - low) / 2
            if offset(middle) == before { low = middle } else { high = middle }
        }
        return [high]
    }
}

// MARK: - Parsing and printing

extension Schedule {
    /// Parses one value of a schedule's config key: `*/5 * * * *` alone, or `at=…`, `zone=…`, `overlap=…`, `late=…`.
    ///
    /// - Parameter key: the config key's name. Only `schedule` supports `overlap`.
    package mutating func parseSetting(_ given: String, forKey key: String = "schedule")
        throws(ConfigurationError)
    {
        // Replace the no-break spaces and dashes that word processors insert.
        let text = String(given.map { $0 == "\u{A0}" ? " " : $0 == "–" ? "-" : $0 })
        let parts = text.split(separator: "=", maxSplits: 1).map(String.init)
        guard parts.count == 2 else { return try parseRecurrence(text) }
        switch parts[0].lowercased().filter({ $0 != "-" && $0 != "_" }) {
        case "at", "cron", "schedule": try parseRecurrence(parts[1])
        // Accept a time zone in front of the expression, as some cron implementations do.
        case "crontz", "tz":
            let words = parts[1].split(separator: " ", maxSplits: 1).map(String.init)
            zone = try ConfigurationGrammar.validateTimeZoneName(words[0])
            if words.count == 2 { try parseRecurrence(words[1]) }
        case "zone", "timezone": zone = try ConfigurationGrammar.validateTimeZoneName(parts[1])
        case "overlap" where key == "schedule":
            guard let overlap = RunOverlapPolicy(rawValue: parts[1].lowercased()) else {
                throw ConfigurationError(
                    "unknown overlap value \(parts[1])", fix: "use forbid, allow or replace")
            }
            self.overlap = overlap
        case "late": lateness = try ConfigurationGrammar.parseDuration(parts[1])
        default:
            throw ConfigurationError(
                "\(key) has no key \(parts[0])",
                fix:
                    "write {at: \"0 3 * * *\", zone: Europe/Berlin\(key == "schedule" ? ", overlap: forbid" : "")}"
            )
        }
    }

    private mutating func parseRecurrence(_ text: String) throws(ConfigurationError) {
        if ["none", ""].contains(text.lowercased()) {
            self.text = ""
            times = nil
            return
        }
        let every = "@every"
        if text.lowercased().hasPrefix(every) {
            let duration = try ConfigurationGrammar.parseDuration(
                String(text.dropFirst(every.count).drop { $0 == " " }))
            guard duration >= .seconds(1) else {
                throw ConfigurationError(
                    "the interval of \(text) is too short", fix: "write @every 1s, or more")
            }
            times = .every(duration)
        } else {
            times = .line(try CronExpression(parsing: text))
        }
        self.text = text
    }

    /// The schedule as written in a config file.
    var value: ConfigurationValue {
        var fields: [(name: String, value: ConfigurationValue)] = [("at", .text(text))]
        if let zone { fields.append(("zone", .text(zone))) }
        if overlap != .forbid { fields.append(("overlap", .text(overlap.rawValue))) }
        if let lateness { fields.append(("late", .text(ConfigurationGrammar.formatDuration(lateness)))) }
        guard isSet || fields.count > 1 else { return .text("none") }
        return fields.count == 1 ? .text(text) : .fields(fields)
    }
}

extension ConfigurationGrammar {
    /// Checks the syntax of a name such as `Europe/Berlin`. Only the host knows whether the zone exists.
    package static func validateTimeZoneName(_ text: String) throws(ConfigurationError) -> String {
        let parts = text.split(separator: "/", omittingEmptySubsequences: false)
        let isName = parts.allSatisfy { part in
            !part.isEmpty && part.utf8.count <= 32
                && part.utf8.allSatisfy { NetworkAddressSyntax.isAlphanumeric($0) || "_+-".utf8.contains($0) }
        }
        guard isName, parts.count <= 3 else {
            throw ConfigurationError(
                "\"\(text)\" is not a valid time zone", fix: "write a name such as Europe/Berlin, or UTC")
        }
        return text
    }
}

// MARK: - Encoding

extension Schedule {
    package var item: CBOR {
        .array([
            .text(text), zone.map { .text($0) } ?? .null, .text(overlap.rawValue),
            lateness.map { .unsigned($0.milliseconds) } ?? .null,
        ])
    }

    package init(_ item: CBOR) throws(CBORError) {
        let fields = try CBORFields(array: item, of: "schedule", atLeast: 4)
        do {
            try parseRecurrence(fields.text(0))
            zone = try fields[1]?.asText.map(ConfigurationGrammar.validateTimeZoneName)
        } catch { throw fields.invalidFieldError() }
        overlap = try fields.enumCase(2)
        if fields[3]?.asUnsigned != nil {
            lateness = try fields.duration(3, maximum: Limits.healthDurationMaximum)
        }
    }
}
