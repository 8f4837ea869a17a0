import Primitives

/// Detects whether sockets close so often that libslirp's buffers should be reused. Reusing buffers has a cost: it doubles the
/// memory for each socket.
struct SocketCloseRateTracker {
    private static let closesMinimum = 64
    private static let period = MonotonicTime.Duration.seconds(1)

    private var isHigh = false
    private var closes = 0
    private var periodStart = MonotonicTime(nanoseconds: 0)

    mutating func recordClose() { closes += 1 }

    /// Returns whether sockets now close at a high rate, or nil if the answer hasn't changed.
    mutating func pollHighCloseRateChange(at now: MonotonicTime) -> Bool? {
        let isReached = closes >= Self.closesMinimum
        guard isReached || now - periodStart >= Self.period else { return nil }
        defer {
            isHigh = isReached
            closes = 0
            periodStart = now
        }
        return isReached == isHigh ? nil : isReached
    }
}
