// Releases memory that a process needs only for bursts of work, including its startup, and not while it is idle.

import CLinuxShims
import NIOCore

/// Returns unused memory to the system shortly after the last burst of work. Must be used on a single event loop.
package final class IdleMemory {
    private static let pause = TimeAmount.seconds(1)

    private let eventLoop: any EventLoop
    private var lastWork = NIODeadline.now()
    private var isScheduled = false

    package init(eventLoop: any EventLoop) { self.eventLoop = eventLoop }

    package func worked() {
        lastWork = .now()
        guard !isScheduled else { return }
        isScheduled = true
        look(in: IdleMemory.pause)
    }

    private func look(in pause: TimeAmount) {
        let bound = NIOLoopBound(self, eventLoop: eventLoop)
        eventLoop.scheduleTask(in: pause) { bound.value.giveBack() }
    }

    private func giveBack() {
        let rest = lastWork + IdleMemory.pause - .now()
        guard rest <= .zero else { return look(in: rest) }
        isScheduled = false
        mesh_loop_release_memory()
    }
}
