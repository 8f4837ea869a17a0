import Primitives

/// The limits that one sidecar applies to name lookups, sessions and flows.
extension Limits {
    /// How long the sidecar delays its answer to a DNS query while it waits to hear which ports the callee allows. Some resolvers
    /// time out their first attempt after 2 s. Repeated queries for the same name within `queryPause` share the first query's
    /// deadline.
    package static let queryHold = MonotonicTime.Duration.milliseconds(1_800)
    package static let queryPause = MonotonicTime.Duration.seconds(10)
    package static let heldQueriesMaximum = 256
    /// How long an accepted connection waits for an instance of its callee. A TCP connection that has been assigned to an
    /// instance gets `backlogTimeout` instead.
    package static let flowWait = MonotonicTime.Duration.seconds(30)
    package static let waitingFlowsMaximum = 256
    package static let flowsMaximum = 32_768
    /// The maximum number of instances of one callee that a sidecar tracks.
    package static let providersMaximum = 64
    /// The maximum number of connections from a sidecar to the instances of one workload. Instances that allow the sidecar no
    /// ports, or that don't respond, don't count.
    package static let calleeSessionsMaximum = 8
    /// How long a sidecar waits for a workload's other instances to say which ports they allow, once the first instance has done so.
    package static let instanceGrace = MonotonicTime.Duration.milliseconds(300)
    /// The time after which a flow that an instance hasn't answered may be moved to another instance.
    package static let answerTimeout = MonotonicTime.Duration.seconds(1)
    /// How long after its start a workload may take to open a port. Incoming connections wait for the port during this time.
    package static let startTimeout = MonotonicTime.Duration.seconds(5)
    /// The interval between probes of a port that the starting program hasn't opened yet.
    package static let startingProbeInterval = MonotonicTime.Duration.milliseconds(100)
    package static let redialDelayFirst = MonotonicTime.Duration.milliseconds(10)
    package static let redialDelayMaximum = MonotonicTime.Duration.seconds(1)
    /// The window within which two established sessions count as the result of both sides dialling simultaneously.
    package static let simultaneousDial = MonotonicTime.Duration.seconds(5)
    /// How long at most a flow stays authorized after the peer last confirmed the flow's permit (its authorization).
    package static let lease = MonotonicTime.Duration.seconds(30)
    package static let probeInterval = MonotonicTime.Duration.seconds(1)
    package static let recordInterval = MonotonicTime.Duration.seconds(60)
    package static let renewalRetry = MonotonicTime.Duration.seconds(30)
    /// How long an instance's announcement stays valid. An instance may still be considered up for this long after its host and
    /// node vanish. In a large domain, most of an idle host's traffic consists of renewals of announcements.
    package static let announcementLife = MonotonicTime.Duration.seconds(420)
    package static let announcementRenewal = announcementLife / 3 * 2

    /// How long at most a stopping instance gives its callers to move away before the instance's program gets the stop signal. An
    /// instance that runs with `--beside` has its own timeout.
    package static let leavingDuration = MonotonicTime.Duration.seconds(1)

    /// The maximum number of voting replicas of a strongly consistent state.
    package static let stateReplicasMaximum: UInt64 = 9
}
