import Primitives

/// A hybrid logical timestamp: milliseconds since 1970 in the upper bits, and in the lower 16 bits a counter of changes within
/// one millisecond.
///
/// (Kulkarni et al., "Logical physical clocks", 2014.)
package struct HybridTime: Hashable, Comparable, Sendable {
    package let raw: UInt64

    package init(raw: UInt64) { self.raw = raw }

    package init(_ wall: WallTime) {
        raw = UInt64(max(0, min(wall.milliseconds, HybridTime.millisecondsMaximum))) << 16
    }

    static let millisecondsMaximum: Int64 = 1 << 47

    package var milliseconds: Int64 { Int64(raw >> 16) }

    package static func < (left: HybridTime, right: HybridTime) -> Bool { left.raw < right.raw }
}

package enum ClockError: Error, Equatable, Sendable {
    /// Another replica's time is ahead of the local clock by more than the allowed skew.
    case ahead(milliseconds: Int64, bound: Int64)
}

/// A clock that never goes backwards, and whose new timestamps are later than every change that it has seen.
package struct HybridLogicalClock: Sendable {
    package private(set) var latest = HybridTime(raw: 0)

    package init() {}

    /// Returns a timestamp for a local change, which is later than all earlier ones.
    package mutating func tick(_ wall: WallTime) -> HybridTime {
        let physical = HybridTime(wall)
        latest = physical > latest ? physical : HybridTime(raw: latest.raw &+ 1)
        return latest
    }

    /// Advances the clock to another replica's timestamp. Throws if that would move the clock more than `Limits.replicaClockSkew`
    /// ahead of `wall`, because it would pull local timestamps into the future.
    package mutating func observe(_ time: HybridTime, _ wall: WallTime) throws(ClockError) {
        let ahead = time.milliseconds - HybridTime(wall).milliseconds
        let bound = Int64(Limits.replicaClockSkew.milliseconds)
        guard ahead <= bound || time <= latest else { throw .ahead(milliseconds: ahead, bound: bound) }
        latest = max(latest, time)
    }

    /// Advances the clock to a timestamp that was seen before the last restart.
    package mutating func restore(_ time: HybridTime) { latest = max(latest, time) }
}
