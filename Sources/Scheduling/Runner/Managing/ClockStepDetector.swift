// Detects steps of the wall clock. A launcher fails while the clock is too wrong for its certificates, and shouldn't wait out its
// restart backoff once the clock is corrected. Does no I/O.

import Primitives
import Workloads

struct ClockStepDetector {
    private static let interval = MonotonicTime.Duration.seconds(2)
    /// The smallest change that is treated as a clock step. It exceeds any slewing between two checks.
    private static let stepMilliseconds: Int64 = 10_000

    /// The difference between the wall clock and the monotonic clock (wall minus monotonic), in milliseconds, as of the last check.
    private var offset: Int64?

    /// If the wall clock has stepped, immediately retries the launchers that failed to start their programs.
    mutating func retryLaunchesIfClockStepped(at now: Now, for supervisor: inout InstanceSupervisor) {
        let before: Int64? = offset
        let present: Int64 = now.wall.milliseconds - Int64(now.monotonic.nanoseconds / 1_000_000)
        offset = present
        guard let before, abs(present - before) > ClockStepDetector.stepMilliseconds else { return }
        for entry in supervisor.kept.values where entry.isAwaitingLaunchRetry {
            supervisor.kept[entry.slot]?.failures = 0
            supervisor.kept[entry.slot]?.phase = .idle(due: now.monotonic)
        }
    }

    func nextCheckTime(for supervisor: InstanceSupervisor, at now: MonotonicTime) -> MonotonicTime? {
        supervisor.kept.values.contains(where: \.isAwaitingLaunchRetry)
            ? now + ClockStepDetector.interval : nil
    }
}

extension InstanceSupervisor.SupervisedInstance {
    /// Whether the instance should run, but is waiting for another attempt because its launcher couldn't start the program (exit
    /// code 125).
    fileprivate var isAwaitingLaunchRetry: Bool {
        guard case .idle = phase, case .exited(code: 125, _)? = lastEnd else { return false }
        return startsImmediately
    }
}
