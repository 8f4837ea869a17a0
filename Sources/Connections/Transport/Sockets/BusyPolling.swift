import Primitives

/// Decides when the event loop polls for a moment before it sleeps.
///
/// Waking an idle processor can take as long as passing a small message on. While two programs exchange such messages in
/// lockstep, a sidecar waits for its program and for its peer in turns. It polls for the side whose last four answers came quickly.
/// Bulk, many busy connections and a processor that others need all end the polling.
package struct BusyPolling {
    package static let duration = MonotonicTime.Duration(nanoseconds: 120_000)
    private static let smallBytes = 4 << 10
    /// A poll that lasts this long has yielded its processor to a busy program. A sleeper would have been woken at once.
    private static let stall = MonotonicTime.Duration.milliseconds(1)
    private static let pauseMaximum = MonotonicTime.Duration.seconds(5)
    /// A quiet host has rare stalls too. Each quick poll pays for them with a part of the time that it saved.
    private static let creditPerPoll: UInt64 = 2_000
    private static let creditMaximum: UInt64 = 10_000_000
    /// Every second one of the last eight waits.
    private static let sameSide: UInt8 = 0b1010_1010

    /// A bit for each wait, the latest lowest: whether it was short.
    private var shortWaits: UInt8 = 0
    private var waitStart = MonotonicTime(nanoseconds: 0)
    private var pauseEnd = MonotonicTime(nanoseconds: 0)
    /// The nanoseconds of stalls that cause no pause.
    private var credit = Self.creditMaximum

    package init() {}

    /// - Parameter polled: how much of the wait was spent polling.
    package mutating func beginTurn(at now: MonotonicTime, polled: MonotonicTime.Duration) {
        // A sleeper's wait includes its waking.
        let limit = polled.nanoseconds == 0 ? Self.duration * 3 / 2 : Self.duration
        shortWaits = shortWaits << 1 | (now - waitStart <= limit ? 1 : 0)
        if polled >= Self.stall {
            let paid = min(credit, polled.nanoseconds)
            credit -= paid
            // Unpaid stalls then take half a percent of the time.
            let unpaid = MonotonicTime.Duration(nanoseconds: polled.nanoseconds - paid)
            pauseEnd = now + min(unpaid * 200, Self.pauseMaximum)
        } else if polled.nanoseconds > 0, polled < Self.duration {
            credit = min(credit + Self.creditPerPoll, Self.creditMaximum)
        }
    }

    /// - Returns: whether to poll in the next wait.
    package mutating func endTurn(at now: MonotonicTime, sockets: Int, bytesRead: Int) -> Bool {
        waitStart = now
        if sockets != 1 || !(1...Self.smallBytes).contains(bytesRead) { shortWaits = 0 }
        return shortWaits & Self.sameSide == Self.sameSide && now >= pauseEnd
    }
}
