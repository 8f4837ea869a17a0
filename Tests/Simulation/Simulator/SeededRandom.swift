import Primitives

extension SeededRandom {
    package mutating func bytes(_ count: Int) -> [UInt8] {
        (0..<count).map { _ in UInt8(truncatingIfNeeded: next() >> 24) }
    }

    /// True `parts` times in a thousand.
    package mutating func chance(perMille parts: UInt64) -> Bool { next() % 1000 < parts }
}
