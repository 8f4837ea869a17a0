// Time types for the core logic, which receives the time as an argument and never reads a clock.

/// A time in nanoseconds on a clock that never jumps: normally CLOCK_BOOTTIME in real processes, and virtual time in the simulator.
///
/// `@usableFromInline` lets generic code in other modules, such as `TimerQueue`, inline the comparisons.
@usableFromInline package struct MonotonicTime: Hashable, Comparable, Sendable {
    @usableFromInline package var nanoseconds: UInt64

    @inlinable package init(nanoseconds: UInt64) { self.nanoseconds = nanoseconds }

    @inlinable package static func < (left: MonotonicTime, right: MonotonicTime) -> Bool {
        left.nanoseconds < right.nanoseconds
    }

    @inlinable package static func + (time: MonotonicTime, duration: Duration) -> MonotonicTime {
        MonotonicTime(nanoseconds: time.nanoseconds &+ duration.nanoseconds)
    }

    /// The duration from `earlier` to `later`; zero if they are reversed.
    @inlinable package static func - (later: MonotonicTime, earlier: MonotonicTime) -> Duration {
        Duration(nanoseconds: later > earlier ? later.nanoseconds - earlier.nanoseconds : 0)
    }

    /// A length of time, never negative.
    @usableFromInline package struct Duration: Hashable, Comparable, Sendable {
        @usableFromInline package var nanoseconds: UInt64
        @inlinable package init(nanoseconds: UInt64) { self.nanoseconds = nanoseconds }
        @inlinable package static func milliseconds(_ count: UInt64) -> Duration {
            Duration(nanoseconds: count * 1_000_000)
        }
        @inlinable package static func seconds(_ count: UInt64) -> Duration {
            Duration(nanoseconds: count * 1_000_000_000)
        }
        @inlinable package static func < (left: Duration, right: Duration) -> Bool {
            left.nanoseconds < right.nanoseconds
        }
        /// Adds two durations, saturating instead of overflowing.
        @inlinable package static func + (left: Duration, right: Duration) -> Duration {
            let (sum, over) = left.nanoseconds.addingReportingOverflow(right.nanoseconds)
            return Duration(nanoseconds: over ? .max : sum)
        }
        @inlinable package static func * (duration: Duration, factor: UInt64) -> Duration {
            Duration(nanoseconds: duration.nanoseconds * factor)
        }
        @inlinable package static func / (duration: Duration, divisor: UInt64) -> Duration {
            Duration(nanoseconds: duration.nanoseconds / divisor)
        }
        @inlinable package var milliseconds: UInt64 { nanoseconds / 1_000_000 }
        @inlinable package var seconds: Double { Double(nanoseconds) / 1e9 }
    }
}

extension MonotonicTime? {
    /// Returns the earlier of two times, treating nil as later than any time.
    @inlinable package static func earlier(_ one: MonotonicTime?, _ other: MonotonicTime?) -> MonotonicTime? {
        guard let one, let other else { return one ?? other }
        return min(one, other)
    }
}

/// A wall-clock time in milliseconds since 1970-01-01 UTC, as used in certificates and records. This clock may jump.
package struct WallTime: Hashable, Comparable, Sendable {
    package var milliseconds: Int64

    @inlinable package init(milliseconds: Int64) { self.milliseconds = milliseconds }
    @inlinable package init(seconds: Int64) { milliseconds = seconds * 1000 }

    @inlinable package var seconds: Int64 { milliseconds / 1000 }

    /// Adds a duration to a time, saturating instead of overflowing.
    @inlinable package static func + (time: WallTime, duration: MonotonicTime.Duration) -> WallTime {
        let (sum, over) = time.milliseconds.addingReportingOverflow(Int64(duration.milliseconds))
        return WallTime(milliseconds: over ? .max : sum)
    }

    @inlinable package static func - (time: WallTime, duration: MonotonicTime.Duration) -> WallTime {
        let (difference, over) = time.milliseconds.subtractingReportingOverflow(Int64(duration.milliseconds))
        return WallTime(milliseconds: over ? .min : difference)
    }

    @inlinable package static func < (left: WallTime, right: WallTime) -> Bool {
        left.milliseconds < right.milliseconds
    }
}

/// The monotonic and wall-clock times, read together for one input event.
package struct Now: Hashable, Sendable {
    package var monotonic: MonotonicTime
    package var wall: WallTime

    @inlinable package init(monotonic: MonotonicTime, wall: WallTime) {
        self.monotonic = monotonic
        self.wall = wall
    }
}
