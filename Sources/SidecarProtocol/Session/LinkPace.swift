// How much a sender queues on a TCP connection, and whether that needs another congestion control. Pure.
//
// Theory of operation
//
//   All flows between two workloads share one connection, so a small request waits behind whatever is queued. A turn is
//   therefore 5 ms of the connection's rate, and only about two turns are queued.
//
//   They also share one congestion window, which cubic halves at every loss. A loss while the round trip is near its minimum
//   comes from the link, and not from a full queue. After two of those the connection uses BBR, which doesn't slow down for them.
//   Other connections keep the host's own, since BBR doubles the slowest answers on a thin link without loss.

import Primitives

package struct LinkPace: Sendable {
    /// A reading of `TCP_INFO`.
    package struct Reading: Sendable {
        package let windowBytes: UInt64
        package let roundTrip: MonotonicTime.Duration
        package let shortestRoundTrip: MonotonicTime.Duration
        package let retransmissions: UInt32

        package init(
            windowBytes: UInt64, roundTrip: MonotonicTime.Duration, shortestRoundTrip: MonotonicTime.Duration,
            retransmissions: UInt32
        ) {
            self.windowBytes = windowBytes
            self.roundTrip = roundTrip
            self.shortestRoundTrip = shortestRoundTrip
            self.retransmissions = retransmissions
        }
    }

    /// A turn fits into one record, and that into one of the kernel's largest packets; 64 KiB would need two of each.
    package static let turnBytesMaximum = 65_000
    package static let turnBytesMinimum = 4_096
    private static let turn = MonotonicTime.Duration.milliseconds(5)
    /// On shorter paths cubic recovers from a loss at once.
    private static let longRoundTrip = MonotonicTime.Duration.milliseconds(5)

    /// The bytes that one flow sends before the next one may.
    package private(set) var turnBytes: Int = LinkPace.turnBytesMaximum
    private var readAt: MonotonicTime?
    private var retransmissions: UInt32 = 0
    private var lossesWithoutQueue = 0

    package init() {}

    package var isSlow: Bool { turnBytes < LinkPace.turnBytesMaximum }
    /// Stays true for the connection's life.
    package var wantsBBR: Bool { lossesWithoutQueue >= 2 }

    package func isDue(at now: MonotonicTime) -> Bool { readAt.map { $0 + LinkPace.turn <= now } ?? true }

    package mutating func take(_ reading: Reading, at now: MonotonicTime) {
        // The first reading can't tell when the earlier losses were.
        let hasLost: Bool = readAt != nil && reading.retransmissions != retransmissions
        readAt = now
        retransmissions = reading.retransmissions
        guard reading.roundTrip.nanoseconds > 0 else { return }
        let bytes: Double =
            Double(reading.windowBytes) * Double(LinkPace.turn.nanoseconds)
            / Double(reading.roundTrip.nanoseconds)
        turnBytes = max(LinkPace.turnBytesMinimum, Int(min(bytes, Double(LinkPace.turnBytesMaximum))))
        if hasLost, !wantsBBR, reading.shortestRoundTrip >= LinkPace.longRoundTrip,
            reading.roundTrip * 4 < reading.shortestRoundTrip * 5
        {
            lossesWithoutQueue += 1
        }
    }
}
