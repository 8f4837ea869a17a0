import Glibc
import Primitives
import ReplicatedState
import StateFiles
import SystemIO
import Transport

/// The thread that works a state's directory: jobs go in from the state's thread, outcomes come back in order.
///
/// A sync that takes long holds up nothing but the jobs behind it. A sync that is quicker than a round trip between two threads
/// runs on the caller's thread (`performHere`).
///
/// `@unchecked Sendable`: `queue` and what follows it are touched under `lock` only; the directory belongs to the thread while it
/// has jobs, and else to the thread that submits them.
final class StateDisk: @unchecked Sendable {
    private let lock = ThreadLock()
    private var queue: [DiskJob] = []
    private var isClosing = false
    private var isEnded = false

    private var directory: StateDirectory?
    private let deliver: @Sendable (DiskOutcome, MonotonicTime.Duration) -> Void

    /// - Parameters:
    ///   - directory: given away; nobody else touches it from here on.
    ///   - deliver: called on the disk's thread with each outcome, and how long the job took.
    init(
        directory: StateDirectory, deliver: @escaping @Sendable (DiskOutcome, MonotonicTime.Duration) -> Void
    ) throws(SystemError) {
        self.directory = directory
        self.deliver = deliver
        try startThread(named: "mesh-state-disk") { self.run() }
    }

    func perform(_ job: DiskJob) {
        lock.withLock {
            queue.append(job)
            if queue.count == 1 { lock.notify() }
        }
    }

    /// Does a job on the caller's thread. The caller must have received the outcomes of all earlier jobs.
    func performHere(_ job: DiskJob) -> (DiskOutcome, MonotonicTime.Duration) {
        guard let directory else {
            preconditionFailure("the state store's data directory was used after it was closed")
        }
        return StateDisk.perform(job, in: directory)
    }

    private static func perform(
        _ job: DiskJob, in directory: StateDirectory
    ) -> (DiskOutcome, MonotonicTime.Duration) {
        let begun = MonotonicTime.current()
        let outcome = directory.perform(job)
        return (outcome, MonotonicTime.current() - begun)
    }

    /// Performs what is queued, gives the directory up and ends. False when the time has passed first.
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

    // MARK: On the thread

    private func run() {
        while let jobs = next() {
            for job in jobs {
                guard let directory else { continue }
                let (outcome, duration) = StateDisk.perform(job, in: directory)
                deliver(outcome, duration)
            }
        }
        directory = nil
        lock.withLock {
            isEnded = true
            lock.notify()
        }
    }

    /// Nil when the disk is closed and everything is done.
    private func next() -> [DiskJob]? {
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
    /// Whether the job only writes and syncs records, and does nothing that may take longer.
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
    /// The most bytes that the state's thread writes by itself.
    static let stateQuickJobBytes = 256 << 10
}
