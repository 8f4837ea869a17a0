// Which work a host takes, keeps and ends. Each host decides this for itself, from all hosts' statuses. Pure.
//
// Theory of operation
//
//   A workload's instances are slots. A slot that no living host claims is open, and one host has to find it a place: the one
//   where it was applied, and later the first living host in the workload's ranking. That host knows what all others have
//   promised, and asks the least loaded. It says so in its host status, ahead of the order itself, so that nobody else asks, and
//   all count what was asked as taken:
//
//     open ── one host asks another ──► that one has room, claims the slot and starts it
//      ▲                │ it refuses, or doesn't answer: the next one is asked
//      └────────────────┴───── its host says nothing for a while, or gives it up
//
//   So from the order to the start updates travel once. Only the asked host decides whether it takes the slot. Where hosts don't
//   know the same, since updates are under way or the network is partitioned, two may be asked, and a slot run twice. Then the
//   assignment with the lower epoch stays, which is the one that ran before, and the others end once that one is ready. So a
//   partition ends nothing that ran.
//
//   Hosts are judged by their heartbeats alone, and by the reader's own clock. Missing knowledge ends nothing: a spec is removed
//   only explicitly, never by being absent.
//
//   A host alone is a domain of one: it hears nobody, and so takes every slot itself.
//
//   Work that depends on the number of all slots is done when something changes (`DomainKnowledge`), not at each decision.

import Identity
import Primitives
import Workloads

package struct HostPlacer: Sendable {
    /// The host's current facts about itself.
    package struct Facts: Sendable {
        package var duty = HostStatus.Duty.open
        package var capacity = PlacementSettings.Reserve()
        package var labels: [String: String] = [:]
        package var volumes: Set<String> = []
        package var details = HostStatus.Details()
        /// The host has just begun to listen: it reports its status, but decides nothing yet.
        package var isNewcomer = false
        /// Why the host can't run some workloads, whatever room it has.
        package var obstacles: [WorkloadName: String] = [:]
        /// Needs that are met by workloads for which this placer has no order.
        package var metNeeds: Set<Need> = []
        /// Workloads whose newest images aren't here yet.
        package var unprepared: Set<WorkloadName> = []
        /// Workloads whose instances here write to volumes, named or not. No change or pressure moves them.
        package var volumeWriters: Set<WorkloadName> = []
        /// Workloads that mount a project's directory of this host. Their first instance prefers this host, where edits show at once.
        package var withLiveFiles: Set<WorkloadName> = []
        package var setbacks: [Setback] = []
        /// Workloads that a lease keeps from running twice.
        package var leased: Set<WorkloadName> = []
        package var earlier = EarlierHosts()

        package init() {}
    }

    /// A slot that runs here, as its runner says.
    package struct Launch: Hashable, Sendable {
        package enum Standing: Hashable, Sendable {
            case starting
            case ready
            case completed
            /// The program has ended several times in a row; the text describes the last end.
            case failing(String)
            /// The instance was told to end.
            case ending
        }

        package var epoch: UInt64
        package var version: UInt64
        package var standing: Standing
        /// The instance is ready, and has yet to show that its version works.
        package var isOnTrial = false
        /// Nil for the default flags of the standing.
        package var signs: InstanceFlags?

        package init(epoch: UInt64, version: UInt64, standing: Standing) {
            self.epoch = epoch
            self.version = version
            self.standing = standing
        }
    }

    /// An instruction to the runner. It is repeated until the launches show that it was carried out.
    package enum Order: Hashable, Sendable {
        /// Run it by this version of its spec, in place of another one.
        case start(Slot, epoch: UInt64, version: UInt64)
        case end(Slot, why: String)
    }

    struct OwnReservation: Sendable {
        var madeAt: MonotonicTime
        /// Since when a host has had the slot.
        var settledAt: MonotonicTime?
        /// Hosts that were asked before, and didn't answer.
        var passed: Set<String> = []
    }

    package internal(set) var hostStatus: HostStatus
    var knowledge = DomainKnowledge()
    var watch: HostWatch
    package var specs: [WorkloadName: PlacedSpec] { knowledge.specs }
    /// Slots of each workload that no living host has, or only one that is to hand them over.
    var openSlots: [WorkloadName: [Slot]] = [:]
    var ownReservations: [Slot: OwnReservation] = [:]
    /// Workloads whose order was given here, and that this host has yet to find places for.
    var ordered: Set<WorkloadName> = []
    /// Since when another host has also had each slot that runs here.
    var doubledSince: [Slot: MonotonicTime] = [:]
    /// Since when a slot has been assigned without a launch that shows it.
    var unstartedSince: [Slot: MonotonicTime] = [:]
    /// Since when each slot has been due to be taken away here, which leaves it missing for a moment.
    var goingSince: [Slot: MonotonicTime] = [:]
    /// Workloads that failed here, and until when they aren't tried again.
    var failures: [WorkloadName: (refusal: HostStatus.Refusal, until: MonotonicTime)] = [:]
    /// The last version of each instance with volumes that has failed here, and gone to another host.
    var givenUpVersions: [Slot: UInt64] = [:]
    /// The epochs of this host's assignments from before its restart.
    var formerEpochs: [Slot: UInt64] = [:]
    /// Versions that others have tried in vain, and that have worked nowhere yet.
    var failedVersions: [WorkloadName: UInt64] = [:]
    /// The scalers of workloads whose number of instances this host decides.
    var scalers: [WorkloadName: InstanceScaler] = [:]
    /// The resource usage of this host's instances.
    package var usages: [Slot: InstanceScaler.Usage] = [:]
    /// Slots whose programs aren't started now, since their needs aren't met.
    package internal(set) var held: Set<Slot> = []
    /// Slots that take a lost instance's place, and have yet to start.
    var replacements: Set<Slot> = []
    /// The facts at the last decision.
    var facts = Facts()
    /// The slot that this host hands over, to spread the work or to relieve itself.
    var spreading: (slot: Slot, since: MonotonicTime)?
    /// When this host next checks the spread of the work.
    var spreadsAt: MonotonicTime?
    /// When this host may next hand an instance over because of pressure; nil without pressure.
    var shedsAt: MonotonicTime?
    private var awakeAt: MonotonicTime?
    /// When this host was last known to have missed the others' statuses.
    private var awayAt: MonotonicTime?
    private var wakesAt: MonotonicTime?
    /// When `decide` is due again, if nothing is heard before; each heartbeat may put it off.
    package var next: MonotonicTime? { .earlier(wakesAt, knowledge.nextSilence) }

    /// - Parameter begun: by the wall clock, in milliseconds.
    package init(host: String, begun: UInt64) {
        hostStatus = HostStatus(host: host, begun: begun)
        watch = HostWatch(number: begun)
    }

    // MARK: Knowledge

    /// - Parameter isNew: whether the order was given here, so that this host finds the places.
    package mutating func take(_ spec: PlacedSpec, isNew: Bool = false) {
        knowledge.take(spec)
        if isNew { ordered.insert(spec.workload) }
    }

    /// Another placer decides about the workload from now on. Nothing of it ends.
    package mutating func release(_ name: WorkloadName) {
        knowledge.release(name)
        hostStatus.assignments = hostStatus.assignments.filter { $0.key.workload != name }
    }

    /// Whether this host has the slot, or may yet get it.
    package func mayGet(_ slot: Slot) -> Bool {
        hostStatus.assignments[slot] != nil || openSlots[slot.workload]?.contains(slot) == true
    }

    /// A host's heartbeat: any other number than before.
    ///
    /// - Parameters:
    ///   - run: `begun` of the sender's status, for which alone the heartbeat vouches; nil from earlier releases.
    ///   - usages: of its instances that are autoscaled.
    ///   - requests: nil from earlier releases.
    /// - Returns: whether it was taken for dead until now, or hadn't been heard yet.
    @discardableResult
    package mutating func hear(
        _ host: String, beat: UInt64, of run: UInt64? = nil, _ usages: [Slot: InstanceScaler.Usage] = [:],
        requests: HeartbeatRequests? = nil, at now: MonotonicTime
    ) -> Bool {
        guard host != hostStatus.host else {
            hearOwn(beat: beat, at: now)
            return false
        }
        align(at: now)
        if let requests {
            knowledge.earlier.remove(host)
            follow(requests, of: host, at: now)
        } else if knowledge.hosts[host] != nil {
            knowledge.earlier.insert(host)
        }
        return knowledge.hear(host, beat: beat, of: run, usages, at: now)
    }

    /// Forgets a host, unless it has restarted since `time`.
    package mutating func forget(_ host: String, before time: UInt64) {
        knowledge.forget(host, before: time)
    }

    /// The others forget all runs of this host's name up to `time`, so this one says that it is later, whatever its clock shows.
    package mutating func begin(after time: UInt64) { hostStatus.begun = max(hostStatus.begun, time + 1) }

    /// Has other hosts take its status once more, though it says the same.
    package mutating func repeatStatus() { hostStatus.number += 1 }

    /// Accepts a forgotten host again.
    package mutating func readmit(_ host: String) { knowledge.readmit(host) }

    /// Records a host status, unless a newer one is known.
    package mutating func take(_ other: HostStatus, at now: MonotonicTime) {
        guard other.host == hostStatus.host else { return knowledge.take(other, at: now) }
        if other.begun != hostStatus.begun {
            formerEpochs.merge(other.assignments.mapValues(\.epoch)) { max($0, $1) }
        }
        // This host's own status, from before its clock was set back.
        if other.isLater(than: hostStatus), other.begun >= hostStatus.begun {
            hostStatus.begun = other.begun + 1
        }
    }

    /// Host statuses of all other hosts that were ever heard of.
    package var others: [HostStatus] { knowledge.hosts.values.map(\.hostStatus) }

    /// The statuses of all hosts including this one, sorted by name.
    package var allHosts: [HostStatus] { (others + [hostStatus]).sorted { $0.host < $1.host } }

    /// Stands for another host's status and life: it changes when either does.
    package struct HostMark: Equatable {
        let host: String
        let run: UInt64
        let number: UInt64
        let isAlive: Bool
    }

    /// In an order that lasts for as long as the hosts are the same.
    package func marks(at now: MonotonicTime) -> [HostMark] {
        knowledge.hosts.map { host, known in
            HostMark(
                host: host, run: known.hostStatus.begun, number: known.hostStatus.number,
                isAlive: knowledge.isAlive(host, at: now))
        }
    }

    /// Whether each host watches only some of the others.
    package var isLargeDomain: Bool { knowledge.hosts.count > Limits.watchedHosts }

    /// This host, and the hosts that were alive at the last decision.
    var livingHosts: [HostStatus] {
        [hostStatus] + knowledge.living.compactMap { knowledge.hosts[$0]?.hostStatus }
    }

    package func isAlive(_ host: String, at now: MonotonicTime) -> Bool {
        host == hostStatus.host || knowledge.isAlive(host, at: now)
    }

    /// For how long a host that is taken for dead hasn't been heard, at least; nil for the others.
    package func silence(of host: String, at now: MonotonicTime) -> MonotonicTime.Duration? {
        isAlive(host, at: now) ? nil : knowledge.hosts[host].map { now - $0.heardAt }
    }

    /// The hosts that have fallen silent together with many others, so that their work waits to be replaced.
    package var heldHosts: [String] { knowledge.held.keys.sorted() }

    /// When a host came or went last.
    package var hostsChangedAt: MonotonicTime { knowledge.changedAt }

    // MARK: Decisions

    /// Called at each heartbeat, including this host's. After a sleep it knows nothing of the others, and gives them time.
    package mutating func stayAwake(at now: MonotonicTime) {
        if let awakeAt, now - awakeAt > Limits.placerSleepDuration {
            knowledge.wakeUp(at: now)
            awayAt = now
        }
        awakeAt = now
    }

    /// Whether this host has had time, since its start or its last sleep, to hear what the others did meanwhile.
    package func hasCaughtUp(at now: MonotonicTime) -> Bool {
        knowledge.hosts.isEmpty || awayAt.map { now - $0 >= Limits.catchUpDuration } ?? true
    }

    /// - Parameter launches: all slots that the runner has, however they are.
    package mutating func decide(
        _ launches: [Slot: Launch], _ facts: Facts, at now: MonotonicTime
    ) -> [Order] {
        stayAwake(at: now)
        wakesAt = nil
        let before = hostStatus
        hostStatus.duty = facts.duty
        hostStatus.capacity = facts.capacity
        hostStatus.labels = facts.labels
        hostStatus.volumes = facts.volumes
        hostStatus.details = facts.details
        self.facts = facts
        hostStatus.setbacks = facts.setbacks
        if hostStatus.duty != before.duty || hostStatus.labels != before.labels { knowledge.doubtAll() }
        // Another version, or the same one after another, is tried again.
        failures = failures.filter {
            $0.value.until > now && $0.value.refusal.version == specs[$0.key]?.version
        }
        failedVersions = failedVersions.filter { $0.value == specs[$0.key]?.version }
        hostStatus.refusals = failures.mapValues(\.refusal)
        for (name, obstacle) in facts.obstacles {
            guard let spec = specs[name] else { continue }
            hostStatus.refusals[name] = HostStatus.Refusal(version: spec.version, reason: obstacle)
        }
        knowledge.noteLiving(at: now)
        if facts.isNewcomer || knowledge.isAlone { awayAt = now }
        adopt(launches)
        settleCounts(isNewcomer: facts.isNewcomer, at: now)
        var orders: [Order] = []
        if !facts.isNewcomer {
            spread(at: now)
            shed(at: now)
            orders = keepClaims(launches, at: now)
            if hostStatus.assignments != before.assignments {
                knowledge.doubtChanges(from: before, to: hostStatus)
                knowledge.noteServing(hostStatus)
            }
            orders += fillOpenSlots(at: now)
            holdForNeeds()
        }
        if hostStatus != before { hostStatus.number += 1 }
        return orders
    }

    mutating func wake(at time: MonotonicTime) { wakesAt = .earlier(wakesAt, time) }
}

extension Limits {
    /// The time that sessions and statuses take to return after a boot or a sleep.
    static let catchUpDuration = MonotonicTime.Duration.seconds(5)
    /// After a gap this long, a placer assumes that it was asleep itself, not that the others were silent.
    package static let placerSleepDuration = MonotonicTime.Duration.milliseconds(1_750)
    /// A host that was asked to take a slot, and doesn't within this time, is passed over. The next one has twice as long.
    package static let reservationTimeout = MonotonicTime.Duration.seconds(2)
    /// A reservation stays for this long after its slot was taken, so that all hosts hear of the assignment first.
    package static let settledAskDuration = MonotonicTime.Duration.seconds(1)
    /// When two hosts run one slot, the loser goes on for this long after the winner is ready.
    package static let doubledDuration = MonotonicTime.Duration.seconds(1)
    /// An assignment without a launch after this time is given up.
    package static let unstartedDuration = MonotonicTime.Duration.seconds(10)
    /// A workload that failed here isn't tried again for so long, where others may have it.
    package static let failureRestDuration = MonotonicTime.Duration.seconds(300)
}
