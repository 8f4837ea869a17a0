import Primitives

/// Decides when the event loop busy-polls briefly before it sleeps.
///
/// Waking an idle processor can take as long as forwarding a small message. While two programs exchange small messages in
/// lockstep, a sidecar alternately waits for its program and for its peer. The sidecar polls if the side that it is waiting for
/// sent its last four replies quickly. Polling stops for bulk transfers, for several busy connections, and when other programs
/// need the processor.
package struct BusyPollingHeuristic {
    package static let duration = MonotonicTime.Duration(nanoseconds: 120_000)
    private static let smallBytes = 4 << 10
    /// A poll that takes this long counts as a stall: the thread lost the processor to a busy program, and sleeping would have
    /// been faster.
    private static let stall = MonotonicTime.Duration.milliseconds(1)
    private static let pauseMaximum = MonotonicTime.Duration.seconds(5)
    /// How many nanoseconds each quick poll adds to `credit`, the time that polls may lose to other programs before polling
    /// pauses. Some loss is tolerated, because it happens even on a quiet host.
    private static let creditPerPoll: UInt64 = 2_000
    private static let creditMaximum: UInt64 = 10_000_000
    /// Selects every second bit of `shortWaits`, the history of the last eight waits. The sidecar waits for its program and its
    /// peer in turn, so the four selected waits were for the same party as the next wait.
    private static let sameSide: UInt8 = 0b1010_1010

    /// A history of recent waits, one bit each with the latest lowest. A set bit marks a short wait.
    private var shortWaits: UInt8 = 0
    private var waitStart = MonotonicTime(nanoseconds: 0)
    private var pauseEnd = MonotonicTime(nanoseconds: 0)
    /// How much more time, in nanoseconds, may be lost to stalled polls before polling is paused.
    private var credit = Self.creditMaximum

    package init() {}

    /// Records the wait that has just finished, at the start of an event loop iteration.
    ///
    /// - Parameter polled: how much of the wait was spent polling.
    package mutating func beginLoopIteration(at now: MonotonicTime, polled: MonotonicTime.Duration) {
        // Allow more time if the thread slept, because the wait then includes the wake-up latency.
        let limit = polled.nanoseconds == 0 ? Self.duration * 3 / 2 : Self.duration
        shortWaits = shortWaits << 1 | (now - waitStart <= limit ? 1 : 0)
        if polled >= Self.stall {
            let paid = min(credit, polled.nanoseconds)
            credit -= paid
            // This poll lost time to another program. Pause polling for 200 times the loss that `credit` didn't cover, so that
            // such losses take half a percent of the time.
            let unpaid = MonotonicTime.Duration(nanoseconds: polled.nanoseconds - paid)
            pauseEnd = now + min(unpaid * 200, Self.pauseMaximum)
        } else if polled.nanoseconds > 0, polled < Self.duration {
            credit = min(credit + Self.creditPerPoll, Self.creditMaximum)
        }
    }

    /// Records the end of an event loop iteration, and returns whether to busy-poll during the next wait.
    package mutating func endIterationAndDecideToPoll(at now: MonotonicTime, sockets: Int, bytesRead: Int)
        -> Bool
    {
        waitStart = now
        if sockets != 1 || !(1...Self.smallBytes).contains(bytesRead) { shortWaits = 0 }
        return shortWaits & Self.sameSide == Self.sameSide && now >= pauseEnd
    }
}
