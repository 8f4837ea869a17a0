// Memory that a process needs for work that comes in bursts, its start among them, and not while it waits.

import CLinuxShims
import NIOCore

/// Gives that memory back soon after the last burst. All on one event loop.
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
