// A host's agent and its jobs. Follows `HostAgent`, `VolumeJobs`, `HomeChange` and `FormerHome`.

import AgentLogic
import Identity
import Placement
import Primitives
import Workloads

extension DomainWorld {
    /// As `HostAgent.reconcile`.
    func reconcile(_ host: DomainMachine) {
        let groups: [VolumeGroup] = host.memory.groups
        guard !groups.isEmpty else { return }
        let view: VolumeView = view(of: host)
        let local: VolumeController.Local = facts(of: host)
        let clock: MonotonicTime = defect == .neverRetries ? MonotonicTime(nanoseconds: 0) : scheduleTime
        for job in host.memory.controller.decide(groups, view, local, at: now) {
            guard host.isUp, host.memory.schedule.begin(job, retry: job.retry, pause: job.pause, at: clock),
                let group = groups.first(where: job.isFor)
            else { continue }
            trace(host, "begins \(job.kind) in epoch \(job.epoch)")
            go(on: job, host, after: 0) { try self.carryOut(job, group, view, on: host) }
        }
    }

    /// As `VolumeJobs.facts`.
    private func facts(of host: DomainMachine) -> VolumeController.Local {
        var local = VolumeController.Local()
        (local.records, local.lineages) = (host.data.allRecords, host.system.lineages)
        local.present = Set(host.data.directories.keys)
        local.operated = Set(specs.map(\.workload))
        for group in host.memory.groups where group.home != host.name && !local.present.isEmpty {
            let here: [String] = group.volumes.filter(local.present.contains)
            if host.isInUse(here) { local.written.formUnion(here) }
            if host.data.receipts[group.volumes] != nil { local.moved.insert(group.volumes) }
        }
        return local
    }

    /// Runs a part of a job.
    ///
    /// - Parameter part: returns false where it has left the rest to a later part.
    private func go(
        on job: VolumeJob, _ host: DomainMachine, after seconds: Int, _ part: @escaping () throws -> Bool
    ) {
        later(on: host, seconds: seconds) { [self] in
            do {
                if try part() { host.memory.schedule.end(job, hasSucceeded: true, at: scheduleTime) }
            } catch {
                trace(host, "fails at \(job.kind): \(error)")
                host.memory.schedule.end(job, hasSucceeded: false, at: scheduleTime)
            }
        }
    }

    private func carryOut(_ job: VolumeJob, _ group: VolumeGroup, _ view: VolumeView, on host: DomainMachine)
        throws -> Bool
    {
        switch job.kind {
        case .takeOver where defect == .neverTakesOver: break
        case .takeOver(let successor): return try takeOver(job, group, by: successor, from: host)
        case .repair(let home):
            if !group.takesOver { try call(home, from: host) { _ in } }
            try rehome(group, on: home, from: host, by: nil)
            outcome.counts[.repair, default: 0] += 1
        case .examine: try verify(group, on: host)
        case .renewCopies: return try renew(job, group, view, on: host)
        case .dropCopies:
            try verify(group, on: host)
            dropSurplus(of: group, besides: [], view, from: host)
        case .retire: return try retire(job, group, on: host)
        case .sendLog, .backUp: preconditionFailure("the world has neither databases nor backups")
        }
        return true
    }

    /// As `HomeChange.takeOver`.
    private func takeOver(
        _ job: VolumeJob, _ group: VolumeGroup, by successor: String, from host: DomainMachine
    )
        throws -> Bool
    {
        guard let copy = view(of: host).successor(of: group), copy.host == successor else { return true }
        if let held = copy.held {
            try call(successor, from: host) { try adopt(group.volumes[0], asOf: held.time, on: $0) }
        }
        go(on: job, host, after: number(below: 2)) { [self] in
            guard let group = host.memory.groups.first(where: job.isFor) else { return true }
            try rehome(group, on: successor, from: host, by: .newestCopy)
            outcome.counts[.takeover, default: 0] += 1
            return true
        }
        return false
    }

    /// As `CopySender.renew`.
    private func renew(_ job: VolumeJob, _ group: VolumeGroup, _ view: VolumeView, on host: DomainMachine)
        throws
        -> Bool
    {
        guard host.memory.snapshotBusyUntil <= time else {
            go(on: job, host, after: 1) { try self.renew(job, group, view, on: host) }
            return false
        }
        let candidates: [String] = group.candidates(among: view.hosts)
        guard !candidates.isEmpty else { throw DomainFailure.refused }
        let taken: Snapshot = try takeSnapshot(of: group, on: host)
        let seconds: Int = number(below: 3)
        host.memory.snapshotBusyUntil = time + seconds + 1
        go(on: job, host, after: seconds) { [self] in
            var snapshot: Snapshot = taken
            var served: [String] = []
            for holder in candidates where served.count + 1 < group.copies {
                if (try? send(&snapshot, to: holder, from: host)) != nil { served.append(holder) }
            }
            guard served.count + 1 >= group.copies else { throw DomainFailure.refused }
            dropSurplus(of: group, besides: served, view, from: host)
            return true
        }
        return false
    }

    /// As `FormerHome.retire`.
    private func retire(_ job: VolumeJob, _ group: VolumeGroup, on host: DomainMachine) throws -> Bool {
        guard host.memory.snapshotBusyUntil <= time else {
            go(on: job, host, after: 1) { try self.retire(job, group, on: host) }
            return false
        }
        let isMoved: Bool = try hasMoved(group, from: host) || defect == .deletesFormerData
        for volume in VolumeController.formerVolumes(of: group, facts(of: host)) {
            guard !host.isInUse([volume]) else { throw DomainFailure.refused }
            guard isMoved, let directory = host.data.directories[volume] else {
                try setAside(volume, on: host)
                continue
            }
            try changeData(of: host) { $0.directories[volume] = nil }
            trace(host, "deletes \(volume)")
            outcome.counts[.deletion, default: 0] += 1
            checkEnd(of: [volume: directory.writes], on: host, hasLineage: true)
            try forget(volume, on: host)
        }
        try changeData(of: host) { $0.receipts[group.volumes] = nil }
        return true
    }

    private func hasMoved(_ group: VolumeGroup, from host: DomainMachine) throws -> Bool {
        guard let receipt = host.data.receipts[group.volumes], receipt.host == group.home,
            receipt.content == host.data.content(of: group.volumes)
        else { return false }
        let there: [String: Lineage] = try call(group.home, from: host) { presentLineages(on: $0) }
        return CopyRules.mayDelete(host.lineages(of: group.volumes), beside: there)
    }
}
