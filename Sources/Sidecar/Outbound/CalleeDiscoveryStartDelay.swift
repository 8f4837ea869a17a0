import NIOCore
import Primitives
import SidecarLogic
import Workloads

/// Briefly delays the program's start, until the ports of the workloads that it calls are known and its pub/sub subscribers are
/// connected.
final class CalleeDiscoveryStartDelay {
    private let driver: SidecarDriver
    /// The time at which the wait for callees began. The sidecar was otherwise ready by then.
    private var waitingSince: NIODeadline?
    private var deadlineTimer: Scheduled<Void>?

    init(_ driver: SidecarDriver) { self.driver = driver }

    /// Returns whether the program's start must still be delayed, and sets a timer if so. The program may connect to a callee
    /// immediately, at an address saved by an earlier run. The delay gives running callees the few milliseconds that they need to
    /// report their ports.
    func shouldDelayStart() -> Bool {
        guard driver.launch.incarnation == 1 else { return false }
        let since = waitingSince ?? .now()
        waitingSince = since
        let timeout =
            switch max(driver.core.calleeDiscovery, driver.core.subscriberDiscovery) {
            case .complete: MonotonicTime.Duration.seconds(0)
            case .unannounced: Limits.calleeAnnouncementTimeout
            case .meeting: Limits.calleeMeetingTimeout
            }
        let deadline = since + .nanoseconds(Int64(timeout.nanoseconds))
        deadlineTimer?.cancel()
        deadlineTimer = nil
        guard .now() < deadline else { return false }
        let bound = NIOLoopBound(self, eventLoop: driver.loop)
        deadlineTimer = driver.loop.scheduleTask(deadline: deadline) {
            bound.value.driver.reportReadyIfStartupComplete()
        }
        return true
    }

    /// Reevaluates readiness. Called after each input, because any input may end the wait.
    func recheckSidecarReadiness() {
        guard driver.stage == .starting, let timer = deadlineTimer else { return }
        timer.cancel()
        deadlineTimer = nil
        driver.loop.assumeIsolated().execute { self.driver.reportReadyIfStartupComplete() }
    }
}

extension Limits {
    /// How long a program's start is delayed until the workloads that it calls have announced themselves. Once they have,
    /// `calleeMeetingTimeout` limits the wait for connections to their sidecars.
    static let calleeAnnouncementTimeout = MonotonicTime.Duration.milliseconds(20)
    static let calleeMeetingTimeout = MonotonicTime.Duration.milliseconds(500)
}
