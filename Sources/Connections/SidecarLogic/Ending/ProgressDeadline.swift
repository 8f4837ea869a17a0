import Identity
import Primitives

/// Decides when to stop waiting for a transfer: after a period without progress, or at an overall limit.
package struct ProgressDeadline: Sendable {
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

    /// The wait for the bytes that precede a reset. It is short because a blocked writer is waiting for the error.
    package static func beforeReset(at now: MonotonicTime) -> ProgressDeadline {
        ProgressDeadline(stall: Limits.resetStallTimeout, limit: Limits.resetTimeout, at: now)
    }

    /// - Parameter mark: any measure of the remaining work. A change counts as progress.
    /// - Returns: nil while the wait may continue.
    package mutating func check(_ mark: Int, at now: MonotonicTime) -> Expiry? {
        if mark != self.mark {
            self.mark = mark
            progressAt = now
        }
        if now >= limit { return .limitReached }
        return now - progressAt >= stall ? .stalled : nil
    }

    /// The time until the next check, which grows while nothing moves.
    package func pause(at now: MonotonicTime) -> MonotonicTime.Duration {
        let tenth = MonotonicTime.Duration(nanoseconds: (now - progressAt).nanoseconds / 10)
        return min(max(tenth, .milliseconds(2)), .milliseconds(100))
    }
}

extension Limits {
    /// A reset waits for the bytes before it until they have stalled this long, and for `resetTimeout` at most.
    package static let resetStallTimeout = MonotonicTime.Duration.seconds(1)
    package static let resetTimeout = MonotonicTime.Duration.seconds(30)
    /// Sidecar and user-space stack announce an end before they close a socket, so only a lost message takes this long.
    package static let endAnnouncementTimeout = MonotonicTime.Duration.seconds(5)
    /// A complete stream whose sender has gone waits this long for a stalled reader, about as long as the kernel would.
    package static let orphanStallTimeout = MonotonicTime.Duration.seconds(300)
    /// After the program's exit, its sidecar delivers bytes until they have stalled this long.
    package static let drainStallTimeout = MonotonicTime.Duration.seconds(60)
    /// The overall limit of a drain, and of a stream whose sender has gone.
    package static let drainTimeout = MonotonicTime.Duration.seconds(900)
}
