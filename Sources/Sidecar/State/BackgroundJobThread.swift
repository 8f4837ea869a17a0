import Primitives
import ReplicatedState
import SystemIO
import Transport

/// A thread that runs a state store's background jobs sequentially.
///
/// `@unchecked Sendable`: `queue` is accessed only under `lock`.
final class BackgroundJobThread: @unchecked Sendable {
    private let lock = ThreadLock()
    private var queue: [BackgroundJob] = []

    /// Starts the thread. `deliver` is called on it with each completed job.
    init(named name: String, deliver: @escaping @Sendable (BackgroundJob) -> Void) throws(SystemError) {
        try startThread(named: name, stackBytes: 1 << 20) {
            while true {
                let job = self.waitForNextJob()
                job.run()
                deliver(job)
            }
        }
    }

    func enqueue(_ job: BackgroundJob) {
        lock.withLock {
            queue.append(job)
            lock.notify()
        }
    }

    private func waitForNextJob() -> BackgroundJob {
        lock.lock()
        defer { lock.unlock() }
        while queue.isEmpty { lock.wait() }
        return queue.removeFirst()
    }
}
