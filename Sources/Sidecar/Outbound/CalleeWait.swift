import NIOCore
import Primitives
import SidecarLogic
import Workloads

/// Delays the program's start until its callees' ports are known.
final class CalleeWait {
    private let driver: Driver
    /// Since when the program's start has waited for callees alone.
    private var calleesAwaitedSince: NIODeadline?
    private var calleesTimer: Scheduled<Void>?

    init(_ driver: Driver) { self.driver = driver }

    /// A program may connect with its first instructions, to an address that it kept from an earlier run. The
    /// callee's ports are known once it has said them, which takes a few milliseconds where it runs.
    func isMeetingCallees() -> Bool {
        guard driver.launch.incarnation == 1 else { return false }
        let since = calleesAwaitedSince ?? .now()
        calleesAwaitedSince = since
        let timeout =
            switch max(driver.core.acquaintance, driver.core.audience) {
            case .complete: MonotonicTime.Duration.seconds(0)
            case .unannounced: Limits.calleeAnnouncementTimeout
            case .meeting: Limits.calleeMeetingTimeout
            }
        let deadline = since + .nanoseconds(Int64(timeout.nanoseconds))
        calleesTimer?.cancel()
        calleesTimer = nil
        guard .now() < deadline else { return false }
        let bound = NIOLoopBound(self, eventLoop: driver.loop)
        calleesTimer = driver.loop.scheduleTask(deadline: deadline) { bound.value.driver.becomeReady() }
        return true
    }

    /// The core has had input, which may end the wait.
    func checkCallees() {
        guard driver.stage == .starting, let timer = calleesTimer else { return }
        timer.cancel()
        calleesTimer = nil
        driver.loop.assumeIsolated().execute { self.driver.becomeReady() }
    }
}

extension Limits {
    /// How long a program's start waits for the announcements of callees, and for sessions with those announced.
    static let calleeAnnouncementTimeout = MonotonicTime.Duration.milliseconds(20)
    static let calleeMeetingTimeout = MonotonicTime.Duration.milliseconds(500)
}
