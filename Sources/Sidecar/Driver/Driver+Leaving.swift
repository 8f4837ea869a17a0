// The program is about to get its stop signal, or another sidecar: the callers hear of it first.
//
// A PING follows the VERDICTS on each session, and every OPEN that was under way arrives before its PONG. A peer's session may
// answer before its core has read the VERDICTS of the same packet, so a second PING follows the first.

import Identity
import NIOCore
import Primitives
import SidecarLogic
import SystemIO
import Transport

extension Driver {
    /// The launcher waits for `left` no longer than `Limits.leavingDuration`.
    func leave(then done: @escaping () -> Void) {
        feed(.leaving)
        let deadline = MonotonicTime.current() + Limits.leavingDuration
        ping(core.callerLinks) { [self] in
            ping(core.callerLinks) { [self] in awaitYoungFlows(until: deadline, done) }
        }
    }

    /// Calls `done` once each session has answered or ended.
    private func ping(_ ids: [LinkID], _ done: @escaping () -> Void) {
        let asked = ids.compactMap { links[$0] }
        var awaited = asked.count
        guard awaited > 0 else { return done() }
        let bound = NIOLoopBound(done, eventLoop: loop)
        for link in asked {
            link.ping { [loop] _ in
                awaited -= 1
                // Runs after the frames that came with the answer.
                if awaited == 0 { loop.execute { bound.value() } }
            }
        }
    }

    /// Many programs end at once at their signal, with the requests that they have just been given.
    private func awaitYoungFlows(until deadline: MonotonicTime, _ done: @escaping () -> Void) {
        let now = MonotonicTime.current()
        guard now < deadline, core.hasYoungFlow(at: now) else { return done() }
        loop.assumeIsolated().scheduleTask(in: .milliseconds(5)) { [self] in
            awaitYoungFlows(until: deadline, done)
        }
    }
}
