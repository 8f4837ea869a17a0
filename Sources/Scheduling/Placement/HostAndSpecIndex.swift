// A host's knowledge of the other hosts and of the workload specs. Indexes limit the work after a change to the affected workloads.

import Identity
import Primitives
import Workloads

struct HostAndSpecIndex: Sendable {
    struct KnownHost: Sendable {
        var hostStatus: HostStatus
        var beat: UInt64
        /// The time of the last new heartbeat from the monitored host, or the time at which the local host began to wait for one.
        var heardAt: MonotonicTime
        /// The factor by which the host has requested longer timeouts; see `HeartbeatProbeRequests.slowdown`.
        var slowdown: UInt64 = 1
        var silenceLimit = Limits.hostSilenceTimeout
        /// The number of heartbeats received from the host. After a few heartbeats, the stored `HostStatus` is known not to date
        /// from before the host's last restart.
        var beats = 0
        /// The resource usage of the host's instances, from its last heartbeat.
        var usages: [Slot: WorkloadAutoscaler.Usage] = [:]
        /// When the last false alarm about the host ended. A false alarm is a short gap in heartbeats during which the host was,
        /// or would have been, wrongly presumed dead.
        var falseAlarmAt: MonotonicTime?
        /// Whether the host has restarted since its last heartbeat. If so, the gap in its heartbeats was a real outage and not a
        /// false alarm.
        var hasRestarted = false
        /// The last heartbeat that a newly started runner sent before its `HostStatus` arrived here. The heartbeat is processed
        /// when the status arrives.
        var earlyBeat: (run: UInt64, beat: UInt64, at: MonotonicTime)?

        /// The time at which the other host will be presumed dead unless a heartbeat arrives. Applies if the local host monitors
        /// that host's heartbeats.
        var deadline: MonotonicTime { heardAt + silenceLimit }
    }

    var hosts: [String: KnownHost] = [:]
    private(set) var specs: [WorkloadName: SchedulingSpec] = [:]
    /// The workloads that are configured to run one instance on every host.
    private(set) var everywhere: Set<WorkloadName> = []
    /// The autoscaled workloads.
    private(set) var scaled: Set<WorkloadName> = []
    /// For each instance (a workload and an instance number), `claimants` lists the other hosts that say they run the instance.
    /// `askers` lists the other hosts that have asked some host to run the instance. Dead hosts are included.
    private(set) var claimants: [Slot: [String]] = [:]
    private(set) var askers: [Slot: [String]] = [:]
    /// The other hosts that were alive at the last placement decision, and those that were dead.
    var living: Set<String> = []
    var dead: Set<String> = []
    /// The hosts that send no heartbeats but keep their instances: the hosts in `held` and, for a limited time, hosts that
    /// haven't sent a first heartbeat, such as those loaded from disk. A host loaded from disk may be fine, because the local
    /// host may be the one that was offline.
    var absent: Set<String> = []
    /// The hosts that fell silent together with many others, each with the time until which it keeps its instances.
    var held: [String: MonotonicTime] = [:]
    /// The hosts that are presumed to be rebooting. Before shutting down, each asked to keep some of its workloads, and each has
    /// been silent for less than `Limits.rebootDuration`.
    var rebooting: Set<String> = []
    /// The last time at which a host joined, left, died or came back.
    var changedAt = MonotonicTime(nanoseconds: 0)
    /// Whether a host was added or forgotten since the last decision.
    var areHostsChanged = false
    /// The hosts from which this host expects heartbeats. A host outside this set counts as alive. Such a host is added to the
    /// set when, for example, one of its monitoring hosts reports it silent.
    var awaited: Set<String> = []
    /// The ring neighbours that this host monitors, or nil if it monitors all hosts.
    var neighbours: Set<String>?
    /// The hosts that run an earlier release, judging by their last heartbeat.
    var earlier: Set<String> = []
    /// All other hosts in the order of the heartbeat monitoring ring, starting after this host. Empty until it is computed on demand.
    var ring: [String] = []
    var anyHeardAt = MonotonicTime(nanoseconds: 0)
    /// The multiplier for the timeouts after which a silent host is presumed dead. The value is above 1 while this host's own
    /// heartbeats are running late.
    var slowdown: UInt64 = 1
    /// The workloads that must be checked for instances without a host, because something has changed since the last check.
    var doubts: Set<WorkloadName> = []
    /// The instances that have been seen serving since their workload was last stopped, by workload and instance number.
    private(set) var served: Set<Slot> = []
    /// The removed hosts, each with a wall clock time, normally that of its removal. A host's status is ignored if its runner
    /// started at or before that time.
    private var forgotten: [String: UInt64] = [:]

    mutating func storeSpec(_ spec: SchedulingSpec) {
        let name = spec.workload
        var spec = spec
        spec.scaled = specs[name]?.scaled
        specs[name] = spec
        if spec.isAutoscaled { scaled.insert(name) } else { scaled.remove(name) }
        if spec.isForEachHost { everywhere.insert(name) } else { everywhere.remove(name) }
        doubts.insert(name)
        // The workload is stopped or removed. Forget which of its instances have served, so that its next start counts as a first
        // start.
        if spec.isRemoved || spec.placement.count == .number(0) {
            served = served.filter { $0.workload != name }
        }
    }

    mutating func removeSpec(_ name: WorkloadName) {
        var spec = SchedulingSpec(workload: name, version: 0)
        spec.isRemoved = true
        storeSpec(spec)
        specs[name] = nil
    }

    /// Sets the number of instances of an autoscaled workload.
    mutating func setAutoscaledInstanceCount(of name: WorkloadName, to count: UInt64) {
        guard let before = specs[name]?.count else { return }
        specs[name]?.scaled = count
        if specs[name]?.count != before { doubts.insert(name) }
    }

    // MARK: Hosts

    mutating func storeHostStatusIfNewer(_ other: HostStatus, at now: MonotonicTime) {
        if let time = forgotten[other.host], other.begun <= time { return }
        guard let known = hosts[other.host] else {
            // Treat a new host as alive for now. Its liveness is confirmed when a new heartbeat arrives.
            hosts[other.host] = KnownHost(hostStatus: other, beat: 0, heardAt: now)
            (areHostsChanged, ring) = (true, [])
            startAwaitingHeartbeat(from: other.host, since: now)
            return reindexHostSlots(oldStatus: nil, newStatus: other)
        }
        guard other.isNewer(than: known.hostStatus) else { return }
        hosts[other.host]?.hostStatus = other
        if other.begun != known.hostStatus.begun {
            hosts[other.host]?.falseAlarmAt = nil
            hosts[other.host]?.hasRestarted = true
        }
        reindexHostSlots(oldStatus: known.hostStatus, newStatus: other)
        guard let early = known.earlyBeat, early.run == other.begun else { return }
        hosts[other.host]?.earlyBeat = nil
        _ = recordHeartbeat(
            other.host, beat: early.beat, of: early.run, [:], at: max(early.at, known.heardAt))
    }

    mutating func removeHost(_ host: String, unlessStartedAfter time: UInt64) {
        forgotten[host] = time
        guard let known = hosts[host], known.hostStatus.begun <= time else { return }
        hosts[host] = nil
        awaited.remove(host)
        earlier.remove(host)
        (areHostsChanged, ring) = (true, [])
        reindexHostSlots(oldStatus: known.hostStatus, newStatus: HostStatus(host: host, begun: 0))
    }

    /// Accepts statuses from a removed host again. Returns whether the host had been removed.
    mutating func clearHostRemoval(_ host: String) -> Bool { forgotten.removeValue(forKey: host) != nil }

    private mutating func reindexHostSlots(oldStatus old: HostStatus?, newStatus new: HostStatus) {
        let host = new.host
        func updateHostsBySlot<Value>(
            _ old: [Slot: Value], _ new: [Slot: Value], in places: inout [Slot: [String]]
        ) {
            for slot in old.keys where new[slot] == nil {
                places[slot]?.removeAll { $0 == host }
                if places[slot]?.isEmpty == true { places[slot] = nil }
            }
            for slot in new.keys where old[slot] == nil { places[slot, default: []].append(host) }
        }
        if let known = hosts[host], known.beats >= HostAndSpecIndex.surelyLiving {
            rememberSlotsSeenServing(in: new)
        }
        updateHostsBySlot(old?.assignments ?? [:], new.assignments, in: &claimants)
        updateHostsBySlot(old?.reservations ?? [:], new.reservations, in: &askers)
        markAffectedWorkloadsForRecheck(oldStatus: old, newStatus: new)
    }

    /// After this many heartbeats from a host, its `HostStatus` is known to be from the host's current run.
    static let surelyLiving = 3

    mutating func rememberSlotsSeenServing(in hostStatus: HostStatus) {
        for (slot, claim) in hostStatus.assignments where claim.isServing {
            if specs[slot.workload]?.shouldRun == true { served.insert(slot) }
        }
    }

    // MARK: Marking workloads to be checked again

    mutating func markAllWorkloadsForRecheck() { doubts = Set(specs.keys) }

    /// Marks the workloads that run on `host` to be checked for missing instances. A host that comes or goes affects only its own
    /// instances.
    mutating func markAssignedWorkloadsForRecheck(of host: HostStatus) {
        for slot in host.assignments.keys { doubts.insert(slot.workload) }
    }

    /// Marks the workloads that may have lost or gained an instance through a change in a host's status, so that they are checked
    /// again.
    mutating func markAffectedWorkloadsForRecheck(oldStatus old: HostStatus?, newStatus new: HostStatus) {
        guard let old else { return markAssignedWorkloadsForRecheck(of: new) }
        guard old.duty == new.duty, old.labels == new.labels else { return markAllWorkloadsForRecheck() }
        doubts.formUnion(old.details.returning.symmetricDifference(new.details.returning))
        for (slot, claim) in new.assignments where old.assignments[slot] != claim {
            doubts.insert(slot.workload)
        }
        for slot in old.assignments.keys where new.assignments[slot] == nil { doubts.insert(slot.workload) }
    }
}
