extension WallTime {
    /// The time in the format `2026-03-01T12:34:56.789Z` (RFC 3339 §5.6). Times outside the years 0–9999 are clamped to that range.
    package var rfc3339: String {
        String(unsafeUninitializedCapacity: WallTime.rfc3339ByteCount, initializingUTF8With: writeRFC3339)
    }

    package static var rfc3339ByteCount: Int { 24 }

    /// Writes the bytes of `rfc3339`, and returns their number.
    package func writeRFC3339(into text: UnsafeMutableBufferPointer<UInt8>) -> Int {
        let earliest: Int64 = -62_167_219_200_000
        let latest: Int64 = 253_402_300_799_999
        let clamped = min(max(milliseconds, earliest), latest)
        let (days, ofDay) = WallTime.floorDivide(clamped, 86_400_000)
        let (year, month, day) = WallTime.civilDate(daysSinceEpoch: days)
        let seconds = ofDay / 1000
        var count = 0
        func appendField(_ number: Int64, digits: Int, _ mark: UInt8) {
            count = number.magnitude.writeDecimalDigits(into: text, at: count, width: digits) + 1
            text[count - 1] = mark
        }
        appendField(year, digits: 4, UInt8(ascii: "-"))
        appendField(month, digits: 2, UInt8(ascii: "-"))
        appendField(day, digits: 2, UInt8(ascii: "T"))
        appendField(seconds / 3600, digits: 2, UInt8(ascii: ":"))
        appendField(seconds / 60 % 60, digits: 2, UInt8(ascii: ":"))
        appendField(seconds % 60, digits: 2, UInt8(ascii: "."))
        appendField(ofDay % 1000, digits: 3, UInt8(ascii: "Z"))
        return count
    }

    /// Returns the proleptic Gregorian date of a day counted from 1970-01-01. The algorithm starts years in March, so that the
    /// leap day comes last, and uses 400-year eras, which always have 146,097 days.
    package static func civilDate(daysSinceEpoch days: Int64) -> (year: Int64, month: Int64, day: Int64) {
        let (era, dayOfEra) = floorDivide(days + 719_468, 146_097)
        let yearOfEra =
            (dayOfEra - dayOfEra / 1460 + dayOfEra / 36_524 - dayOfEra / 146_096) / 365
        let dayOfYear = dayOfEra - (365 * yearOfEra + yearOfEra / 4 - yearOfEra / 100)
        let monthFromMarch = (5 * dayOfYear + 2) / 153
        let day = dayOfYear - (153 * monthFromMarch + 2) / 5 + 1
        let month = monthFromMarch < 10 ? monthFromMarch + 3 : monthFromMarch - 9
        return (yearOfEra + era * 400 + (month <= 2 ? 1 : 0), month, day)
    }

    private static func floorDivide(_ value: Int64, _ divisor: Int64) -> (Int64, Int64) {
        let (quotient, remainder) = value.quotientAndRemainder(dividingBy: divisor)
        return remainder < 0 ? (quotient - 1, remainder + divisor) : (quotient, remainder)
    }
}

extension WallTime {
    /// Parses an RFC 3339 time in UTC (`2026-01-31T12:00:00.123Z`) into seconds since 1970, ignoring any fraction. Returns nil if
    /// the text can't be parsed.
    package static func seconds(rfc3339 text: String) -> Int? {
        let bytes = Array(text.utf8)
        guard bytes.count >= 20, bytes.last == UInt8(ascii: "Z"), bytes[4] == UInt8(ascii: "-"),
            bytes[7] == UInt8(ascii: "-"), bytes[10] == UInt8(ascii: "T")
        else { return nil }
        func parseNonNegativeInteger(_ range: Range<Int>) -> Int? {
            Int(String(decoding: bytes[range], as: UTF8.self)).flatMap { $0 >= 0 ? $0 : nil }
        }
        guard let year = parseNonNegativeInteger(0..<4), let month = parseNonNegativeInteger(5..<7),
            let day = parseNonNegativeInteger(8..<10),
            let hour = parseNonNegativeInteger(11..<13), let minute = parseNonNegativeInteger(14..<16),
            let second = parseNonNegativeInteger(17..<19),
            (1...12).contains(month), (1...31).contains(day)
        else { return nil }
        // Convert the date to days since 1970, starting years in March so that the leap day comes last.
        let shifted = month > 2 ? year : year - 1
        let dayOfYear = (153 * (month > 2 ? month - 3 : month + 9) + 2) / 5 + day - 1
        let days = shifted * 365 + shifted / 4 - shifted / 100 + shifted / 400 + dayOfYear - 719_468
        return days * 86_400 + hour * 3600 + minute * 60 + second
    }

    /// Parses a time in the sidecars' format, `2026-01-31T12:00:00.123Z` with exactly three fractional digits, into milliseconds
    /// since 1970.
    package static func milliseconds(rfc3339 text: String) -> Int? {
        let bytes = Array(text.utf8)
        guard bytes.count == 24, bytes[19] == UInt8(ascii: "."), let seconds = seconds(rfc3339: text),
            bytes[20..<23].allSatisfy({ (UInt8(ascii: "0")...UInt8(ascii: "9")).contains($0) }),
            let fraction = Int(String(decoding: bytes[20..<23], as: UTF8.self))
        else { return nil }
        return seconds * 1000 + fraction
    }

    /// Formats seconds since 1970 without a fraction: `2026-01-31T12:00:00Z`.
    package static func rfc3339(seconds: Int) -> String {
        let bounded: Int64 = Int64(min(max(seconds, -(1 << 40)), 1 << 40))
        return WallTime(seconds: bounded).rfc3339.prefix(19) + "Z"
    }
}
