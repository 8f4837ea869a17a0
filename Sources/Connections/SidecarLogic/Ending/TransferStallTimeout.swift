import Identity
import Primitives

/// Decides when to stop waiting for a transfer: after a period without progress, or at an overall limit.
package struct TransferStallTimeout: Sendable {
    package enum Expiry: Hashable, Sendable {
        case stalled
        case limitReached
    }

    private let stall: MonotonicTime.Duration
    private let limit: MonotonicTime
    private var progressAt: MonotonicTime
    private var mark: Int?

    package init(stall: MonotonicTime.Duration, limit: MonotonicTime.Duration, at now: MonotonicTime) {
        self.stall = stall
        self.limit = now + limit
        progressAt = now
    }

    /// Returns the deadline for delivering the data that precedes a reset. The deadline is short, because a blocked writer may be
    /// waiting for the reset.
    package static func forDataBeforeReset(at now: MonotonicTime) -> TransferStallTimeout {
        TransferStallTimeout(stall: Limits.resetStallTimeout, limit: Limits.resetTimeout, at: now)
    }

    /// Returns why the wait has expired, or nil if it may continue.
    ///
    /// - Parameter mark: any measure of the remaining work. A change counts as progress.
    package mutating func checkExpiry(remainingWork mark: Int, at now: MonotonicTime) -> Expiry? {
        if mark != self.mark {
            self.mark = mark
            progressAt = now
        }
        if now >= limit { return .limitReached }
        return now - progressAt >= stall ? .stalled : nil
    }

    /// Returns the delay until the next check, which grows while there is no progress.
    package func nextCheckDelay(at now: MonotonicTime) -> MonotonicTime.Duration {
        let tenth = MonotonicTime.Duration(nanoseconds: (now - progressAt).nanoseconds / 10)
        return min(max(tenth, .milliseconds(2)), .milliseconds(100))
    }
}

extension Limits {
    /// Before a connection is reset, its remaining data is delivered. If delivery stalls for this long, the reset is sent anyway.
    /// `resetTimeout` limits the total time.
    package static let resetStallTimeout = MonotonicTime.Duration.seconds(1)
    package static let resetTimeout = MonotonicTime.Duration.seconds(30)
    /// How long to wait for the message that says how a connection ended. The sidecar and user-space stack send it before closing
    /// the socket, so this normally expires only if it is lost.
    package static let endAnnouncementTimeout = MonotonicTime.Duration.seconds(5)
    /// How long a complete stream whose sender has exited waits for a stalled reader. This is about as long as the kernel would wait.
    package static let orphanStallTimeout = MonotonicTime.Duration.seconds(300)
    /// How long delivery may stall after the program's exit before its sidecar gives up.
    package static let drainStallTimeout = MonotonicTime.Duration.seconds(60)
    /// The total time allowed for delivering the remaining data after a program has exited, at both the sending and receiving end.
    package static let drainTimeout = MonotonicTime.Duration.seconds(900)
}
