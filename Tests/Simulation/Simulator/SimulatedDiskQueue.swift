import Primitives
import ReplicatedState

/// The jobs of a simulated disk's thread, one operation at a time, so that a crash falls between any two.
package struct SimulatedDiskQueue {
    private var jobs: [DiskJob] = []
    /// The answers of the first job so far.
    private var answers: [DiskOperationResult] = []
    /// Operations that the disk has performed.
    package private(set) var operations = 0

    package init() {}

    /// The duration of `next`.
    package var duration: MonotonicTime.Duration {
        switch next {
        case .sync, .syncDirectory: MonotonicTime.Duration(nanoseconds: 1_000_000)
        default: MonotonicTime.Duration(nanoseconds: 30_000)
        }
    }

    package var isIdle: Bool { jobs.isEmpty }

    /// The operation that `step` performs next.
    package var next: DiskOperation? {
        jobs.first.flatMap { answers.count < $0.operations.count ? $0.operations[answers.count] : nil }
    }

    package mutating func add(_ job: DiskJob) { jobs.append(job) }

    /// Drops the unfinished jobs, as the end of the process does.
    package mutating func forget() {
        jobs = []
        answers = []
    }

    /// Performs one operation of the first job; nil once there is none. The job's outcome follows its last operation, or one that
    /// fails.
    package mutating func step(_ disk: inout SimulatedDisk) -> Step? {
        guard let job = jobs.first else { return nil }
        operations += 1
        var failure: DiskFailure?
        do {
            if answers.count < job.operations.count {
                answers.append(try disk.perform(job.operations[answers.count]))
            }
        } catch {
            failure = error
        }
        guard failure != nil || answers.count == job.operations.count else { return .performed }
        let outcome = DiskJobOutcome(job: job.id, answers: answers, failure: failure)
        answers = []
        jobs.removeFirst()
        return .ended(outcome)
    }

    package enum Step {
        case performed
        case ended(DiskJobOutcome)
    }
}
