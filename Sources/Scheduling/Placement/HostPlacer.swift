// The scheduler. Each host decides from all hosts' statuses which instances it starts and stops. No I/O.
//
// Theory of operation
//
//   Each instance of a workload is a slot. A slot that isn't assigned to a live host is open, and one host coordinates its
//   placement. The coordinator is initially the host on which the workload was applied, and later the first live host in the
//   workload's ranking. The coordinator reserves the least loaded host, and publishes the reservation in its own host status,
//   ahead of the deployment order. Other hosts therefore count that capacity as used, and make no reservation:
//
//     open ── reservation ──► the reserved host has capacity, assigns itself the slot and starts it
//       ▲          │ refusal or timeout: the next host is tried
//       └──────────┴───── the assigned host falls silent or gives the slot up
//
//   Starting an instance thus takes one round of updates. Only the reserved host decides whether to accept. If hosts disagree,
//   because of updates in flight or a partition, a slot may run twice. The assignment with the lower epoch, which ran first, then
//   wins. The other instances stop once the winner is ready. So a partition normally stops no instance that was already running.
//   A service with automatic failover is an exception, because it stops when its host's lease expires.
//
//   Liveness depends only on heartbeats and the local clock. Missing information stops nothing: a spec is removed only
//   explicitly, never by being absent.
//
//   A standalone host is a domain of one, and runs every slot itself.
//
//   Work proportional to the total number of slots is done on changes (`HostAndSpecIndex`), not per decision.

import Identity
import Primitives
import Workloads

package struct HostPlacer: Sendable {
    /// The local host's current state, as input to `decidePlacement`.
    package struct LocalHostState: Sendable {
        package var duty = HostStatus.SchedulingStatus.open
        package var capacity = PlacementSettings.ResourceRequest()
        package var labels: [String: String] = [:]
        package var volumes: Set<String> = []
        package var details = HostStatus.Details()
        /// Whether the host has just connected. It reports its status, but makes no decisions yet.
        package var isNewcomer = false
        /// For each workload that this host can't run regardless of capacity, the reason.
        package var obstacles: [WorkloadName: String] = [:]
        /// The start dependencies that are already satisfied by workloads that this scheduler doesn't manage.
        package var metNeeds: Set<StartDependency> = []
        /// Workloads that run an older version on this host, and whose newest images aren't here yet.
        package var unprepared: Set<WorkloadName> = []
        /// Workloads whose local instances write to volumes or mounted directories on this host. Updates and resource pressure
        /// don't move them to other hosts.
        package var volumeWriters: Set<WorkloadName> = []
        /// Workloads whose current deployment order asks for a restart on the same host.
        package var restartsInPlace: Set<WorkloadName> = []
        /// Workloads that mount a local project directory. The first instance of each such workload prefers this host, because
        /// edits to the directory are visible here immediately.
        package var withLiveFiles: Set<WorkloadName> = []
        package var setbacks: [DeploymentProblemReport] = []
        /// Workloads that may run only while their host holds an expiring permission (a lease), so that they don't run twice.
        package var leased: Set<WorkloadName> = []
        package var earlier = HostsWithoutOrderEncryption()

        package init() {}
    }

    /// A local instance, as reported by the runner.
    package struct LocalInstance: Hashable, Sendable {
        package enum InstancePhase: Hashable, Sendable {
            case starting
            case ready
            case completed
            /// The program has failed several times in a row, or has failed and won't be restarted; the text describes the last exit.
            case failing(String)
            /// The instance is stopping.
            case ending
        }

        package var epoch: UInt64
        package var version: UInt64
        package var standing: InstancePhase
        /// Whether the instance is ready but its version has not yet proved stable.
        package var isOnTrial = false
        /// Facts about the instance, such as whether it has started or is healthy. Nil means the defaults for the phase in `standing`.
        package var signs: InstanceStateFlags?

        package init(epoch: UInt64, version: UInt64, standing: InstancePhase) {
            self.epoch = epoch
            self.version = version
            self.standing = standing
        }
    }

    /// An instruction to the runner to start or stop an instance. `decidePlacement` repeats it until the runner reports that it was performed.
    package enum RunnerInstruction: Hashable, Sendable {
        /// Run this instance with the given version of its workload's settings, replacing any other version.
        case start(Slot, epoch: UInt64, version: UInt64)
        case end(Slot, why: String)
    }

    struct ReservationProgress: Sendable {
        var createdAt: MonotonicTime
        /// When this host first saw that some host had taken the instance.
        var assignedAt: MonotonicTime?
        /// The hosts that were asked to run the instance earlier, but didn't accept in time.
        var timedOutHosts: Set<String> = []
    }

    package internal(set) var hostStatus: HostStatus
    var knowledge = HostAndSpecIndex()
    var watch: HeartbeatSchedule
    package var specs: [WorkloadName: SchedulingSpec] { knowledge.specs }
    /// For each workload, the instances that need a host, because no live host has them or because they are moving to another host.
    var openSlots: [WorkloadName: [Slot]] = [:]
    var ownReservations: [Slot: ReservationProgress] = [:]
    /// Workloads that were applied on this host and that it has yet to place.
    var appliedHere: Set<WorkloadName> = []
    /// For each local instance that must give way to a duplicate on another host, when `Limits.duplicateGracePeriod` began.
    var duplicatedSince: [Slot: MonotonicTime] = [:]
    /// For each instance that is assigned to this host but isn't running, when that was first noticed.
    var unstartedSince: [Slot: MonotonicTime] = [:]
    /// For each local instance that is waiting to be stopped for a restart or a move, when the wait began.
    var disruptionPendingSince: [Slot: MonotonicTime] = [:]
    /// Workloads that failed here, and when their backoff expires.
    var failures: [WorkloadName: (refusal: HostStatus.WorkloadRefusal, until: MonotonicTime)] = [:]
    /// For each instance that writes to volumes, the last version that failed on this host and was left for another host to try.
    var abandonedVersions: [Slot: UInt64] = [:]
    /// For each instance that this host had before it restarted, the `epoch` of that assignment. A new assignment gets a higher number.
    var previousEpochs: [Slot: UInt64] = [:]
    /// Versions that have failed on some host and succeeded on none.
    var failedVersions: [WorkloadName: UInt64] = [:]
    /// The scalers of workloads whose number of instances this host decides.
    var scalers: [WorkloadName: WorkloadAutoscaler] = [:]
    /// The resource usage of this host's autoscaled instances.
    package var usages: [Slot: WorkloadAutoscaler.Usage] = [:]
    /// Instances that must not start yet because their dependencies aren't satisfied.
    package internal(set) var held: Set<Slot> = []
    /// Instances that replace a lost instance and have yet to start.
    var replacements: Set<Slot> = []
    /// The local host's state as of the last call to `decidePlacement`.
    var facts = LocalHostState()
    /// The instance that is moving to another host, to even out the load or because this host is short of resources.
    var handover: (slot: Slot, since: MonotonicTime)?
    /// When this host next checks whether to rebalance.
    var nextRebalanceAt: MonotonicTime?
    /// When this host may next evict an instance, or nil if it isn't under pressure.
    var nextEvictionAt: MonotonicTime?
    private var awakeAt: MonotonicTime?
    /// The last time at which this host was disconnected or suspended, and so may have missed other hosts' statuses.
    private var lastDisconnectedAt: MonotonicTime?
    private var wakesAt: MonotonicTime?
    /// When `decidePlacement` must run again if no update arrives first. A heartbeat may postpone it.
    package var nextDeadline: MonotonicTime? { .earlier(wakesAt, knowledge.nextLivenessDeadline) }

    /// Creates the scheduler for `host`. `begun` is the wall-clock time at which the host's runner process started, in milliseconds.
    package init(host: String, begun: UInt64) {
        hostStatus = HostStatus(host: host, begun: begun)
        watch = HeartbeatSchedule(number: begun)
    }

    // MARK: Domain state

    /// Adds or updates a spec.
    ///
    /// - Parameter isNew: whether it was applied on this host, which then coordinates its placement.
    package mutating func updateSpec(_ spec: SchedulingSpec, wasAppliedHere isNew: Bool = false) {
        knowledge.storeSpec(spec)
        if isNew { appliedHere.insert(spec.workload) }
    }

    /// Forgets a workload without stopping its instances, so that another `HostPlacer` can take the instances over.
    package mutating func forgetWorkloadLeavingInstances(_ name: WorkloadName) {
        knowledge.removeSpec(name)
        hostStatus.assignments = hostStatus.assignments.filter { $0.key.workload != name }
    }

    /// Returns whether the instance `slot` is assigned to this host, or still needs a host.
    package func isAssignedHereOrUnassigned(_ slot: Slot) -> Bool {
        hostStatus.assignments[slot] != nil || openSlots[slot.workload]?.contains(slot) == true
    }

    /// Handles a heartbeat from `host`. The heartbeat counts as new if `beat` differs in any way from the previous value.
    ///
    /// - Parameters:
    ///   - run: the sender's start time (`begun`), from the host status that the heartbeat belongs to. Nil if the sender runs an
    ///     earlier release.
    ///   - usages: the resource usage of the sender's autoscaled instances.
    ///   - requests: the heartbeats that the sender requests from other hosts. Nil if the sender runs an earlier release.
    /// - Returns: whether the sender was considered dead or had sent no heartbeat before. False if the heartbeat isn't counted,
    ///   for example because the sender's status hasn't arrived yet.
    @discardableResult
    package mutating func handleHeartbeat(
        _ host: String, beat: UInt64, of run: UInt64? = nil, _ usages: [Slot: WorkloadAutoscaler.Usage] = [:],
        requests: HeartbeatProbeRequests? = nil, at now: MonotonicTime
    ) -> Bool {
        guard host != hostStatus.host else {
            handleOwnHeartbeat(beat: beat, at: now)
            return false
        }
        expediteHeartbeatIfNearlyDue(at: now)
        if let requests {
            knowledge.earlier.remove(host)
            handleHeartbeatRequests(requests, of: host, at: now)
        } else if knowledge.hosts[host] != nil {
            knowledge.earlier.insert(host)
        }
        return knowledge.recordHeartbeat(host, beat: beat, of: run, usages, at: now)
    }

    /// Removes `host` from the hosts that this scheduler knows, unless `host` has restarted after `time`.
    package mutating func removeHost(_ host: String, unlessRestartedAfter time: UInt64) {
        knowledge.removeHost(host, unlessStartedAfter: time)
    }

    /// Makes the start time that this host reports later than `time`. Other hosts that removed this host at `time` ignore its
    /// statuses unless the reported start time is later.
    package mutating func advanceReportedStartTime(past time: UInt64) {
        hostStatus.begun = max(hostStatus.begun, time + 1)
    }

    /// Returns the start time that is recorded for `host` if that time is later than `run`, the start time that `host` reports.
    /// Otherwise returns nil. While the recorded time is later, this host ignores the statuses that carry `run`.
    ///
    /// The recorded time can be later if the clock of `host` was set back, and `host` has lost its own last status.
    package func recordedStartTime(of host: String, ifLaterThan run: UInt64) -> UInt64? {
        knowledge.hosts[host].flatMap { $0.hostStatus.begun > run ? $0.hostStatus.begun : nil }
    }

    /// Increments the status number, so that other hosts accept the unchanged status again.
    package mutating func incrementStatusSequenceNumber() { hostStatus.number += 1 }

    /// Undoes `removeHost`, so that the statuses of `host` are accepted again.
    ///
    /// - Returns: Whether `host` had been removed.
    @discardableResult
    package mutating func readmitHost(_ host: String) -> Bool { knowledge.clearHostRemoval(host) }

    /// Records a host status, unless a newer one is known.
    package mutating func recordHostStatus(_ other: HostStatus, at now: MonotonicTime) {
        guard other.host == hostStatus.host else { return knowledge.storeHostStatusIfNewer(other, at: now) }
        if other.begun != hostStatus.begun {
            previousEpochs.merge(other.assignments.mapValues(\.epoch)) { max($0, $1) }
        }
        // If the clock was set back, a status that this host sent before it restarted looks newer than its current status. So
        // report a start time that is later than the one in the old status.
        if other.isNewer(than: hostStatus), other.begun >= hostStatus.begun {
            hostStatus.begun = other.begun + 1
        }
    }

    /// The statuses of all other known hosts, live or dead.
    package var otherHostStatuses: [HostStatus] { knowledge.hosts.values.map(\.hostStatus) }

    /// The statuses of all hosts including this one, sorted by name.
    package var allHosts: [HostStatus] { (otherHostStatuses + [hostStatus]).sorted { $0.host < $1.host } }

    /// A token that changes whenever another host's status or liveness does.
    package struct HostStatusFingerprint: Equatable {
        let host: String
        let run: UInt64
        let number: UInt64
        let isAlive: Bool
    }

    /// Returns a value for each other host, which changes when that host's status or liveness changes. The order is stable while
    /// the set of hosts is unchanged.
    package func otherHostFingerprints(at now: MonotonicTime) -> [HostStatusFingerprint] {
        knowledge.hosts.map { host, known in
            HostStatusFingerprint(
                host: host, run: known.hostStatus.begun, number: known.hostStatus.number,
                isAlive: knowledge.isAlive(host, at: now))
        }
    }

    /// Whether the domain is so large that each host monitors only some of the others.
    package var isLargeDomain: Bool { knowledge.hosts.count > Limits.watchedHosts }

    /// This host, and the hosts that were alive at the last decision.
    var livingHosts: [HostStatus] {
        [hostStatus] + knowledge.living.compactMap { knowledge.hosts[$0]?.hostStatus }
    }

    package func isAlive(_ host: String, at now: MonotonicTime) -> Bool {
        host == hostStatus.host || knowledge.isAlive(host, at: now)
    }

    /// Returns how long a host that is presumed dead has been silent, at least. Returns nil for a live or unknown host.
    package func silenceDuration(of host: String, at now: MonotonicTime) -> MonotonicTime.Duration? {
        isAlive(host, at: now) ? nil : knowledge.hosts[host].map { now - $0.heardAt }
    }

    /// Whether other hosts are known, but no heartbeat has arrived from any of them.
    package var hasReceivedNoHeartbeats: Bool { knowledge.hasReceivedNoHeartbeats }

    /// The hosts that have stopped sending heartbeats, but whose instances aren't replaced yet because many hosts stopped at once.
    package var hostsWithDeferredFailover: [String] { knowledge.held.keys.sorted() }

    /// When the set of live hosts last changed.
    package var hostsChangedAt: MonotonicTime { knowledge.changedAt }

    // MARK: Decisions

    /// Detects from a long gap between calls that this host was suspended, and then restarts the other hosts' silence timers.
    package mutating func resetLivenessTimersAfterSuspend(at now: MonotonicTime) {
        if let awakeAt, now - awakeAt > Limits.placerSleepDuration {
            knowledge.restartHeartbeatTimeouts(at: now)
            lastDisconnectedAt = now
        }
        awakeAt = now
    }

    /// Whether this host has had time to receive the others' statuses since it started or resumed.
    package func hasHadTimeToSyncStatuses(at now: MonotonicTime) -> Bool {
        knowledge.hosts.isEmpty || lastDisconnectedAt.map { now - $0 >= Limits.catchUpDuration } ?? true
    }

    /// Updates this host's status, and returns the instances to start and stop.
    ///
    /// - Parameter launches: every local instance, in any state.
    package mutating func decidePlacement(
        localInstances launches: [Slot: LocalInstance], localState facts: LocalHostState,
        at now: MonotonicTime
    ) -> [RunnerInstruction] {
        resetLivenessTimersAfterSuspend(at: now)
        wakesAt = nil
        let before = hostStatus
        hostStatus.duty = facts.duty
        hostStatus.capacity = facts.capacity
        hostStatus.labels = facts.labels
        hostStatus.volumes = facts.volumes
        hostStatus.details = facts.details
        self.facts = facts
        hostStatus.setbacks = facts.setbacks
        if hostStatus.duty != before.duty || hostStatus.labels != before.labels {
            knowledge.markAllWorkloadsForRecheck()
        }
        // Any change of the workload's version clears its failure backoff, even if the failed version is deployed again later.
        failures = failures.filter {
            $0.value.until > now && $0.value.refusal.version == specs[$0.key]?.version
        }
        failedVersions = failedVersions.filter { $0.value == specs[$0.key]?.version }
        hostStatus.refusals = failures.mapValues(\.refusal)
        for (name, obstacle) in facts.obstacles {
            guard let spec = specs[name] else { continue }
            hostStatus.refusals[name] = HostStatus.WorkloadRefusal(version: spec.version, reason: obstacle)
        }
        knowledge.updateLiveness(at: now)
        if facts.isNewcomer || knowledge.isAwaitingFirstHeartbeat { lastDisconnectedAt = now }
        syncAssignments(with: launches)
        updateAutoscaledCounts(hasJustConnected: facts.isNewcomer, at: now)
        var orders: [RunnerInstruction] = []
        if !facts.isNewcomer {
            rebalanceInstances(at: now)
            evictInstanceIfUnderPressure(at: now)
            orders = reconcileLocalAssignments(with: launches, at: now)
            if hostStatus.assignments != before.assignments {
                knowledge.markAffectedWorkloadsForRecheck(oldStatus: before, newStatus: hostStatus)
                knowledge.rememberSlotsSeenServing(in: hostStatus)
            }
            orders += placeUnassignedInstances(at: now)
            recomputeDependencyBlockedSlots()
        }
        if hostStatus != before { hostStatus.number += 1 }
        return orders
    }

    mutating func scheduleNextDecision(at time: MonotonicTime) { wakesAt = .earlier(wakesAt, time) }
}

extension Limits {
    /// The time allowed for sessions and host statuses to be reestablished after a boot or a suspend.
    static let catchUpDuration = MonotonicTime.Duration.seconds(5)
    /// If the scheduler hasn't run for longer than this, it assumes that this host was suspended, rather than that the other
    /// hosts were silent.
    package static let placerSleepDuration = MonotonicTime.Duration.milliseconds(1_750)
    /// The base time that a host has to accept a request to run an instance. After a timeout, the next host is asked, and
    /// normally gets longer; see `reservationAcceptTimeout`.
    package static let reservationTimeout = MonotonicTime.Duration.seconds(2)
    /// How long a request to run an instance stays published after a host has taken the instance. The delay lets all hosts see
    /// that the instance is taken before the request disappears.
    package static let reservationLingerDuration = MonotonicTime.Duration.seconds(1)
    /// If an instance runs on two hosts, how long the surplus one keeps running after the one that stays is ready.
    package static let duplicateGracePeriod = MonotonicTime.Duration.seconds(1)
    /// How long an assigned instance may remain unstarted before this host gives it up, if another host is eligible.
    package static let unstartedDuration = MonotonicTime.Duration.seconds(10)
    /// How long a workload that failed here isn't retried here, if other hosts can run it.
    package static let failureBackoffDuration = MonotonicTime.Duration.seconds(300)
}
