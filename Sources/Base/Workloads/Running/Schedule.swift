// `schedule:`: when a workload is started. Pure: a zone's UTC offset is an argument.
//
// Theory of operation
//
//   A time of day that comes twice, since clocks are set back, counts once; a time that is skipped, since they are set forward,
//   comes at the change. Lines for every hour follow elapsed time, so neither case affects them.

import Primitives

package struct Schedule: Hashable, Sendable {
    package enum Times: Hashable, Sendable {
        case line(CronLine)
        case every(MonotonicTime.Duration)
    }

    /// How a scheduled start is handled while the program still runs.
    package enum Overlap: String, Sendable, CaseIterable {
        /// The start is skipped.
        case forbid
        /// A further run starts beside the current one.
        case allow
        /// The current run is ended first.
        case replace
    }

    /// As it was written; empty where there is none, and the program just runs.
    package private(set) var text = ""
    package private(set) var times: Times?
    /// `Europe/Berlin`; nil for the host's own.
    package var zone: String?
    package var overlap = Overlap.forbid
    /// How late a missed start may be made up for; nil for no limit.
    package var lateness: MonotonicTime.Duration?

    package init() {}

    package var isSet: Bool { times != nil }

    /// Seconds by which a zone's clocks are ahead of UTC at a moment, which is in seconds since 1970.
    package typealias ZoneOffset = (_ zone: String?, _ moment: Int64) -> Int64

    /// The first time after this one; nil where there is none.
    package func next(after time: WallTime, _ offset: ZoneOffset) -> WallTime? {
        switch times {
        case nil: return nil
        case .every(let duration)?: return time + duration
        case .line(let line)?:
            return Schedule.next(line, after: time.seconds) { offset(zone, $0) }.map { WallTime(seconds: $0) }
        }
    }

    /// The delay that is always allowed for a start.
    private static let moment = MonotonicTime.Duration.seconds(30)

    /// Whether a time has come since `last` that is still to be followed.
    package func isDue(since last: WallTime, at now: WallTime, _ offset: ZoneOffset) -> Bool {
        let begin = lateness.map { max(last, now - max($0, Schedule.moment)) } ?? last
        return next(after: begin, offset).map { $0 <= now } ?? false
    }
}

// MARK: - Times of day

extension Schedule {
    private static let day: Int64 = 86_400
    /// The largest clock change, except where a place moves across the date line.
    private static let change: Int64 = 3 * 3_600

    private static func next(
        _ line: CronLine, after time: Int64, _ offset: (Int64) -> Int64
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
                for moment in moments(place, isHourly: line.isHourly, offset) where moment > time {
                    found = min(found ?? moment, moment)
                }
            }
            if let found { return found }
        }
        return nil
    }

    /// When the local clocks show this time. Unless `isHourly`, a repeated time counts once, and a skipped one at the change.
    private static func moments(_ place: Int64, isHourly: Bool, _ offset: (Int64) -> Int64) -> [Int64] {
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

// MARK: - Text

extension Schedule {
    /// Parses one value of the key: `*/5 * * * *` alone, or `at=…`, `zone=…`, `overlap=…`, `late=…`.
    ///
    /// - Parameter key: only `schedule` has `overlap`.
    package mutating func read(_ given: String, of key: String = "schedule") throws(ConfigurationError) {
        // Undo word processors' no-break spaces and dashes.
        let text = String(given.map { $0 == "\u{A0}" ? " " : $0 == "–" ? "-" : $0 })
        let parts = text.split(separator: "=", maxSplits: 1).map(String.init)
        guard parts.count == 2 else { return try take(text) }
        switch parts[0].lowercased().filter({ $0 != "-" && $0 != "_" }) {
        case "at", "cron", "schedule": try take(parts[1])
        // Some crons take the zone in front of the line.
        case "crontz", "tz":
            let words = parts[1].split(separator: " ", maxSplits: 1).map(String.init)
            zone = try ConfigurationGrammar.timeZone(words[0])
            if words.count == 2 { try take(words[1]) }
        case "zone", "timezone": zone = try ConfigurationGrammar.timeZone(parts[1])
        case "overlap" where key == "schedule":
            guard let overlap = Overlap(rawValue: parts[1].lowercased()) else {
                throw ConfigurationError(
                    "unknown overlap value \(parts[1])", fix: "use forbid, allow or replace")
            }
            self.overlap = overlap
        case "late": lateness = try ConfigurationGrammar.duration(parts[1])
        default:
            throw ConfigurationError(
                "\(key) has no key \(parts[0])",
                fix:
                    "write {at: \"0 3 * * *\", zone: Europe/Berlin\(key == "schedule" ? ", overlap: forbid" : "")}"
            )
        }
    }

    private mutating func take(_ text: String) throws(ConfigurationError) {
        if ["none", ""].contains(text.lowercased()) {
            self.text = ""
            times = nil
            return
        }
        let every = "@every"
        if text.lowercased().hasPrefix(every) {
            let duration = try ConfigurationGrammar.duration(
                String(text.dropFirst(every.count).drop { $0 == " " }))
            guard duration >= .seconds(1) else {
                throw ConfigurationError(
                    "the interval of \(text) is too short", fix: "write @every 1s, or more")
            }
            times = .every(duration)
        } else {
            times = .line(try CronLine(parsing: text))
        }
        self.text = text
    }

    /// As a config file has it.
    var value: ConfigurationValue {
        var fields: [(name: String, value: ConfigurationValue)] = [("at", .text(text))]
        if let zone { fields.append(("zone", .text(zone))) }
        if overlap != .forbid { fields.append(("overlap", .text(overlap.rawValue))) }
        if let lateness { fields.append(("late", .text(ConfigurationGrammar.spelling(lateness)))) }
        guard isSet || fields.count > 1 else { return .text("none") }
        return fields.count == 1 ? .text(text) : .fields(fields)
    }
}

extension ConfigurationGrammar {
    /// Checks the syntax of a name such as `Europe/Berlin`. Only the host knows whether the zone exists.
    package static func timeZone(_ text: String) throws(ConfigurationError) -> String {
        let parts = text.split(separator: "/", omittingEmptySubsequences: false)
        let isName = parts.allSatisfy { part in
            !part.isEmpty && part.utf8.count <= 32
                && part.utf8.allSatisfy { NetworkLiteral.isAlphanumeric($0) || "_+-".utf8.contains($0) }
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
            try take(fields.text(0))
            zone = try fields[1]?.asText.map(ConfigurationGrammar.timeZone)
        } catch { throw fields.refusal() }
        overlap = try fields.choice(2)
        if fields[3]?.asUnsigned != nil {
            lateness = try fields.duration(3, maximum: Limits.healthDurationMaximum)
        }
    }
}
