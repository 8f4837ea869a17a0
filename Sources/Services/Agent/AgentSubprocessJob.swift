import AgentLogic
import Primitives

/// Work that the agent runs in a child process, whenever its `JobSchedule` allows.
package struct AgentSubprocessJob {
    package enum Key: Hashable {
        case volume(VolumeJob)
        case other(String)
    }

    package let key: Key
    /// The text that describes the job in log messages.
    package let subject: String
    /// The delay before retrying after a failure.
    package private(set) var retry: MonotonicTime.Duration
    package private(set) var interval: MonotonicTime.Duration = VolumeController.renewalInterval
    /// The longest time for which the job may pause a service.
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
