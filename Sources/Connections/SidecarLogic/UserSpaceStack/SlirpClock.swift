// The clock that is presented to libslirp.
//
// Theory of operation
//
//   libslirp counts milliseconds in 32 bits, and treats a UDP socket as expired if its expiry time is not later
//   than now. Near the wraparound, after 49.7 days, new sockets would be expired from the start for some minutes.
//   This clock therefore starts with the process and skips the last minutes before each wraparound, so that no
//   expiry time wraps. It also runs at four fifths of real speed, so that an idle UDP socket lasts five minutes,
//   as RFC 4787 (REQ-5) recommends, instead of four.

import Primitives

package enum SlirpClock {
    /// Returns libslirp's time, in nanoseconds, at `elapsed` after the start of the process.
    package static func slirpNanoseconds(afterElapsed elapsed: MonotonicTime.Duration) -> UInt64 {
        let slow = elapsed.nanoseconds / 5 * 4
        // Add `first` so that the clock doesn't start at 0, which libslirp treats as "never".
        return first + slow + slow / (count - leap) * leap
    }

    /// Converts a timeout in libslirp's slowed milliseconds to real milliseconds.
    package static func realMilliseconds(fromSlirpMilliseconds milliseconds: UInt32) -> UInt32 {
        milliseconds < .max / 2 ? (milliseconds * 5 + 3) / 4 : milliseconds
    }

    private static let millisecond: UInt64 = 1_000_000
    private static let first = 1_000 * millisecond
    private static let count = (1 << 32) * millisecond
    private static let leap = 600_000 * millisecond
}
