import Primitives

/// A hybrid logical timestamp: milliseconds since 1970 in the upper bits, and in the lower 16 bits a counter of changes within
/// one millisecond.
///
/// (Kulkarni et al., "Logical physical clocks", 2014.)
package struct HybridTimestamp: Hashable, Comparable, Sendable {
    package let raw: UInt64

    package init(raw: UInt64) { self.raw = raw }

    package init(_ wall: WallTime) {
        raw = UInt64(max(0, min(wall.milliseconds, HybridTimestamp.millisecondsMaximum))) << 16
    }

    static let millisecondsMaximum: Int64 = 1 << 47

    package var milliseconds: Int64 { Int64(raw >> 16) }

    package static func < (left: HybridTimestamp, right: HybridTimestamp) -> Bool { left.raw < right.raw }
}

package enum ClockSkewError: Error, Equatable, Sendable {
    /// Another replica's time is ahead of the local clock by more than the allowed skew.
    case ahead(milliseconds: Int64, bound: Int64)
}

/// A clock that never goes backwards, and whose new timestamps are later than every change that it has seen.
package struct HybridLogicalClock: Sendable {
    package private(set) var latest = HybridTimestamp(raw: 0)

    package init() {}

    /// Returns a timestamp for a local change, which is later than all earlier ones.
    package mutating func nextTimestamp(at wall: WallTime) -> HybridTimestamp {
        let physical = HybridTimestamp(wall)
        latest = physical > latest ? physical : HybridTimestamp(raw: latest.raw &+ 1)
        return latest
    }

    /// Advances the clock to another replica's timestamp. Throws if that would move the clock more than `Limits.replicaClockSkew`
    /// ahead of `wall`, because it would pull local timestamps into the future.
    package mutating func observeRemoteTimestamp(_ time: HybridTimestamp, at wall: WallTime)
        throws(ClockSkewError)
    {
        let ahead = time.milliseconds - HybridTimestamp(wall).milliseconds
        let bound = Int64(Limits.replicaClockSkew.milliseconds)
        guard ahead <= bound || time <= latest else { throw .ahead(milliseconds: ahead, bound: bound) }
        latest = max(latest, time)
    }

    /// Advances the clock to a timestamp that was seen before the last restart.
    package mutating func restoreTimestamp(_ time: HybridTimestamp) { latest = max(latest, time) }
}
