// A cron expression: the minutes, hours, days, months and days of the week at which something starts. Performs no I/O.

import Primitives

package struct CronExpression: Hashable, Sendable {
    /// The matching values of each field, as bit masks with one bit per value.
    fileprivate var minutes: UInt64 = 0
    fileprivate var hours: UInt64 = 0
    fileprivate var days: UInt64 = 0
    fileprivate var months: UInt64 = 0
    fileprivate var weekdays: UInt64 = 0
    /// Whether both the day of the month and the day of the week are restricted, in which case a match of either is enough.
    fileprivate var isEitherDay = false

    /// Whether the expression matches every hour. Such a schedule follows elapsed time instead of the time of day.
    var isHourly: Bool { hours == CronField.hour.allValuesMask }

    func includes(hour: Int64, minute: Int64) -> Bool {
        hours >> UInt64(hour) & 1 == 1 && minutes >> UInt64(minute) & 1 == 1
    }

    /// Returns whether the expression matches a date, given as days since 1970-01-01.
    func includes(day: Int64) -> Bool {
        let date = WallTime.civilDate(daysSinceEpoch: day)
        guard months >> UInt64(date.month) & 1 == 1 else { return false }
        // 1 January 1970 was a Thursday.
        let weekday = ((day + 4) % 7 + 7) % 7
        let isDay = days >> UInt64(date.day) & 1 == 1
        let isWeekday = weekdays >> UInt64(weekday) & 1 == 1
        return isEitherDay ? isDay || isWeekday : isDay && isWeekday
    }
}

// MARK: - Parsing

extension CronExpression {
    private static let fix = "write minute, hour, day, month and day of the week: \"0 3 * * mon-fri\""

    private static let named = [
        "@yearly": "0 0 1 1 *", "@annually": "0 0 1 1 *", "@monthly": "0 0 1 * *", "@weekly": "0 0 * * 0",
        "@daily": "0 0 * * *", "@midnight": "0 0 * * *", "@hourly": "0 * * * *",
    ]

    /// Parses a cron expression such as `*/5 * * * *`, or a macro such as `@daily`.
    package init(parsing text: String) throws(ConfigurationError) {
        if text.hasPrefix("@") {
            guard let line = CronExpression.named[text.lowercased()] else {
                throw ConfigurationError(
                    "unsupported schedule \(text)",
                    fix: text.lowercased() == "@reboot"
                        ? "remove schedule and set restart: never, to run once after each boot"
                        : "write @hourly, @daily, @weekly, @monthly, @yearly or @every 10m")
            }
            self = try CronExpression(parsing: line)
            return
        }
        var fields = text.split { $0 == " " || $0 == "\t" }.map(String.init)
        // Accept a leading seconds field of 0, which some tools have.
        if fields.count == 6, fields[0] == "0" { fields.removeFirst() }
        guard fields.count == 5 else {
            throw ConfigurationError(
                "the schedule \"\(text)\" has \(fields.count) field\(fields.count == 1 ? "" : "s") "
                    + "instead of five",
                fix: fields.count == 6 ? "remove the seconds field, or write @every 10s" : CronExpression.fix)
        }
        minutes = try CronField.minute.parseBitMask(fields[0])
        hours = try CronField.hour.parseBitMask(fields[1])
        days = try CronField.day.parseBitMask(fields[2])
        months = try CronField.month.parseBitMask(fields[3])
        weekdays = try CronField.weekday.parseBitMask(fields[4])
        // Fold weekday 7 into 0, because both mean Sunday.
        weekdays = (weekdays | weekdays >> 7) & 0x7F
        isEitherDay = [fields[2], fields[4]].allSatisfy { !$0.hasPrefix("*") && !$0.hasPrefix("?") }
        // Search nine years for a matching date, because leap days may be eight years apart.
        guard (0..<366 * 9).contains(where: { includes(day: $0) }) else {
            throw ConfigurationError(
                "the schedule \"\(text)\" never matches a date", fix: "use a day that exists in that month"
            )
        }
    }
}

/// A single field of a five-field cron expression.
private struct CronField: Sendable {
    let what: String
    let range: ClosedRange<Int>
    /// The names of the field's values, starting at the range's lower bound.
    var names: [String] = []

    static let minute = CronField(what: "minute", range: 0...59)
    static let hour = CronField(what: "hour", range: 0...23)
    static let day = CronField(what: "day", range: 1...31)
    static let month = CronField(
        what: "month", range: 1...12,
        names: [
            "january", "february", "march", "april", "may", "june", "july", "august", "september", "october",
            "november", "december",
        ])
    static let weekday = CronField(
        what: "day of the week", range: 0...7,
        names: ["sunday", "monday", "tuesday", "wednesday", "thursday", "friday", "saturday"])

    var allValuesMask: UInt64 { range.reduce(0) { $0 | 1 << UInt64($1) } }

    /// Parses a field such as `*`, `1-5`, `*/10` or `mon,wed-fri` into a bit mask.
    func parseBitMask(_ text: String) throws(ConfigurationError) -> UInt64 {
        var bits: UInt64 = 0
        for item in text.split(separator: ",", omittingEmptySubsequences: false) {
            let parts = item.split(separator: "/", omittingEmptySubsequences: false).map(String.init)
            guard parts.count <= 2 else { throw invalidValueError(String(item)) }
            var duration = try self.parseValueRange(parts[0])
            var step = 1
            if parts.count == 2 {
                guard let number = Int(parts[1]), number > 0 else { throw invalidValueError(String(item)) }
                guard number <= range.upperBound else {
                    throw ConfigurationError(
                        "the step in \(item) is too large: the \(what) field has only "
                            + "\(range.upperBound + 1 - range.lowerBound) values",
                        fix: what == "minute" ? "write @every \(number)m" : "write a smaller step")
                }
                step = number
                if duration.count == 1 { duration = duration.lowerBound...range.upperBound }
            }
            for value in stride(from: duration.lowerBound, through: duration.upperBound, by: step) {
                bits |= 1 << UInt64(value)
            }
        }
        return bits
    }

    private func parseValueRange(_ text: String) throws(ConfigurationError) -> ClosedRange<Int> {
        // For weekdays, `*` stops at 6, so that Sunday (0 and 7) counts only once.
        if text == "*" || text == "?" {
            return range.lowerBound...min(range.upperBound, allValuesMask == 0xFF ? 6 : 63)
        }
        let ends = text.split(separator: "-", omittingEmptySubsequences: false).map(String.init)
        guard ends.count <= 2, let first = parseValue(ends[0]), var last = parseValue(ends[ends.count - 1])
        else {
            throw invalidValueError(text)
        }
        // Treat Sunday at the end of a range as 7, as in `sat-sun`.
        if range.upperBound == 7, last == 0, first > 0 { last = 7 }
        guard first <= last else {
            throw ConfigurationError(
                "the range \(text) is reversed",
                fix: "write \(ends[0])-\(range.upperBound),\(range.lowerBound)-\(ends[1])")
        }
        return first...last
    }

    private func parseValue(_ text: String) -> Int? {
        if let number = Int(text) { return range.contains(number) ? number : nil }
        guard text.utf8.count >= 3 else { return nil }
        return names.firstIndex { $0.hasPrefix(text.lowercased()) }.map { $0 + range.lowerBound }
    }

    private func invalidValueError(_ text: String) -> ConfigurationError {
        ConfigurationError(
            "\"\(text)\" is not a valid \(what)",
            fix: "write * or \(range.lowerBound) to \(range.upperBound)"
                + (names.isEmpty ? "" : ", or a name such as \(names[1].prefix(3))")
                + "; lists, 1-5 and */5 work, too")
    }
}
