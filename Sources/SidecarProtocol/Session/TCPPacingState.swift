// Decides how much a sender queues on a TCP connection, and whether the connection should switch to BBR. The logic does no I/O.
//
// Theory of operation
//
//   All flows between two workloads share one connection, so a small request waits behind whatever is queued. Each
//   flow's turn is therefore limited to 5 ms at the connection's rate, and only about two turns are queued.
//
//   The flows also share one congestion window, which CUBIC reduces at every loss. A loss while the round trip is near
//   its minimum comes from the link, not from a full queue. After two such losses on a long path, the connection switches
//   to BBR, which doesn't slow down for them. Other connections keep the host's default, because BBR doubles the worst
//   response times on a slow, lossless link.

import Primitives

package struct TCPPacingState: Sendable {
    /// A reading of `TCP_INFO`.
    package struct TCPStatisticsSample: Sendable {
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

    /// The maximum number of bytes that one flow sends before the next flow's turn. This size fits into one encrypted session
    /// record and one maximum-size kernel packet, whereas 64 KiB would need two of each.
    package static let turnBytesMaximum = 65_000
    package static let turnBytesMinimum = 4_096
    private static let turn = MonotonicTime.Duration.milliseconds(5)
    /// The minimum round trip at which BBR is considered. On shorter paths, CUBIC recovers from a loss almost immediately.
    private static let longRoundTrip = MonotonicTime.Duration.milliseconds(5)

    /// The number of bytes that one flow may send before the next flow gets its turn.
    package private(set) var turnBytes: Int = TCPPacingState.turnBytesMaximum
    private var readAt: MonotonicTime?
    private var retransmissions: UInt32 = 0
    private var lossesWithoutQueue = 0

    package init() {}

    package var isSlow: Bool { turnBytes < TCPPacingState.turnBytesMaximum }
    /// Whether the connection should use BBR. Once true, it stays true.
    package var wantsBBR: Bool { lossesWithoutQueue >= 2 }

    package func isSampleDue(at now: MonotonicTime) -> Bool {
        readAt.map { $0 + TCPPacingState.turn <= now } ?? true
    }

    package mutating func updatePacing(from reading: TCPStatisticsSample, at now: MonotonicTime) {
        // Ignore losses in the first reading, because it doesn't show when they happened.
        let hasLost: Bool = readAt != nil && reading.retransmissions != retransmissions
        readAt = now
        retransmissions = reading.retransmissions
        guard reading.roundTrip.nanoseconds > 0 else { return }
        let bytes: Double =
            Double(reading.windowBytes) * Double(TCPPacingState.turn.nanoseconds)
            / Double(reading.roundTrip.nanoseconds)
        turnBytes = max(
            TCPPacingState.turnBytesMinimum, Int(min(bytes, Double(TCPPacingState.turnBytesMaximum))))
        if hasLost, !wantsBBR, reading.shortestRoundTrip >= TCPPacingState.longRoundTrip,
            reading.roundTrip * 4 < reading.shortestRoundTrip * 5
        {
            lossesWithoutQueue += 1
        }
    }
}
