import AgentLogic
import Primitives

/// Work that the agent runs in a process of its own, whenever its `JobSchedule` allows.
package struct AgentJob {
    package enum Key: Hashable {
        case volume(VolumeJob)
        case other(String)
    }

    package let key: Key
    /// For the log.
    package let subject: String
    /// The wait after a failure.
    package private(set) var retry: MonotonicTime.Duration
    package private(set) var interval: MonotonicTime.Duration = VolumeController.renewalInterval
    /// The longest pause of a service that the job may need.
    package private(set) var pause: MonotonicTime.Duration = .seconds(0)
    package let body: () throws -> Void

    init(_ subject: String, retry: MonotonicTime.Duration = .seconds(15), _ body: @escaping () throws -> Void)
    {
        (key, self.subject, self.retry, self.body) = (.other(subject), subject, retry, body)
    }

    init(_ job: VolumeJob, subject: String, _ body: @escaping () throws -> Void) {
        (key, self.subject, retry, self.body) = (.volume(job), subject, job.retry, body)
        (interval, pause) = (job.interval, job.pause)
    }
}
