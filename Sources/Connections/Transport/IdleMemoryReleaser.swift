// Releases memory that a process needs only for bursts of work, including its startup, and not while it is idle.

import CLinuxShims
import NIOCore

/// Returns unused memory to the system shortly after the last burst of work. Must be used on a single event loop.
package final class IdleMemoryReleaser {
    private static let pause = TimeAmount.seconds(1)

    private let eventLoop: any EventLoop
    private var lastWork = NIODeadline.now()
    private var isScheduled = false

    package init(eventLoop: any EventLoop) { self.eventLoop = eventLoop }

    package func recordActivity() {
        lastWork = .now()
        guard !isScheduled else { return }
        isScheduled = true
        scheduleRelease(in: IdleMemoryReleaser.pause)
    }

    private func scheduleRelease(in pause: TimeAmount) {
        let bound = NIOLoopBound(self, eventLoop: eventLoop)
        eventLoop.scheduleTask(in: pause) { bound.value.releaseMemoryIfIdle() }
    }

    private func releaseMemoryIfIdle() {
        let rest = lastWork + IdleMemoryReleaser.pause - .now()
        guard rest <= .zero else { return scheduleRelease(in: rest) }
        isScheduled = false
        mesh_loop_release_memory()
    }
}
