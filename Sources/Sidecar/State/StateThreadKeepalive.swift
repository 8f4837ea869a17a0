// Supplies keepalive messages on behalf of the state thread while it is running a long command (`RaftKeepalive`).

import Primitives
import ReplicatedState
import Transport

/// `@unchecked Sendable`: all state is accessed only under `lock`.
final class StateThreadKeepalive: @unchecked Sendable {
    private let lock = ThreadLock()
    private var pulse: RaftKeepalive?
    /// When the state thread became too busy to send messages itself, or nil while it is idle.
    private var busySince: MonotonicTime?
    /// Whether the state thread is waiting for the disk.
    private var isAtDisk = false

    // MARK: Called on the state thread

    func setRaftKeepalive(_ pulse: RaftKeepalive?) { lock.withLock { self.pulse = pulse } }

    func markStateThreadBusy(at now: MonotonicTime) {
        lock.withLock {
            if isAtDisk || busySince == nil { busySince = now }
            isAtDisk = false
        }
    }

    func markWaitingForDisk(at now: MonotonicTime) {
        lock.withLock {
            busySince = now
            isAtDisk = true
        }
    }

    func busyNoticesForRunningScript(duration: MonotonicTime.Duration?) -> [(
        to: InstanceID, message: [UInt8]
    )] {
        lock.withLock { pulse?.scriptBusyMessages(scriptDuration: duration) ?? [] }
    }

    /// Records that the state thread has finished its work and is idle again.
    func markIdle() {
        lock.withLock {
            busySince = nil
            isAtDisk = false
        }
    }

    // MARK: Called on the main thread

    /// Returns the keepalive messages to send now on behalf of the busy state thread.
    func dueMessages(at now: MonotonicTime) -> [(to: InstanceID, message: [UInt8])] {
        lock.withLock {
            guard let pulse, let busySince else { return [] }
            return pulse.dueMessages(at: now, busySince: busySince, isWaitingForDisk: isAtDisk)
        }
    }
}
