// A launch fails while the wall clock is too wrong for its certificates. Once that clock is set, it mustn't wait out its pause. Pure.

import Primitives
import Workloads

struct ClockWatch {
    private static let interval = MonotonicTime.Duration.seconds(2)
    /// More than a clock is slewed by between two looks.
    private static let stepMilliseconds: Int64 = 10_000

    /// The wall clock's lead over the monotonic one.
    private var offset: Int64?

    /// Has the launches that couldn't start their programs try again after a step of the clock.
    mutating func look(at now: Now, for supervisor: inout InstanceSupervisor) {
        let before: Int64? = offset
        let present: Int64 = now.wall.milliseconds - Int64(now.monotonic.nanoseconds / 1_000_000)
        offset = present
        guard let before, abs(present - before) > ClockWatch.stepMilliseconds else { return }
        for entry in supervisor.kept.values where entry.awaitsLaunch {
            supervisor.kept[entry.slot]?.failures = 0
            supervisor.kept[entry.slot]?.phase = .idle(due: now.monotonic)
        }
    }

    func next(for supervisor: InstanceSupervisor, at now: MonotonicTime) -> MonotonicTime? {
        supervisor.kept.values.contains(where: \.awaitsLaunch) ? now + ClockWatch.interval : nil
    }
}

extension InstanceSupervisor.Kept {
    /// Whether it is to run, and its last launch has ended before its program began.
    fileprivate var awaitsLaunch: Bool {
        guard case .idle = phase, case .exited(code: 125, _)? = lastEnd else { return false }
        return startsAtOnce
    }
}
