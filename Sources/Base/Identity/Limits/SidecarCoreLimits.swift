import Primitives

/// The limits of names, sessions and flows in one sidecar.
extension Limits {
    /// How long a name query is held for the callee's verdicts: some resolvers wait for 2 s at first. Others
    /// for the same name count from its first question on, which is forgotten after the pause.
    package static let queryHold = MonotonicTime.Duration.milliseconds(1_800)
    package static let queryPause = MonotonicTime.Duration.seconds(10)
    package static let heldQueriesMaximum = 256
    /// How long an accepted connection waits for its callee.
    package static let flowWait = MonotonicTime.Duration.seconds(30)
    package static let waitingFlowsMaximum = 256
    package static let flowsMaximum = 32_768
    /// Instances of one callee that are remembered.
    package static let providersMaximum = 64
    /// Sessions with instances of one callee, not counting those that allow no flows.
    package static let calleeSessionsMaximum = 8
    /// The time that a callee's other instances have to send their verdicts once the first has.
    package static let instanceGrace = MonotonicTime.Duration.milliseconds(300)
    /// An instance that leaves a flow unanswered for so long loses it to another.
    package static let answerTimeout = MonotonicTime.Duration.seconds(1)
    /// How long after its start a workload may take to open a port; a delivery waits for it.
    package static let startTimeout = MonotonicTime.Duration.seconds(5)
    /// How often a port is looked at that the program has yet to open.
    package static let startingProbeInterval = MonotonicTime.Duration.milliseconds(100)
    package static let redialDelayFirst = MonotonicTime.Duration.milliseconds(10)
    package static let redialDelayMaximum = MonotonicTime.Duration.seconds(1)
    /// Two sessions established within this time of each other were dialled at once.
    package static let simultaneousDial = MonotonicTime.Duration.seconds(5)
    /// A permit outlives its peer's last statement by this at most.
    package static let lease = MonotonicTime.Duration.seconds(30)
    package static let probeInterval = MonotonicTime.Duration.seconds(1)
    package static let recordInterval = MonotonicTime.Duration.seconds(60)
    package static let renewalRetry = MonotonicTime.Duration.seconds(30)
    /// How long others believe that an instance is there whose host has vanished with its node. Announcing itself again is
    /// most of what an idle host of a large domain sends.
    package static let announcementLife = MonotonicTime.Duration.seconds(420)
    package static let announcementRenewal = announcementLife / 3 * 2

    /// How long an instance that leaves waits for its callers, before its program gets the stop signal.
    package static let leavingDuration = MonotonicTime.Duration.seconds(1)

    /// Replicas of a strong state that vote.
    package static let stateReplicasMaximum: UInt64 = 9
}
