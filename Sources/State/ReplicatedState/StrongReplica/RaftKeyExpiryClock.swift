// The clock by which a Raft group's keys expire.
//
// Theory of operation
//
//   The leader decides when keys expire. Clocks may differ by an hour or be corrected while running, and the leader may change at
//   any moment, so keys could expire an hour early or late. Each replica therefore remembers the leader's last reported time, and
//   advances it with a monotonic clock. If its own wall clock nearly agrees, as with NTP, it uses that instead.

import Primitives

struct RaftKeyExpiryClock {
    private var heard: (time: WallTime, at: MonotonicTime)?

    static let tolerance: Int64 = 5_000

    /// Records the Raft group's current time, as reported by the leader.
    mutating func recordLeaderTime(_ time: WallTime, at now: Now) { heard = (time, now.monotonic) }

    func leaderAlignedTime(at now: Now) -> Now {
        guard let heard else { return now }
        let time = heard.time + (now.monotonic - heard.at)
        let (difference, over) = now.wall.milliseconds.subtractingReportingOverflow(time.milliseconds)
        if !over, difference.magnitude <= UInt64(RaftKeyExpiryClock.tolerance) { return now }
        return Now(monotonic: now.monotonic, wall: time)
    }
}
