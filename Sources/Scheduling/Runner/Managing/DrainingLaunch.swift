import Identity
import Primitives

/// A launch that is still delivering the last bytes of its exited program. Pure: time is an argument.
///
/// The launch has its own limits. Once its workload is stopped or changed, it gets no more than the stop timeout.
package struct DrainingLaunch: Sendable {
    package enum Signal: Hashable, Sendable {
        /// The launch resets its connections, and reports them.
        case giveUp
        case kill
    }

    /// The time that a launch needs to write its records after it was told to give up.
    private static let killDelay = MonotonicTime.Duration.seconds(5)

    package let workload: WorkloadName
    package let waitStatus: Int32
    /// The version of the spec by which the program ran.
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

    package var next: MonotonicTime? { due?.at }

    /// Only the first limit counts.
    package mutating func limit(to deadline: MonotonicTime) {
        guard !isLimited else { return }
        isLimited = true
        due = (deadline, .giveUp)
    }

    package mutating func stop(at now: MonotonicTime) { limit(to: now + stopTimeout) }

    package mutating func signal(at now: MonotonicTime) -> Signal? {
        guard let (at, signal) = due, at <= now else { return nil }
        due = signal == .giveUp ? (now + DrainingLaunch.killDelay, .kill) : nil
        return signal
    }
}
