// Parses command arguments, with the same error messages as Redis.

import Primitives

extension Keyspace {
    func integerArgument(_ index: Int) throws(RedisError) -> Int64 {
        guard let value = arguments[index].integer else { throw .notInteger }
        return value
    }

    func integerArgument(_ index: Int, in range: ClosedRange<Int64>) throws(RedisError) -> Int64 {
        let value = try integerArgument(index)
        guard range.contains(value) else {
            throw RedisError(
                "value is out of range, value must between \(range.lowerBound) and \(range.upperBound)")
        }
        return value
    }

    func nonNegativeArgument(_ index: Int) throws(RedisError) -> Int64 {
        guard let value = arguments[index].integer, value >= 0 else { throw .notPositive }
        return value
    }

    /// Parses argument `index` as an integer of at least `least`, or throws `error`.
    func countArgument(_ index: Int, atLeast least: Int64, or error: String) throws(RedisError) -> Int {
        guard let value = arguments[index].integer, value >= least else { throw RedisError(error) }
        return Int(value)
    }

    func doubleArgument(_ index: Int, or error: RedisError = .notFloat) throws(RedisError) -> Double {
        guard let value = arguments[index].double else { throw error }
        return value
    }

    func databaseArgument(_ index: Int) throws(RedisError) -> Int {
        let number = try integerArgument(index, in: Int64(Int32.min)...Int64(Int32.max))
        guard number >= 0, number < Limits.stateDatabases else { throw .badDatabase }
        return Int(number)
    }

    /// Parses the timeout of a blocking command, which is given in seconds, and returns it in milliseconds.
    func timeoutArgument(_ index: Int) throws(RedisError) -> Int64 {
        guard let seconds = ExtendedDouble(arguments[index]) else {
            throw RedisError("timeout is not a float or out of range")
        }
        let milliseconds = seconds.milliseconds
        guard milliseconds >= 0, milliseconds < 9.2e18 else { throw RedisError("timeout is negative") }
        return Int64(milliseconds.rounded(.up))
    }

    /// Converts inclusive Redis indices, where negative ones count from the end, into a range within `0..<count`. Returns nil if
    /// the range is empty.
    static func clampedRange(_ start: Int64, _ end: Int64, count: Int) -> Range<Int>? {
        var start = start
        var end = end
        let count = Int64(count)
        if start < 0 { start = max(start &+ count, 0) }
        if end < 0 { end = end &+ count }
        guard start <= end, start < count, end >= 0 else { return nil }
        return Int(start)..<Int(min(end, count - 1)) + 1
    }
}

extension ExtendedDouble {
    var milliseconds: Double { multipliedAsDouble(by: 1000) }
}
