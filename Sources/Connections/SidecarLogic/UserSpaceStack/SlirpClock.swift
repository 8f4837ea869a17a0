// The time that libslirp is told.
//
// Theory of operation
//
//   libslirp counts milliseconds in 32 bits, and takes a UDP socket for expired whose end isn't later than
//   now. When the count begins again, after 49.7 days, sockets would be born expired for some minutes. So its
//   time begins with its process, and leaps over the last minutes of each count: an end is never beyond the
//   count's. It also runs at four fifths of the real speed, by which a silent UDP socket lives for five
//   minutes, as RFC 4787 (REQ-5) recommends, and not for four.

import Primitives

package enum SlirpClock {
    /// libslirp's time at `elapsed` after the process's start, in nanoseconds.
    package static func reading(after elapsed: MonotonicTime.Duration) -> UInt64 {
        let slow = elapsed.nanoseconds / 5 * 4
        // libslirp takes 0 for "never".
        return first + slow + slow / (count - leap) * leap
    }

    /// How long to wait where libslirp wants to be called again after so many of its milliseconds.
    package static func wait(_ milliseconds: UInt32) -> UInt32 {
        milliseconds < .max / 2 ? (milliseconds * 5 + 3) / 4 : milliseconds
    }

    private static let millisecond: UInt64 = 1_000_000
    private static let first = 1_000 * millisecond
    private static let count = (1 << 32) * millisecond
    private static let leap = 600_000 * millisecond
}
