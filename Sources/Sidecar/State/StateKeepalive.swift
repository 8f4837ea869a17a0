// Sends keepalives for the state's thread while that runs a long command (`GroupKeepalive`).

import Primitives
import ReplicatedState
import Transport

/// `@unchecked Sendable`: everything is touched under `lock` only.
final class StateKeepalive: @unchecked Sendable {
    private let lock = ThreadLock()
    private var pulse: GroupKeepalive?
    /// Since when the state's thread has had no time to say anything itself.
    private var busySince: MonotonicTime?
    /// The state's thread waits for its disk.
    private var isAtDisk = false

    // MARK: On the state's thread

    func leave(_ pulse: GroupKeepalive?) { lock.withLock { self.pulse = pulse } }

    func begins(at now: MonotonicTime) {
        lock.withLock {
            if isAtDisk || busySince == nil { busySince = now }
            isAtDisk = false
        }
    }

    func awaitsDisk(at now: MonotonicTime) {
        lock.withLock {
            busySince = now
            isAtDisk = true
        }
    }

    func notices(ofScripts duration: MonotonicTime.Duration?) -> [(to: InstanceID, message: [UInt8])] {
        lock.withLock { pulse?.notices(ofScripts: duration) ?? [] }
    }

    /// The turn is over, and the thread waits for others to say something.
    func ends() {
        lock.withLock {
            busySince = nil
            isAtDisk = false
        }
    }

    // MARK: On the process's first thread

    /// The messages to send now on behalf of the busy thread.
    func due(at now: MonotonicTime) -> [(to: InstanceID, message: [UInt8])] {
        lock.withLock {
            guard let pulse, let busySince else { return [] }
            return pulse.messages(at: now, busySince: busySince, isAtDisk: isAtDisk)
        }
    }
}
