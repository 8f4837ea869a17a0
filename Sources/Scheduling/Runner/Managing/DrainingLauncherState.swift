import Identity
import Primitives

/// A launcher that is still delivering the last bytes of its exited program. Does no I/O: the time is an argument.
///
/// The launcher enforces its own time limits. Once the workload is stopped or changed, the launcher may keep draining for at most
/// the stop timeout.
package struct DrainingLauncherState: Sendable {
    package enum Signal: Hashable, Sendable {
        /// Tells the launcher to stop draining: it resets its remaining connections and reports them.
        case giveUp
        case kill
    }

    /// How long a launcher has to write its flow records after it is told to stop delivering traffic (`giveUp`). Then it is killed.
    private static let killDelay = MonotonicTime.Duration.seconds(5)

    package let workload: WorkloadName
    package let waitStatus: Int32
    /// The version of the spec that the program ran with.
    package let version: UInt64
    private let stopTimeout: MonotonicTime.Duration
    private var due: (at: MonotonicTime, signal: Signal)?
    private var isLimited = false

    package init(
        of workload: WorkloadName, version: UInt64, waitStatus: Int32, stopTimeout: MonotonicTime.Duration
    ) {
        self.workload = workload
        self.version = version
        self.waitStatus = waitStatus
        self.stopTimeout = stopTimeout
    }

    package var nextDeadline: MonotonicTime? { due?.at }

    /// Sets the deadline for draining. Only the first call has an effect.
    package mutating func setDeadline(to deadline: MonotonicTime) {
        guard !isLimited else { return }
        isLimited = true
        due = (deadline, .giveUp)
    }

    package mutating func startStopTimeout(at now: MonotonicTime) { setDeadline(to: now + stopTimeout) }

    package mutating func takeSignalToSendIfDue(at now: MonotonicTime) -> Signal? {
        guard let (at, signal) = due, at <= now else { return nil }
        due = signal == .giveUp ? (now + DrainingLauncherState.killDelay, .kill) : nil
        return signal
    }
}
