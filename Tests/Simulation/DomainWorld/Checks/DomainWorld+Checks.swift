// The invariants of a DomainWorld, each checked at the moment that could break it.

import AgentLogic
import Applications
import Identity
import Orders
import Placement
import Primitives
import Workloads

extension DomainWorld {
    /// Enough for the first turns of the managers, and for the stop that follows a repair.
    private static let repairSeconds: Int = 14

    func fail(_ invariant: DomainOutcome.Invariant, _ text: String) {
        guard outcome.violation == nil else { return }
        trace(nil, "VIOLATION \(text)")
        outcome.violation = DomainOutcome.Violation(invariant: invariant, text: "at \(time) s \(text)")
    }

    func checkWriters() {
        for (index, others) in ledger.unheard where hosts[index].isHeard {
            let left: Set<Int> = others.filter { !hasLongAnswered(hosts[$0], hosts[index]) }
            ledger.unheard[index] = left.isEmpty ? nil : left
        }
        guard hosts.count(where: { !$0.programs.isEmpty }) > 1 else { return }
        for volume in volumes {
            let writers: [String] = hosts.filter { $0.isUp && $0.isInUse([volume]) }.map(\.name)
            guard writers.count > 1 else { continue }
            if hosts.contains(where: { $0.isUp && ledger.declaredOff.contains($0.name) }) {
                outcome.counts[.twoWritersAfterOff] = 1
            } else if hosts.contains(where: { writers.contains($0.name) && isRival($0, for: volume) }),
                !scenario.workloads[0].spec.placement.data.takesOver || !ledger.declaredOff.isEmpty
            {
                // Only a lease could keep the second home from starting, and a host that is declared off has no vote.
                continue
            } else if let claimant = ledger.isolatedClaimant, writers.contains(claimant.name),
                !scenario.workloads[0].spec.placement.data.takesOver,
                !writers.compactMap(host).contains(where: {
                    $0 !== claimant && hasLongAnswered($0, claimant, seconds: DomainWorld.repairSeconds)
                })
            {
                // The former home never got the new orders, and the user has restarted the service on that side. That later order
                // holds until a manager's turn to repair it.
                continue
            } else if !ledger.unheard.isEmpty {
                outcome.counts[.twoWritersAfterAmnesia] = 1
            } else {
                fail(.oneWriter, "\(writers) write to \(volume)")
            }
        }
    }

    // MARK: Writes

    /// Every acknowledged write that some disk had at the last check has to be on a disk now.
    func checkWrites() {
        let before: [DomainLedger.Instance] = ledger.instances
        noteInstances()
        let logs: [WriteLog] = ledger.instances.map(\.log)
        if logs.count < before.count { count(.deletion) }
        for (log, host, hasLineage, isCommitted) in before where isCommitted {
            guard let lost = ledger.missing(of: log, in: logs) else { continue }
            // A copy that 0.2.0 has stored is replaced by that release's rule.
            guard hasLineage else {
                outcome.counts[.lossWithoutLineage] = 1
                continue
            }
            fail(
                .keepsWrites,
                "\(host.name) destroys the last instance of write \(lost) of \(volumes[log.volume])")
        }
    }

    /// Call it after a fault or a person has removed data, too.
    func noteInstances() {
        ledger.instances = hosts.flatMap { host -> [DomainLedger.Instance] in
            let isPlain: Bool =
                host.isEarlier
                || host.copyRecords(of: volumes).contains(where: \.lineages.isEmpty)
            return host.instances.map { ($0.log, host, !isPlain, $0.isCommitted) }
        }
    }

    func checkStart(of spec: WorkloadSpec, on host: DomainMachine) {
        for volume in spec.volumes where !host.isInUse([volume]) { checkStart(on: volume, of: host) }
        let running: [String] = volumes.filter { spec.volumes.contains($0) || host.isInUse([$0]) }
        for volume in running where !ledger.mayDifferInTime {
            for write in WriteLog(in: host.directory(of: volume)).map(Array.init) ?? [] {
                guard let (other, named) = ledger.writes[write].named, running.contains(other),
                    WriteLog(in: host.directory(of: other))?.contains(named) != true
                else { continue }
                return fail(
                    .onePointInTime,
                    "\(host.name) has write \(write) of \(volume) without \(named) of \(other)")
            }
        }
    }

    private func checkStart(on volume: String, of host: DomainMachine) {
        let own: WriteLog? = WriteLog(in: host.directory(of: volume))
        for other in hosts where other === host || hasLongAnswered(other, host) {
            // No host listens to a host that is declared off, until a user opens it again.
            if case .host(_, PlacementOrder.removedDuty, _)? = host.order(ofHost: other.name)?.subject,
                other !== host,
                host.view.status(of: other.name) == nil
            {
                continue
            }
            var instances: [WriteLog] = copies(of: volume, on: other)
            if isPlainAfterDamage(volume, of: host, other),
                let newer = instances.compactMap({ ledger.newerWrite(in: $0, than: own, of: volume) }).max()
            {
                trace(host, "starts without write \(newer), which a copy of 0.2.0 has")
                outcome.counts[.lossWithoutLineage] = 1
                decide(for: volume, on: host, over: ledger.writes[newer].epoch + 1)
                instances = []
            }
            if other !== host, other.lineageRecord(of: volume)?.lineage != nil {
                instances += [WriteLog(in: other.directory(of: volume))].compactMap { $0 }
            }
            for instance in instances {
                guard let newer = ledger.newerWrite(in: instance, than: own, of: volume) else { continue }
                if ledger.contestedEpochs.contains(ledger.writes[newer].epoch),
                    let epoch = host.lineageRecord(of: volume)?.lineage?.point.epoch,
                    ledger.contestedEpochs.contains(where: { $0 <= epoch })
                {
                    continue
                }
                fail(
                    .startsOnNewest,
                    "\(host.name) starts on \(volume) without write \(newer) of \(other.name)")
            }
        }
    }

    /// Without a lineage nothing tells that a copy is ahead of a host that was set back, or comes from such a host.
    private func isPlainAfterDamage(_ volume: String, of host: DomainMachine, _ other: DomainMachine) -> Bool
    {
        if scenario.hasEarlierHost, host === hosts.last, !ledger.damagedAt.isEmpty { return true }
        guard ledger.damagedAt[host.name] != nil else { return false }
        let own: VolumeVersion? = host.lineageRecord(of: volume)?.lineage?.point
        return other.copyRecords(of: [volume]).contains { copy in
            guard let point = copy.lineages[volume]?.point else { return copy.lineages.isEmpty }
            // Each renewal of a copy of 0.2.0 takes a new point, so even a stopped home overtakes a holder that is off.
            return scenario.hasEarlierHost && own.map(point.isOlder) == true
        }
    }

    /// Whether the two hosts have been connected for long enough to have each other's statuses.
    private func hasLongAnswered(_ other: DomainMachine, _ host: DomainMachine, seconds: Int = 2) -> Bool {
        areLinked(other, host) && time - max(other.steadySince, host.steadySince) >= seconds
    }

    // MARK: Decisions

    /// Notes that the writes of earlier epochs are given up, unless the target has them.
    ///
    /// - Parameter viewer: if the newest copy was to be chosen, the host that chose it.
    private func decide(
        for volume: String, on target: DomainMachine, over epoch: UInt64, by viewer: DomainMachine? = nil
    ) {
        var kept: [WriteLog] = [WriteLog(in: target.directory(of: volume))].compactMap { $0 }
        // If the home waits for another host's writes, all copies of its own branch are given up.
        let isBranched: Bool = hosts.contains {
            [.behind, .foreign].contains($0.lineageRecord(of: volume)?.hold?.reason)
        }
        let chosen: [WriteLog] = copies(of: volume, on: target) + kept
        for host in hosts where viewer.map({ hasLongAnswered(host, $0) }) == true {
            kept += copies(of: volume, on: host).filter { copy in
                !isBranched || chosen.first.map { ledger.missing(of: $0, in: [copy]) == nil } != false
            }
        }
        ledger.decisions.append(DomainLedger.Decision(volume: volume, epoch: epoch, kept: kept))
    }

    /// Is called when a runner accepts these orders.
    func noteOrders(_ batch: OrderSubmission.Batch, on host: DomainMachine, by origin: DomainLedger.Origin) {
        if origin.kind == .apply {
            return checkHomes(after: batch.orders.compactMap(\.order.spec), among: batch.formerWorks)
        }
        for (order, _, formerOrder) in batch.orders {
            guard let spec = order.spec, let former = formerOrder?.spec?.placement,
                spec.placement.data.epoch > former.data.epoch, let target = self.host(spec.placement.home)
            else { continue }
            count(DomainOutcome.Event(origin.kind))
            if origin.isTyped { ledger.choices += 1 }
            ledger.beforeHomeChange.take()?(host)
            noteClaim(of: target, in: spec.placement.data.epoch, by: host)
            if origin.kind == .move, let source = self.host(former.home) {
                checkMove(of: spec.volumes, from: source, to: target, since: origin.time)
            }
            for volume in spec.volumes where origin.choosesData {
                decide(
                    for: volume, on: target, over: spec.placement.data.epoch,
                    by: origin.choosesNewestCopy ? host : nil)
            }
        }
    }

    /// On a full disk a record of a lineage is written in place, and then synced.
    func noteOverwrite(of file: Inode, by process: SimulatedProcess) {
        guard isFull(process.host),
            let records = process.host.disks.system.root["state"]?["lineage"]?["shop"],
            let name = records.current.entries.first(where: { $0.value === file })?.key
        else { return }
        noteRename(to: "\(DomainWorld.paths.lineageDirectory)/shop/\(name)", of: file, by: process)
    }

    /// Watches the records of lineages, which tell of a person's choices and of holds.
    func noteRename(to path: String, of file: Inode, by process: SimulatedProcess) {
        if path.contains("@") { count(.setAside) }
        if path.hasSuffix("/next") { count(.copy) }
        let prefix: String = DomainWorld.paths.lineageDirectory + "/"
        guard path.hasPrefix(prefix),
            let record = try? VolumeIdentityRecord(try CBOR(canonical: file.current.content))
        else { return }
        let (volume, host): (String, DomainMachine) = (String(path.dropFirst(prefix.count)), process.host)
        upgrade(host)
        trace(host, "\(process.title) has \(volume) at \(record.wording)")
        let key: String = "\(host.name) \(volume)"
        // This examination knows nothing of the other hosts, nor of what has happened to a directory without a program.
        if process.origin.kind == .recording, ledger.held.contains(key), record.hold == nil,
            !host.isInUse([volume])
        {
            fail(.keepsHolds, "\(host.name) releases \(volume) after the end of a program")
        }
        if record.hold == nil {
            ledger.held.remove(key)
            ledger.admittedAt[host.name] = time
        } else if ledger.held.insert(key).inserted {
            count(.hold)
        }
        // A restart accepts an emptied volume that has no copy.
        if let over = record.chosenOver, process.origin.kind == .edit, record.lineage?.point.number == 0 {
            noteClaim(of: host, in: over + 1, by: host)
        }
        guard let over = record.chosenOver, process.origin.choosesData, process.origin.kind != .takeover
        else { return }
        if scenario.names.contains(where: { host.order(of: $0)?.spec?.placement.home == host.name }) {
            noteClaim(of: host, in: over + 1, by: host)
        }
        ledger.choices += 1
        // Only an accepted directory exists before its record.
        if host.directory(of: volume) != nil || !record.isMade { ledger.mayDifferInTime = true }
        decide(for: volume, on: host, over: over + 1, by: process.origin.choosesNewestCopy ? host : nil)
        let index: Int = ledger.decisions.count - 1
        process.atEnd.append { [unowned self] in
            ledger.decisions[index].kept += [WriteLog(in: host.directory(of: volume))].compactMap { $0 }
        }
    }

    private func checkHomes(after specs: [WorkloadSpec], among works: [DeployedWorkloadList.PlacedWorkload]) {
        var after: [DeployedWorkloadList.PlacedWorkload] = works
        for spec in specs {
            var work = DeployedWorkloadList.PlacedWorkload(spec.workload)
            (work.placement, work.volumes) = (spec.placement, spec.volumes)
            after = after.filter { $0.workload != spec.workload } + [work]
        }
        guard SplitHomeVolume.conflicts(in: works).isEmpty,
            let split = SplitHomeVolume.conflicts(in: after).first
        else { return }
        fail(.oneHome, "an apply gives \(split.volume) the homes \(split.hosts)")
    }

    private func checkMove(
        of volumes: [String], from source: DomainMachine, to target: DomainMachine, since: Int
    ) {
        // A fault of either disk during the move is no loss by the move.
        guard [source, target].allSatisfy({ ledger.damagedAt[$0.name] ?? -1 < since }) else { return }
        for volume in volumes {
            guard let sent = WriteLog(in: source.directory(of: volume)),
                let lost = ledger.missing(
                    of: sent, in: [WriteLog(in: target.directory(of: volume))].compactMap { $0 })
            else { continue }
            fail(.movesAll, "the move to \(target.name) lacks write \(lost) of \(volume)")
        }
    }
}

extension VolumeIdentityRecord {
    fileprivate var wording: String {
        (lineage.map { "id \($0.id % 1_000) point \($0.point.epoch).\($0.point.number)" } ?? "no point")
            + (chosenOver.map { ", chosen over \($0)" } ?? "")
            + (hold.map { ", held as \($0.reason) \($0.host)" } ?? "")
    }
}
