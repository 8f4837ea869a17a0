// Measures the processor time of the processes that a test starts.

import Foundation
import Glibc
import Synchronization

/// A thread that starts one test's processes. Each process inherits the thread's counter of the kernel's task clock, so the sum
/// includes daemons and killed processes, for which `wait` reports nothing.
final class ProcessorMeter: Sendable {
    private typealias Job = @Sendable () -> Void

    private let queue = Mutex<(jobs: [Job], isStopped: Bool)>(([], false))
    private let pendingJobs = DispatchSemaphore(value: 0)
    private let counter = Mutex<Int32>(-1)

    init() {
        Thread.detachNewThread { self.serve() }
    }

    /// Runs `body` on the measured thread, and waits for its result.
    func measure<Value: Sendable>(_ body: @escaping @Sendable () throws -> Value) throws -> Value {
        let result = Mutex<Result<Value, any Error>?>(nil)
        let done = DispatchSemaphore(value: 0)
        let job: Job = {
            result.withLock { $0 = Result(catching: body) }
            done.signal()
        }
        let isQueued: Bool = queue.withLock {
            if !$0.isStopped { $0.jobs.append(job) }
            return !$0.isStopped
        }
        guard isQueued else { return try body() }
        pendingJobs.signal()
        done.wait()
        return try result.withLock { $0! }.get()
    }

    /// The seconds so far, or nil if the kernel refuses the counter, as Debian's does for ordinary users.
    var seconds: Double? {
        var nanoseconds: UInt64 = 0
        let count: Int = counter.withLock { read($0, &nanoseconds, MemoryLayout<UInt64>.size) }
        return count > 0 ? Double(nanoseconds) / 1e9 : nil
    }

    func stop() {
        queue.withLock { $0.isStopped = true }
        pendingJobs.signal()
    }

    private func serve() {
        counter.withLock { $0 = ProcessorMeter.openCounter() }
        while true {
            pendingJobs.wait()
            guard let job = queue.withLock({ $0.jobs.isEmpty ? nil : $0.jobs.removeFirst() }) else { break }
            job()
        }
        _ = counter.withLock { close(exchange(&$0, with: -1)) }
    }

    /// Calls perf_event_open(2) for this thread. Swift can't call the variadic `syscall` directly.
    private static func openCounter() -> Int32 {
        typealias SystemCall = @convention(c) (Int, UnsafeRawPointer, Int, Int, Int, Int) -> Int
        #if arch(arm64)
            let number = 241
        #else
            let number = 298
        #endif
        let (software, size, taskClock): (UInt64, UInt64, UInt64) = (1, 64, 1)
        // The task clock counts the kernel's time even with this exclusion, which an ordinary user must request.
        let (inherit, excludeKernel): (UInt64, UInt64) = (1 << 1, 1 << 5)
        let closeOnExec = 8
        let attributes: [UInt64] = [software | size << 32, taskClock, 0, 0, 0, inherit | excludeKernel, 0, 0]
        let call = unsafeBitCast(dlsym(nil, "syscall"), to: SystemCall.self)
        return Int32(call(number, attributes, 0, -1, -1, closeOnExec))
    }
}
