import Glibc
import Primitives
import ReplicatedState
import StateFiles
import SystemIO
import Transport

/// The thread that performs disk I/O for a state store. The state thread submits jobs, and their results are delivered in order.
///
/// A slow sync delays only the jobs behind it. A sync that is faster than a round trip between two threads runs on the state
/// thread instead (`performOnCurrentThread`).
///
/// `@unchecked Sendable`: `queue` and the flags after it are accessed only under `lock`. The directory is used by the disk thread
/// while it has jobs, and otherwise by the submitting thread.
final class StateDiskThread: @unchecked Sendable {
    private let lock = ThreadLock()
    private var queue: [DiskJob] = []
    private var isClosing = false
    private var isEnded = false

    private var directory: StateDirectory?
    private let deliver: @Sendable (DiskJobOutcome, MonotonicTime.Duration) -> Void

    /// Starts the disk thread.
    ///
    /// - Parameters:
    ///   - directory: the data directory, which no other code may use afterwards.
    ///   - deliver: called on the disk thread with each job's result and duration.
    init(
        directory: StateDirectory,
        deliver: @escaping @Sendable (DiskJobOutcome, MonotonicTime.Duration) -> Void
    ) throws(SystemError) {
        self.directory = directory
        self.deliver = deliver
        try startThread(named: "mesh-state-disk") { self.run() }
    }

    func enqueue(_ job: DiskJob) {
        lock.withLock {
            queue.append(job)
            if queue.count == 1 { lock.notify() }
        }
    }

    /// Performs a job on the current thread. The results of all earlier jobs must already have been received.
    func performOnCurrentThread(_ job: DiskJob) -> (DiskJobOutcome, MonotonicTime.Duration) {
        guard let directory else {
            preconditionFailure("the state store's data directory was used after it was closed")
        }
        return StateDiskThread.perform(job, in: directory)
    }

    private static func perform(
        _ job: DiskJob, in directory: StateDirectory
    ) -> (DiskJobOutcome, MonotonicTime.Duration) {
        let begun = MonotonicTime.current()
        let outcome = directory.perform(job)
        return (outcome, MonotonicTime.current() - begun)
    }

    /// Performs the queued jobs, releases the directory and stops the thread. Returns false if that takes longer than `duration`.
    func close(atMost duration: MonotonicTime.Duration) -> Bool {
        lock.lock()
        defer { lock.unlock() }
        isClosing = true
        lock.notify()
        while !isEnded {
            guard lock.wait(atMost: duration) else { return isEnded }
        }
        return true
    }

    // MARK: Running on the disk thread

    private func run() {
        while let jobs = waitAndTakeQueuedJobs() {
            for job in jobs {
                guard let directory else { continue }
                let (outcome, duration) = StateDiskThread.perform(job, in: directory)
                deliver(outcome, duration)
            }
        }
        directory = nil
        lock.withLock {
            isEnded = true
            lock.notify()
        }
    }

    /// Waits for and returns the queued jobs, or returns nil once the queue is closed and empty.
    private func waitAndTakeQueuedJobs() -> [DiskJob]? {
        lock.lock()
        defer { lock.unlock() }
        while queue.isEmpty {
            if isClosing { return nil }
            lock.wait()
        }
        defer { queue = [] }
        return queue
    }
}

extension DiskJob {
    /// Whether the job consists only of small writes followed by a sync, with no slower operations.
    var isCommit: Bool {
        let areQuick = operations.allSatisfy { operation in
            switch operation {
            case .write(_, _, let bytes): bytes.count <= Limits.stateQuickJobBytes
            case .sync: true
            case .list, .read, .preallocate, .rename, .remove, .syncDirectory: false
            }
        }
        if areQuick, case .sync? = operations.last { return true }
        return false
    }
}

extension Limits {
    /// The size of the largest write that the state thread performs itself instead of using the disk thread.
    static let stateQuickJobBytes = 256 << 10
}
