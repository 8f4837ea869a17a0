// Amounts of memory, as people write them for docker, Kubernetes and Redis.

import Primitives

extension ConfigurationGrammar {
    /// A count of bytes: `268435456`, `256MiB`, `256MB`, `256m`, `0.25 GiB`.
    ///
    /// Units are docker's: in any letter case, with or without `i` and `b`, and each 1,024 of the one before.
    /// (`mb` is that in Redis, too; its `m` alone is a million.)
    package static func memory(_ text: String) throws(ConfigurationError) -> UInt64 {
        let fix = "use a size of at least 1MiB, such as 256MiB"
        guard let bytes = bytes(text) else {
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

    /// A count with or without a unit; nil for anything else.
    package static func bytes(_ text: String) -> Double? {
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
    /// How much longer a launch takes to end while its state finishes a large change.
    package static let stateClosingDuration = MonotonicTime.Duration.seconds(60)
    /// The bounds of a state's memory, in bytes.
    package static let stateMemoryMinimum: UInt64 = 1 << 20
    package static let stateMemoryMaximum: UInt64 = 1 << 60
}
