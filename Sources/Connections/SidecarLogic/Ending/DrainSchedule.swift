// Decides how long a sidecar outlives its program.
//
// Theory of operation
//
//   The kernel delivers a socket's queued bytes after its program has exited, and the sidecar must do the same. The shell
//   measures the backlog repeatedly, and this value says whether to keep waiting.
//
//   Bytes keep the sidecar running while they move. Work without a measurable end gets one second: datagrams, a FIN without
//   data, and streams to sidecars of earlier releases, which drop their buffers when the session closes.

import Identity
import Primitives

/// The traffic of an exited program that hasn't been delivered yet.
package struct DrainBacklog: Hashable, Sendable {
    /// The connections that aren't finished.
    package var connections: Int
    package var bytes: Int
    /// Whether there is work without a measurable end.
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

package struct DrainSchedule: Sendable {
    package enum Cause: Hashable, Sendable {
        case stalled
        case limitReached
        /// The launcher received a signal, or has ended.
        case interrupted
        /// The launcher is of an earlier release, and kills its sidecar three seconds after the program's exit.
        case earlierLauncher
    }

    package enum Step: Hashable, Sendable {
        case wait(MonotonicTime.Duration)
        case done
        case giveUp(Cause)
    }

    private static let grace = MonotonicTime.Duration.seconds(1)
    /// The signal that ended the program may reach the launcher twice, and mustn't cut off a last short message.
    private static let shortest = MonotonicTime.Duration.milliseconds(200)
    private static let earlierLauncherTimeout = MonotonicTime.Duration.milliseconds(1_500)

    package let startedAt: MonotonicTime
    private var deadline: ProgressDeadline
    private var graceEnd: MonotonicTime
    private var cutoff: (at: MonotonicTime, cause: Cause)?

    /// - Parameter launcherWaits: whether the launcher waits for as long as the sidecar reports a backlog.
    package init(launcherWaits: Bool, at now: MonotonicTime) {
        startedAt = now
        deadline = ProgressDeadline(stall: Limits.drainStallTimeout, limit: Limits.drainTimeout, at: now)
        graceEnd = now + DrainSchedule.grace
        if !launcherWaits { cutoff = (now + DrainSchedule.earlierLauncherTimeout, .earlierLauncher) }
    }

    package mutating func interrupt() { cutoff = (startedAt + DrainSchedule.shortest, .interrupted) }

    package mutating func step(_ backlog: DrainBacklog, at now: MonotonicTime) -> Step {
        let cause: Cause? = cutoff.flatMap { now >= $0.at ? $0.cause : nil }
        let expiry: ProgressDeadline.Expiry? = deadline.check(backlog.bytes, at: now)
        if backlog.bytes > 0 {
            if let cause { return .giveUp(cause) }
            if let expiry { return .giveUp(expiry == .stalled ? .stalled : .limitReached) }
            graceEnd = now + DrainSchedule.grace
        } else if backlog.connections == 0 && !backlog.needsGrace || now >= graceEnd || cause != nil {
            return .done
        }
        // Most drains end within a few milliseconds, and a long one needn't be watched closely.
        let tenth = MonotonicTime.Duration(nanoseconds: (now - startedAt).nanoseconds / 10)
        return .wait(min(max(tenth, .milliseconds(1)), .milliseconds(50)))
    }
}

extension DrainSchedule.Cause {
    /// The message for the user when `backlog` is given up.
    package func message(_ backlog: DrainBacklog) -> String {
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
