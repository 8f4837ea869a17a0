// A host's knowledge of the other hosts and of the specs, indexed so that the cost of a change depends only on its size.

import Identity
import Primitives
import Workloads

struct DomainKnowledge: Sendable {
    struct KnownHost: Sendable {
        var hostStatus: HostStatus
        var beat: UInt64
        /// When the host's heartbeat last changed, or this host began to await it.
        var heardAt: MonotonicTime
        /// See `HeartbeatRequests.slowdown`.
        var slowdown: UInt64 = 1
        var silenceLimit = Limits.hostSilenceTimeout
        /// How many of its heartbeats were heard. After some, its host status is that of its present life.
        var beats = 0
        /// The resource usage of the host's instances, from its last heartbeat.
        var usages: [Slot: InstanceScaler.Usage] = [:]
        /// The end of the last short silence for which the host was, or would have been, taken for dead.
        var falseAlarmAt: MonotonicTime?
        /// Whether the host has restarted since its last heartbeat, so that its silence was no false alarm.
        var hasRestarted = false
        /// The last heartbeat of a run whose status hasn't come. It counts once that status is here.
        var earlyBeat: (run: UInt64, beat: UInt64, at: MonotonicTime)?

        /// When the host is taken for dead, if it is awaited and stays silent.
        var deadline: MonotonicTime { heardAt + silenceLimit }
    }

    var hosts: [String: KnownHost] = [:]
    private(set) var specs: [WorkloadName: PlacedSpec] = [:]
    /// The workloads that have an instance on each host.
    private(set) var everywhere: Set<WorkloadName> = []
    /// The autoscaled workloads.
    private(set) var scaled: Set<WorkloadName> = []
    /// For each slot, the other hosts that have an assignment, and those that made a reservation. Dead hosts are included.
    private(set) var claimants: [Slot: [String]] = [:]
    private(set) var askers: [Slot: [String]] = [:]
    /// The other hosts that were alive at the last decision, and those that weren't.
    var living: Set<String> = []
    var dead: Set<String> = []
    /// Hosts whose assignments count though they are silent: those that are known from the disk and weren't heard yet, since this
    /// host may be the one that was away, and those that are `held`.
    var absent: Set<String> = []
    /// Until when the assignments of hosts count that have fallen silent together with many others.
    var held: [String: MonotonicTime] = [:]
    /// The silent hosts that have announced a reboot, and are still awaited.
    var rebooting: Set<String> = []
    /// When a host came or went last.
    var changedAt = MonotonicTime(nanoseconds: 0)
    /// Whether a host was added or forgotten since the last decision.
    var areHostsChanged = false
    /// The hosts whose silence counts. The others live until one that watches them says otherwise.
    var awaited: Set<String> = []
    /// The hosts that this one watches; nil for all.
    var neighbours: Set<String>?
    /// Hosts of earlier releases, by their last heartbeat.
    var earlier: Set<String> = []
    /// All other hosts in the order of the ring, from this host on; empty until it is needed.
    var ring: [String] = []
    var anyHeardAt = MonotonicTime(nanoseconds: 0)
    /// The factor of the timeouts, which is above 1 while this host is late itself.
    var slowdown: UInt64 = 1
    /// Workloads that may have open slots, because of changes since the last check.
    var doubts: Set<WorkloadName> = []
    /// Slots that were seen to serve.
    private(set) var served: Set<Slot> = []
    /// Hosts that were removed, and when, by the wall clock.
    private var forgotten: [String: UInt64] = [:]

    mutating func take(_ spec: PlacedSpec) {
        let name = spec.workload
        var spec = spec
        spec.scaled = specs[name]?.scaled
        specs[name] = spec
        if spec.isScaled { scaled.insert(name) } else { scaled.remove(name) }
        if spec.isForEachHost { everywhere.insert(name) } else { everywhere.remove(name) }
        doubts.insert(name)
        // After a stop, the next start counts as a first start.
        if spec.isRemoved || spec.placement.count == .number(0) {
            served = served.filter { $0.workload != name }
        }
    }

    mutating func release(_ name: WorkloadName) {
        var spec = PlacedSpec(workload: name, version: 0)
        spec.isRemoved = true
        take(spec)
        specs[name] = nil
    }

    /// How many instances there are to be from now on.
    mutating func scale(_ name: WorkloadName, to count: UInt64) {
        guard let before = specs[name]?.count else { return }
        specs[name]?.scaled = count
        if specs[name]?.count != before { doubts.insert(name) }
    }

    // MARK: Hosts

    mutating func take(_ other: HostStatus, at now: MonotonicTime) {
        if let time = forgotten[other.host], other.begun <= time { return }
        guard let known = hosts[other.host] else {
            // Whether the host lives is known once its beat changes; until then it has the benefit of the doubt.
            hosts[other.host] = KnownHost(hostStatus: other, beat: 0, heardAt: now)
            (areHostsChanged, ring) = (true, [])
            expect(other.host, since: now)
            return index(nil, other)
        }
        guard other.isLater(than: known.hostStatus) else { return }
        hosts[other.host]?.hostStatus = other
        if other.begun != known.hostStatus.begun {
            hosts[other.host]?.falseAlarmAt = nil
            hosts[other.host]?.hasRestarted = true
        }
        index(known.hostStatus, other)
        guard let early = known.earlyBeat, early.run == other.begun else { return }
        hosts[other.host]?.earlyBeat = nil
        _ = hear(other.host, beat: early.beat, of: early.run, [:], at: max(early.at, known.heardAt))
    }

    mutating func forget(_ host: String, before time: UInt64) {
        forgotten[host] = time
        guard let known = hosts[host], known.hostStatus.begun <= time else { return }
        hosts[host] = nil
        awaited.remove(host)
        earlier.remove(host)
        (areHostsChanged, ring) = (true, [])
        index(known.hostStatus, HostStatus(host: host, begun: 0))
    }

    /// A host that was given up is believed again.
    mutating func readmit(_ host: String) -> Bool { forgotten.removeValue(forKey: host) != nil }

    private mutating func index(_ old: HostStatus?, _ new: HostStatus) {
        let host = new.host
        func note<Value>(_ old: [Slot: Value], _ new: [Slot: Value], in places: inout [Slot: [String]]) {
            for slot in old.keys where new[slot] == nil {
                places[slot]?.removeAll { $0 == host }
                if places[slot]?.isEmpty == true { places[slot] = nil }
            }
            for slot in new.keys where old[slot] == nil { places[slot, default: []].append(host) }
        }
        if let known = hosts[host], known.beats >= DomainKnowledge.surelyLiving { noteServing(new) }
        note(old?.assignments ?? [:], new.assignments, in: &claimants)
        note(old?.reservations ?? [:], new.reservations, in: &askers)
        doubtChanges(from: old, to: new)
    }

    /// After so many heartbeats a host's status is that of its present life.
    static let surelyLiving = 3

    mutating func noteServing(_ hostStatus: HostStatus) {
        for (slot, claim) in hostStatus.assignments where claim.isServing {
            if specs[slot.workload]?.isWanted == true { served.insert(slot) }
        }
    }

    // MARK: Doubts

    mutating func doubtAll() { doubts = Set(specs.keys) }

    /// A host that comes or goes fills or opens only the slots that it claims.
    mutating func doubtAssignments(of host: HostStatus) {
        for slot in host.assignments.keys { doubts.insert(slot.workload) }
    }

    /// Marks the workloads whose slots may have been opened or filled by a change in a host's status.
    mutating func doubtChanges(from old: HostStatus?, to new: HostStatus) {
        guard let old else { return doubtAssignments(of: new) }
        guard old.duty == new.duty, old.labels == new.labels else { return doubtAll() }
        doubts.formUnion(old.details.returning.symmetricDifference(new.details.returning))
        for (slot, claim) in new.assignments where old.assignments[slot] != claim {
            doubts.insert(slot.workload)
        }
        for slot in old.assignments.keys where new.assignments[slot] == nil { doubts.insert(slot.workload) }
    }
}
