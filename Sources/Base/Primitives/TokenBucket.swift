// A rate limit that allows a burst, and then a steady rate.

/// A token bucket, which starts full.
package struct TokenBucket: Sendable {
    private let burst: Int
    /// Nanoseconds per new token.
    private let interval: UInt64
    private var left: Int
    private var filledAt: MonotonicTime?

    package init(burst: Int, perSecond: UInt64) {
        self.burst = burst
        interval = 1_000_000_000 / perSecond
        left = burst
    }

    /// Consumes one token. Returns false if none is left.
    package mutating func tryTakeToken(at now: MonotonicTime) -> Bool {
        refill(at: now)
        guard left > 0 else { return false }
        left -= 1
        return true
    }

    package func isFull(at now: MonotonicTime) -> Bool {
        var copy = self
        copy.refill(at: now)
        return copy.left >= burst
    }

    private mutating func refill(at now: MonotonicTime) {
        guard let since = filledAt else {
            filledAt = now
            return
        }
        let more = (now - since).nanoseconds / interval
        if more >= UInt64(burst) {
            left = burst
            filledAt = now
        } else if more > 0 {
            left = min(burst, left + Int(more))
            filledAt = since + MonotonicTime.Duration(nanoseconds: more * interval)
        }
    }
}
