// Builds this host's view of the domain for alerting: the live hosts and their problems, the lost hosts, and whether this host
// has enough information to act.

import Identity
import Orders
import Placement
import Primitives
import Workloads

struct DomainHealthMonitor {
    /// For each silent host: the time at which it fell silent, and the start time of its runner as known at that moment.
    private var silentSince: [String: (time: MonotonicTime, run: UInt64)] = [:]
    /// For each host that is presumed dead: when its status first showed that its runner had restarted.
    private var bootedAt: [String: MonotonicTime] = [:]
    /// The time since which this host has been continuously in sync with the store that the domain's hosts share.
    private var awakeSince: MonotonicTime?
    private var lookedAt: MonotonicTime?
    /// When alerting resumes after this host was suspended. The delay gives the other hosts time to send heartbeats.
    private var resumesAt = MonotonicTime(nanoseconds: 0)
    /// Each manager host publishes a signed record with its alerts, and states the record's revision in its heartbeats. For each
    /// manager whose latest revision hasn't arrived: the time since which this host has been waiting.
    private var behindSince: [String: MonotonicTime] = [:]
    /// For each manager host: the last known revision of the alert record that it publishes. `cameAt` is when that revision
    /// arrived, and is set only while the manager is presumed dead.
    private var revisions: [String: (number: UInt64, cameAt: MonotonicTime?)] = [:]
    /// The problems inferred from the statuses of hosts that run an earlier release, and when each was last seen.
    private var inferred: [AlertCondition: MonotonicTime] = [:]
    /// Whether this host knows enough to act on alerts. For example, this host waits for the live managers' latest alert records.
    private(set) var isSettled = false

    /// Records that the runner is active. After a long gap since the last call, assumes that this host was suspended and delays
    /// alerting.
    mutating func recordActivityAndDetectSuspend(at now: MonotonicTime) {
        if let lookedAt, now - lookedAt > Limits.hostSilenceTimeout {
            resumesAt = now + Limits.hostSilenceTimeout
        }
        lookedAt = now
    }

    /// Returns the current view of the domain, or nil while this host isn't in sync with the shared store.
    mutating func makeHealthSnapshot(
        _ placing: PlacementContext, _ managers: ManagerKeyRegistry, openIncidents incidents: [AlertIncident],
        at now: MonotonicTime
    ) -> AlertIncidentLog.DomainHealthSnapshot? {
        recordActivityAndDetectSuspend(at: now)
        guard placing.hasSyncedDomainState(at: now) else {
            awakeSince = nil
            silentSince = [:]
            isSettled = false
            return nil
        }
        let since = awakeSince ?? now
        awakeSince = since
        var view = AlertIncidentLog.DomainHealthSnapshot(host: placing.host)
        view.living[placing.host] = placing.placer.hostStatus.begun
        var (isComplete, silent) = (true, [String: (time: MonotonicTime, run: UInt64)]())
        // Copy the placer and the statuses once. They are large, and each access in the loop or the sort would copy them again.
        let placer: HostPlacer = placing.placer
        let others: [HostStatus] = placer.otherHostStatuses
        for (_, index) in zip(others.map(\.host), others.indices).sorted(by: <) {
            let hostStatus: HostStatus = others[index]
            let host = hostStatus.host
            let isHeard = placing.reports.beating.contains(hostStatus.host)
            isComplete = isComplete && isHeard
            if isHeard, placer.isAlive(host, at: now) {
                view.living[host] = hostStatus.begun
                view.troubles +=
                    placing.reports.heard[host]?.troubles ?? inferredAlertConditions(of: hostStatus, at: now)
                continue
            }
            view.silent[host] = hostStatus.begun
            let silence: (time: MonotonicTime, run: UInt64) = silentSince[host] ?? (now, hostStatus.begun)
            silent[host] = silence
            let loss = DomainHealthMonitor.hostLostCondition(of: hostStatus, placing)
            // A host that has just rebooted may send its status some seconds before its first heartbeat.
            let isBooting: Bool = silence.run != hostStatus.begun
            if isBooting { bootedAt[host] = bootedAt[host] ?? now }
            if now - (isBooting ? bootedAt[host] ?? now : silence.time)
                >= DomainHealthMonitor.hostLossTimeout(
                    for: hostStatus, hasSentHeartbeat: isHeard && !isBooting)
            {
                view.troubles.append(loss)
            } else {
                view.unknown.insert(loss.key)
            }
        }
        silentSince = silent
        bootedAt = bootedAt.filter { silent[$0.key] != nil }
        view.managers = view.living.keys.filter { $0 == placing.host || managers.records[$0] != nil }.sorted()
        view.unknown.formUnion(
            incidents.map(\.trouble).filter { mustKeepAlertOpen($0, view, placing) }.map(\.key))
        let isAwaiting = isAwaitingManagerHeartbeat(view, managers, at: now)
        isSettled =
            hasLatestManagerRecords(view, placing, managers, at: now) && !isAwaiting && resumesAt <= now
            && (isComplete || now - since >= Limits.returnDuration)
        return view
    }

    /// Returns how long a host may send no heartbeats before it is reported as lost. The delay keeps a short partition from
    /// raising an alert. The delay is longer if the other host may be booting: it was drained, or no heartbeat has arrived from
    /// it since either host started.
    private static func hostLossTimeout(for hostStatus: HostStatus, hasSentHeartbeat isHeard: Bool)
        -> MonotonicTime.Duration
    {
        hostStatus.duty == .drained
            ? Limits.rebootDuration : isHeard ? Limits.lossDuration : Limits.bootDuration
    }

    private static func hostLostCondition(of hostStatus: HostStatus, _ placing: PlacementContext)
        -> AlertCondition
    {
        // Also list the services whose volumes the lost host stores. A host that shuts down stops reporting their instances as
        // its own, but the services are still tied to that host.
        let homed: [WorkloadName] = placing.works.values.filter {
            $0.shouldRun && $0.homeHost == hostStatus.host
        }
        .map(\.workload)
        let names = Set(hostStatus.assignments.keys.map(\.workload) + homed).filter { !$0.isMeshOwn }.sorted()
            .map(\.description)
        let work = names.isEmpty ? "it ran no workload" : "it ran \(names.joined(separator: ", "))"
        return AlertCondition(.hostLost, on: hostStatus.host, "the host is unreachable; \(work)")
    }

    /// Infers the problems of a host that runs an earlier release, because such a host doesn't report them. The host's status
    /// shows a crash loop only while the program is between restarts, so each inferred problem is remembered for a while.
    private mutating func inferredAlertConditions(of hostStatus: HostStatus, at now: MonotonicTime)
        -> [AlertCondition]
    {
        for (name, refusal) in hostStatus.refusals where refusal.kind == .failing && !name.isMeshOwn {
            inferred[AlertCondition(.restarting, "\(name)", on: hostStatus.host, "keeps exiting")] = now
        }
        inferred = inferred.filter { now - $0.value < Limits.calmDuration * 5 }
        return inferred.keys.filter { $0.host == hostStatus.host }.sorted { $0.name < $1.name }
    }

    /// Returns whether a manager host that is presumed dead has recently published a new revision of its alert record. If so, a
    /// heartbeat from that manager is expected soon.
    ///
    /// After a partition, the record may arrive before the heartbeat. If this host didn't wait for the heartbeat, the two hosts
    /// would repeatedly take over alerting from each other, and repeatedly report each other as lost.
    private mutating func isAwaitingManagerHeartbeat(
        _ view: AlertIncidentLog.DomainHealthSnapshot, _ managers: ManagerKeyRegistry, at now: MonotonicTime
    ) -> Bool {
        for (host, record) in managers.records {
            let known = revisions[host]
            let cameAt = known?.number == record.revision ? known?.cameAt : now
            revisions[host] = (record.revision, view.silent[host] == nil ? nil : cameAt)
        }
        return revisions.values.contains { $0.cameAt.map { now - $0 < Limits.hostSilenceTimeout } == true }
    }

    /// Returns whether an alert must stay open although its problem is no longer reported. A host's alerts stay open while the
    /// host sends no heartbeats. An alert about a service of the domain stays open until an instance is ready or has completed,
    /// or the service is stopped. Until then the service may be moving to another host, or all hosts may have given up on it.
    private func mustKeepAlertOpen(
        _ trouble: AlertCondition, _ view: AlertIncidentLog.DomainHealthSnapshot, _ placing: PlacementContext
    ) -> Bool {
        guard trouble.kind.concernsService, let name = trouble.workload, placing.placer.specs[name] != nil
        else {
            return trouble.kind != .hostLost && view.silent[trouble.host] != nil
        }
        let isProved = placing.placer.allHosts.contains { hostStatus in
            view.living[hostStatus.host] != nil
                && hostStatus.assignments.contains {
                    $0.key.workload == name && [.ready, .completed].contains($0.value.standing)
                        && !$0.value.isOnTrial
                }
        }
        return placing.works[name]?.shouldRun == true && !isProved
    }

    private mutating func hasLatestManagerRecords(
        _ view: AlertIncidentLog.DomainHealthSnapshot, _ placing: PlacementContext,
        _ managers: ManagerKeyRegistry,
        at now: MonotonicTime
    ) -> Bool {
        var behind: [String: MonotonicTime] = [:]
        for (host, report) in placing.reports.heard where host != view.host && view.living[host] != nil {
            if report.revision > managers.records[host]?.revision ?? 0 {
                behind[host] = behindSince[host] ?? now
            }
        }
        behindSince = behind
        // Wait only a limited time for a manager's alert record, so that a missing record can't suppress the other hosts' alerts.
        return behind.values.allSatisfy { now - $0 >= Limits.returnDuration }
    }
}

extension Limits {
    /// How long a host is presumed dead before it is reported as lost. `lossDuration` is the default. `rebootDuration` applies
    /// after a shutdown or a drain. `bootDuration` applies if the host has sent no heartbeat since it started, or since the local
    /// host started.
    static let lossDuration = MonotonicTime.Duration.milliseconds(1_500)
    static let rebootDuration = MonotonicTime.Duration.seconds(300)
    static let bootDuration = MonotonicTime.Duration.seconds(30)
}
