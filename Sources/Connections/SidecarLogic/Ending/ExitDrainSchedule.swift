// Decides how long a sidecar keeps running after its program has exited.
//
// Theory of operation
//
//   The kernel delivers a socket's queued data after the program has exited, and the sidecar must do the same. The sidecar's
//   driver repeatedly measures the undelivered data (`DrainBacklog`), and `ExitDrainSchedule` decides whether to keep waiting.
//
//   The sidecar keeps running while data is being delivered. Traffic whose delivery can't be measured gets one second: datagrams,
//   a FIN without data, and streams to sidecars of earlier releases. Those sidecars drop their buffers when the session closes.

import Identity
import Primitives

/// The traffic of an exited program that hasn't been delivered yet.
package struct DrainBacklog: Hashable, Sendable {
    /// The number of connections that haven't finished.
    package var connections: Int
    package var bytes: Int
    /// Whether there is traffic whose delivery can't be measured, such as datagrams. Such traffic gets a fixed grace period.
    package var needsGrace: Bool

    package init(connections: Int = 0, bytes: Int = 0, needsGrace: Bool = false) {
        self.connections = connections
        self.bytes = bytes
        self.needsGrace = needsGrace
    }

    package static func += (total: inout DrainBacklog, part: DrainBacklog) {
        total.connections += part.connections
        total.bytes += part.bytes
        total.needsGrace = total.needsGrace || part.needsGrace
    }
}

package struct ExitDrainSchedule: Sendable {
    package enum GiveUpReason: Hashable, Sendable {
        case stalled
        case limitReached
        /// The launcher has received a stop signal or has exited.
        case interrupted
        /// The launcher is from an earlier mesh release, which kills the sidecar three seconds after the program's exit.
        case earlierLauncher
    }

    package enum DrainDecision: Hashable, Sendable {
        case wait(MonotonicTime.Duration)
        case done
        case giveUp(GiveUpReason)
    }

    private static let grace = MonotonicTime.Duration.seconds(1)
    /// How long a drain may deliver data even if it is interrupted. The launcher may receive the program's stop signal twice, and
    /// the second signal must not cut off the program's last short message.
    private static let shortest = MonotonicTime.Duration.milliseconds(200)
    private static let earlierLauncherTimeout = MonotonicTime.Duration.milliseconds(1_500)

    package let startedAt: MonotonicTime
    private var deadline: TransferStallTimeout
    private var graceEnd: MonotonicTime
    private var cutoff: (at: MonotonicTime, cause: GiveUpReason)?

    /// Starts the schedule. `launcherWaits` is whether the launcher keeps waiting while the sidecar reports a backlog.
    package init(launcherWaits: Bool, at now: MonotonicTime) {
        startedAt = now
        deadline = TransferStallTimeout(stall: Limits.drainStallTimeout, limit: Limits.drainTimeout, at: now)
        graceEnd = now + ExitDrainSchedule.grace
        if !launcherWaits { cutoff = (now + ExitDrainSchedule.earlierLauncherTimeout, .earlierLauncher) }
    }

    package mutating func shortenAfterInterruption() {
        cutoff = (startedAt + ExitDrainSchedule.shortest, .interrupted)
    }

    package mutating func nextStep(_ backlog: DrainBacklog, at now: MonotonicTime) -> DrainDecision {
        let cause: GiveUpReason? = cutoff.flatMap { now >= $0.at ? $0.cause : nil }
        let expiry: TransferStallTimeout.Expiry? = deadline.checkExpiry(remainingWork: backlog.bytes, at: now)
        if backlog.bytes > 0 {
            if let cause { return .giveUp(cause) }
            if let expiry { return .giveUp(expiry == .stalled ? .stalled : .limitReached) }
            graceEnd = now + ExitDrainSchedule.grace
        } else if backlog.connections == 0 && !backlog.needsGrace || now >= graceEnd || cause != nil {
            return .done
        }
        // Poll less often as time passes, because most drains finish within milliseconds and a long one needs no precision.
        let tenth = MonotonicTime.Duration(nanoseconds: (now - startedAt).nanoseconds / 10)
        return .wait(min(max(tenth, .milliseconds(1)), .milliseconds(50)))
    }
}

extension ExitDrainSchedule.GiveUpReason {
    /// Returns the message for the user when the undelivered `backlog` is abandoned.
    package func undeliveredDataMessage(_ backlog: DrainBacklog) -> String {
        let reason: String =
            switch self {
            case .stalled: "nothing was read for \(Limits.drainStallTimeout.milliseconds / 1_000) s"
            case .limitReached:
                "timed out after \(Limits.drainTimeout.milliseconds / 60_000) minutes"
            case .interrupted: "a stop was requested"
            case .earlierLauncher: "this mesh-launch is too old to wait longer; the next start will wait"
            }
        let count: Int = max(1, backlog.connections)
        return
            "reset \(count) connection\(count == 1 ? "" : "s") with about \(backlog.bytes) bytes of the program's output "
            + "undelivered: \(reason)"
    }
}
