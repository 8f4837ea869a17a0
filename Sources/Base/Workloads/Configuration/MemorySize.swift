// Parses amounts of memory in the notations of Docker, Kubernetes and Redis.

import Primitives

extension ConfigurationGrammar {
    /// Parses the state store's memory limit in bytes: `268435456`, `256MiB`, `256MB`, `256m` or `0.25 GiB`.
    ///
    /// Units follow Docker: they are powers of 1,024, in any letter case, with or without `i` and `b`. (Redis reads `mb` the same
    /// way, but `m` alone as a million.)
    package static func parseStateMemoryLimit(_ text: String) throws(ConfigurationError) -> UInt64 {
        let fix = "use a size of at least 1MiB, such as 256MiB"
        guard let bytes = parseByteCount(text) else {
            throw ConfigurationError("\"\(text)\" is not a valid memory size", fix: fix)
        }
        guard bytes >= Double(Limits.stateMemoryMinimum) else {
            throw ConfigurationError("\"\(text)\" is too little memory for the state store", fix: fix)
        }
        guard bytes <= Double(Limits.stateMemoryMaximum) else {
            throw ConfigurationError(
                "\"\(text)\" is too much memory for the state store",
                fix: "write at most \(Limits.stateMemoryMaximum >> 40)TiB")
        }
        return UInt64(bytes)
    }

    /// Parses a number of bytes with an optional unit. Returns nil if the text is invalid.
    package static func parseByteCount(_ text: String) -> Double? {
        let isDigit = { (byte: UInt8) in (UInt8(ascii: "0")...UInt8(ascii: "9")).contains(byte) }
        let number = text.utf8.prefix { isDigit($0) || $0 == UInt8(ascii: ".") }
        guard let first = number.first, let last = number.last, isDigit(first), isDigit(last),
            let count = Double(Substring(number))
        else { return nil }
        var unit = text.dropFirst(number.count).lowercased()
        // Allow one space, as in "256 MB".
        if unit.utf8.count > 1, unit.hasPrefix(" ") { unit.removeFirst() }
        let shifts: [(unit: String, shift: UInt64)] = [("k", 10), ("m", 20), ("g", 30), ("t", 40)]
        if unit.isEmpty || unit == "b" { return count }
        for (name, shift) in shifts where [name, name + "b", name + "i", name + "ib"].contains(unit) {
            return count * Double(UInt64(1) << shift)
        }
        return nil
    }
}

extension Limits {
    /// The extra time that a workload's launcher may take to exit while the workload's state store finishes a large change.
    package static let stateClosingDuration = MonotonicTime.Duration.seconds(60)
    /// The bounds of a state store's memory limit, in bytes.
    package static let stateMemoryMinimum: UInt64 = 1 << 20
    package static let stateMemoryMaximum: UInt64 = 1 << 60
}
