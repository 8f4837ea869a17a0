// The domain as alerts see it from this host: the living hosts and their troubles, the lost ones, and whether this host knows
// enough to act.

import Identity
import Orders
import Placement
import Primitives
import Workloads

struct DomainWatch {
    /// Since when each host is taken for dead, and its run at that time.
    private var silentSince: [String: (time: MonotonicTime, run: UInt64)] = [:]
    /// When the status of a later run came from such a host.
    private var bootedAt: [String: MonotonicTime] = [:]
    /// Since when this host has heard the store without a break.
    private var awakeSince: MonotonicTime?
    private var lookedAt: MonotonicTime?
    /// After a sleep the other hosts get time to speak.
    private var resumesAt = MonotonicTime(nanoseconds: 0)
    /// Since when the heartbeat of a manager has named a record that hasn't come.
    private var behindSince: [String: MonotonicTime] = [:]
    /// The last revision of each host's record, and when one came from a host that is taken for dead.
    private var revisions: [String: (number: UInt64, cameAt: MonotonicTime?)] = [:]
    /// When each trouble of a host of an earlier release was last seen.
    private var inferred: [Trouble: MonotonicTime] = [:]
    /// Whether the ledger has all that the living managers know.
    private(set) var isSettled = false

    /// Called at each look, and at each heartbeat between two looks.
    mutating func stayAwake(at now: MonotonicTime) {
        if let lookedAt, now - lookedAt > Limits.hostSilenceTimeout {
            resumesAt = now + Limits.hostSilenceTimeout
        }
        lookedAt = now
    }

    /// Nil while the store isn't heard.
    mutating func look(
        _ placing: Placing, _ managers: DomainManagerKeys, open incidents: [Incident], at now: MonotonicTime
    ) -> AlertLedger.View? {
        stayAwake(at: now)
        guard placing.isSynced(at: now) else {
            awakeSince = nil
            silentSince = [:]
            isSettled = false
            return nil
        }
        let since = awakeSince ?? now
        awakeSince = since
        var view = AlertLedger.View(host: placing.host)
        view.living[placing.host] = placing.placer.hostStatus.begun
        var (isComplete, silent) = (true, [String: (time: MonotonicTime, run: UInt64)]())
        // The placer and the statuses are large, and each use in the loop or the sort would copy them.
        let placer: HostPlacer = placing.placer
        let others: [HostStatus] = placer.others
        for (_, index) in zip(others.map(\.host), others.indices).sorted(by: <) {
            let hostStatus: HostStatus = others[index]
            let host = hostStatus.host
            let isHeard = placing.reports.beating.contains(hostStatus.host)
            isComplete = isComplete && isHeard
            if isHeard, placer.isAlive(host, at: now) {
                view.living[host] = hostStatus.begun
                view.troubles += placing.reports.heard[host]?.troubles ?? troubles(of: hostStatus, at: now)
                continue
            }
            view.silent[host] = hostStatus.begun
            let silence: (time: MonotonicTime, run: UInt64) = silentSince[host] ?? (now, hostStatus.begun)
            silent[host] = silence
            let loss = DomainWatch.loss(of: hostStatus, placing)
            // The status of a host that has booted may come some seconds before its heartbeats.
            let isBooting: Bool = silence.run != hostStatus.begun
            if isBooting { bootedAt[host] = bootedAt[host] ?? now }
            if now - (isBooting ? bootedAt[host] ?? now : silence.time)
                >= DomainWatch.timeout(with: hostStatus, isHeard: isHeard && !isBooting)
            {
                view.troubles.append(loss)
            } else {
                view.unknown.insert(loss.key)
            }
        }
        silentSince = silent
        bootedAt = bootedAt.filter { silent[$0.key] != nil }
        view.managers = view.living.keys.filter { $0 == placing.host || managers.records[$0] != nil }.sorted()
        view.unknown.formUnion(incidents.map(\.trouble).filter { isUnknown($0, view, placing) }.map(\.key))
        let isAwaiting = awaitsHeartbeat(view, managers, at: now)
        isSettled =
            hasAllRecords(view, placing, managers, at: now) && !isAwaiting && resumesAt <= now
            && (isComplete || now - since >= Limits.returnDuration)
        return view
    }

    /// A short partition is no loss. A host that has handed its work over, or wasn't heard since this one began, may be booting.
    private static func timeout(with hostStatus: HostStatus, isHeard: Bool) -> MonotonicTime.Duration {
        hostStatus.duty == .drained
            ? Limits.rebootDuration : isHeard ? Limits.lossDuration : Limits.bootDuration
    }

    private static func loss(of hostStatus: HostStatus, _ placing: Placing) -> Trouble {
        // A host that shuts down gives up its assignments, and stays the home of its services.
        let homed: [WorkloadName] = placing.works.values.filter { $0.isWanted && $0.home == hostStatus.host }
            .map(\.workload)
        let names = Set(hostStatus.assignments.keys.map(\.workload) + homed).filter { !$0.isMeshOwn }.sorted()
            .map(\.description)
        let work = names.isEmpty ? "it ran no workload" : "it ran \(names.joined(separator: ", "))"
        return Trouble(.hostLost, on: hostStatus.host, "the host is unreachable; \(work)")
    }

    /// Hosts of earlier releases report no troubles. Their status names a workload that ends again and again, but only between
    /// its runs.
    private mutating func troubles(of hostStatus: HostStatus, at now: MonotonicTime) -> [Trouble] {
        for (name, refusal) in hostStatus.refusals where refusal.kind == .failing && !name.isMeshOwn {
            inferred[Trouble(.restarting, "\(name)", on: hostStatus.host, "keeps exiting")] = now
        }
        inferred = inferred.filter { now - $0.value < Limits.calmDuration * 5 }
        return inferred.keys.filter { $0.host == hostStatus.host }.sorted { $0.name < $1.name }
    }

    /// After a partition a manager's record may come before its heartbeat. Until that comes, the two hosts would take the duties
    /// from each other again and again, and each would tell again of the other's loss.
    private mutating func awaitsHeartbeat(
        _ view: AlertLedger.View, _ managers: DomainManagerKeys, at now: MonotonicTime
    ) -> Bool {
        for (host, record) in managers.records {
            let known = revisions[host]
            let cameAt = known?.number == record.revision ? known?.cameAt : now
            revisions[host] = (record.revision, view.silent[host] == nil ? nil : cameAt)
        }
        return revisions.values.contains { $0.cameAt.map { now - $0 < Limits.hostSilenceTimeout } == true }
    }

    /// The troubles of a silent host go on. The trouble of a service of the domain is over only once an instance serves: it may
    /// be on its way to another host, or given up by all.
    private func isUnknown(_ trouble: Trouble, _ view: AlertLedger.View, _ placing: Placing) -> Bool {
        guard trouble.kind.isOfService, let name = trouble.workload, placing.placer.specs[name] != nil else {
            return trouble.kind != .hostLost && view.silent[trouble.host] != nil
        }
        let isProved = placing.placer.allHosts.contains { hostStatus in
            view.living[hostStatus.host] != nil
                && hostStatus.assignments.contains {
                    $0.key.workload == name && [.ready, .completed].contains($0.value.standing)
                        && !$0.value.isOnTrial
                }
        }
        return placing.works[name]?.isWanted == true && !isProved
    }

    private mutating func hasAllRecords(
        _ view: AlertLedger.View, _ placing: Placing, _ managers: DomainManagerKeys, at now: MonotonicTime
    ) -> Bool {
        var behind: [String: MonotonicTime] = [:]
        for (host, report) in placing.reports.heard where host != view.host && view.living[host] != nil {
            if report.revision > managers.records[host]?.revision ?? 0 {
                behind[host] = behindSince[host] ?? now
            }
        }
        behindSince = behind
        // No host can silence the others by a record that never comes.
        return behind.values.allSatisfy { now - $0 >= Limits.returnDuration }
    }
}

extension Limits {
    /// A host that is taken for dead is reported as lost after these times: by default, after a shutdown or a drain, and where
    /// this host hasn't heard it since its own start.
    static let lossDuration = MonotonicTime.Duration.milliseconds(1_500)
    static let rebootDuration = MonotonicTime.Duration.seconds(300)
    static let bootDuration = MonotonicTime.Duration.seconds(30)
}
