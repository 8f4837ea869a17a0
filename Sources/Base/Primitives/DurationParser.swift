/// Parses durations such as `1m30s`. Docker, systemd and mesh's policies all use this grammar, with different units and limits.
package enum DurationParser {
    /// Returns the duration in milliseconds, or nil if the text isn't a sequence of numbers with units. Spaces are ignored.
    ///
    /// - Parameter units: the milliseconds of each unit, by name. An entry with an empty name allows a number without a unit.
    package static func milliseconds(_ text: String, units: [String: Double]) -> Double? {
        var rest: Substring = text.filter { $0 != " " }[...]
        var total: Double = 0
        repeat {
            let digits: Substring = rest.prefix { $0.isASCII && $0.isNumber || $0 == "." }
            let name: Substring = rest.dropFirst(digits.count).prefix(while: \.isLetter)
            guard let count = Double(digits), let unit = units[String(name)] else { return nil }
            total += count * unit
            rest = rest.dropFirst(digits.count + name.count)
        } while !rest.isEmpty
        return total
    }
}
