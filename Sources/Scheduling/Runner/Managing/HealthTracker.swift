// The health state machine of a running program: schedules its checks and evaluates their results. Does no I/O.
//
// Theory of operation
//
//   starting ── a check passes ───► healthy ── `retries` failures in a row ──► unhealthy ── a check passes ──► healthy
//       └──────────── a check fails after the start period plus `retries` intervals ──▲
//
//   A starting program is checked more often, so that waiters learn of its health soon, and failures aren't counted. A check
//   that can't run, because the launcher lacks resources or is of another version, neither passes nor fails.

import Orders
import Primitives
import Workloads

package struct HealthTracker: Sendable {
    package enum HealthCheckResult: Hashable, Sendable {
        case well
        case ill(String)
        case notAsked(String)
    }

    package let check: HealthCheck
    package private(set) var health = ManagedWorkload.Health(state: .starting, reason: "")
    /// When the next check is due, or when the running check times out.
    package private(set) var next: MonotonicTime
    package private(set) var isChecking = false
    private let startsUntil: MonotonicTime
    private var pause = Limits.firstHealthPause
    private var failures: UInt32 = 0

    package init(_ check: HealthCheck, at now: MonotonicTime) {
        self.check = check
        next = now + min(pause, check.startInterval)
        startsUntil = now + check.startPeriod + check.interval * UInt64(check.retries)
    }

    /// Makes the next check due immediately and resets the backoff, unless a check is running or the starting state is over.
    mutating func resetBackoff(at now: MonotonicTime) {
        guard health.state == .starting, !isChecking else { return }
        (next, pause) = (now, Limits.firstHealthPause)
    }

    package mutating func beginCheck(at now: MonotonicTime) {
        isChecking = true
        next = now + check.timeout
    }

    /// Records a check's result, and returns whether the program has just become unhealthy.
    package mutating func finishCheck(_ answer: HealthCheckResult, at now: MonotonicTime) -> Bool {
        isChecking = false
        let was = health.state
        switch answer {
        case .well:
            failures = 0
            health = ManagedWorkload.Health(state: .healthy, reason: "")
        case .ill(let reason):
            failures += 1
            health.reason = reason
            let isOver = was == .starting ? now >= startsUntil : failures >= check.retries
            if isOver { health.state = .unhealthy }
        case .notAsked(let reason): health.reason = reason
        }
        if health.state == .starting {
            next = now + min(pause, check.startInterval, check.interval)
            pause = min(pause * 2, check.interval)
        } else {
            next = now + check.interval
        }
        return was != .unhealthy && health.state == .unhealthy
    }
}
