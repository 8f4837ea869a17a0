// The invariants of a DomainWorld, each checked at the moment that could break it.

import AgentLogic
import Identity
import Placement
import Workloads

extension DomainWorld {
    func fail(_ invariant: DomainOutcome.Invariant, _ text: String) {
        guard outcome.violation == nil else { return }
        trace(nil, "VIOLATION \(text)")
        outcome.violation = DomainOutcome.Violation(invariant: invariant, text: "at \(time) s \(text)")
    }

    func checkWriters() {
        for (index, others) in ledger.unheard where isHeard(hosts[index]) {
            let left: Set<Int> = others.filter { !hasLongAnswered(hosts[$0], hosts[index]) }
            ledger.unheard[index] = left.isEmpty ? nil : left
        }
        guard hosts.count(where: { $0.isUp && !$0.memory.instances.isEmpty }) > 1 else { return }
        for volume in volumes {
            let writers: [String] = hosts.filter { $0.isUp && $0.isInUse([volume]) }.map(\.name)
            guard writers.count > 1 else { continue }
            if hosts.contains(where: { $0.isUp && ledger.declaredOff.contains($0.name) }) {
                outcome.counts[.twoWritersAfterOff] = 1
            } else if !ledger.unheard.isEmpty {
                outcome.counts[.twoWritersAfterAmnesia] = 1
            } else {
                fail(.oneWriter, "\(writers) write to \(volume)")
            }
        }
    }

    func checkHomes(after orders: [PlacementOrder.Subject], among works: [PlacedList.Work]) {
        var after: [PlacedList.Work] = works
        for case .run(let spec, _, _) in orders {
            var work = PlacedList.Work(spec.workload)
            (work.placement, work.volumes) = (spec.placement, spec.volumes)
            after = after.filter { $0.workload != spec.workload } + [work]
        }
        guard VolumeSplit.all(in: works).isEmpty, let split = VolumeSplit.all(in: after).first else { return }
        fail(.oneHome, "an apply gives \(split.volume) the homes \(split.hosts)")
    }

    /// Call it after mesh has deleted or overwritten the content.
    ///
    /// - Parameter hasLineage: false for a copy that 0.2.0 has stored, which is replaced by that release's rule.
    func checkEnd(of content: DataDisk.Content, on host: DomainMachine, hasLineage: Bool) {
        for volume in volumes {
            guard let writes = content[volume] else { continue }
            let disks: [DataDisk] = hosts.flatMap {
                [$0.data] + $0.covered + ($0.unmounted.map { [$0.disk] } ?? [])
            }
            guard let lost = ledger.missing(of: writes, in: disks.flatMap { $0.instances(of: volume) }) else {
                continue
            }
            if hasLineage {
                fail(.keepsWrites, "\(host.name) destroys the last instance of write \(lost) of \(volume)")
            } else {
                outcome.counts[.lossWithoutLineage] = 1
            }
        }
    }

    func checkStart(on volume: String, of host: DomainMachine) {
        let own: [Int] = host.data.directories[volume]?.writes ?? []
        for other in hosts where other === host || hasLongAnswered(other, host) {
            var instances: [[Int]] = other.data.copiedWrites(of: volume)
            // Nothing tells a host that was set back that a copy without a lineage is ahead of it.
            if ledger.damagedAt[host.name] != nil, other.data.copies.contains(where: \.lineages.isEmpty),
                let newer = instances.compactMap({ ledger.newerWrite(in: $0, than: own, of: volume) }).max()
            {
                trace(host, "starts without write \(newer), which a copy of 0.2.0 has")
                outcome.counts[.lossWithoutLineage] = 1
                note(.directory, of: [volume], on: host, epoch: ledger.writes[newer].epoch + 1, by: host)
                instances = []
            }
            if other !== host, other.system.lineages[volume]?.lineage != nil {
                instances += other.data.directories[volume].map { [$0.writes] } ?? []
            }
            for instance in instances {
                guard let newer = ledger.newerWrite(in: instance, than: own, of: volume) else { continue }
                fail(
                    .startsOnNewest,
                    "\(host.name) starts on \(volume) without write \(newer) of \(other.name)")
            }
        }
    }

    /// - Parameter sent: the former home's writes at its last pass.
    func checkMove(of volumes: [String], sent: DataDisk.Content, from former: String, to new: String) {
        // A fault of either disk during the move is no loss by the move.
        guard let source = host(former), let target = host(new),
            [former, new].allSatisfy({ time - (ledger.damagedAt[$0] ?? -10) > 2 })
        else { return }
        for volume in volumes {
            let arrived: [[Int]] = target.data.directories[volume].map { [$0.writes] } ?? []
            for writes in [sent[volume], source.data.directories[volume]?.writes] {
                guard let lost = ledger.missing(of: writes ?? [], in: arrived) else { continue }
                fail(.movesAll, "the move to \(new) lacks write \(lost) of \(volume)")
            }
        }
    }

    /// Whether the two hosts have been connected for long enough to have each other's statuses.
    private func hasLongAnswered(_ other: DomainMachine, _ host: DomainMachine) -> Bool {
        areLinked(other, host) && time - max(other.steadySince, host.steadySince) >= 2
    }

    /// Notes that the writes of earlier epochs are given up, as far as the choice says.
    func note(
        _ choice: DomainLedger.Choice, of volumes: [String], on target: DomainMachine, epoch: UInt64,
        by host: DomainMachine
    ) {
        for volume in volumes {
            var kept: [[Int]] = target.data.directories[volume].map { [$0.writes] } ?? []
            if choice == .newestCopy {
                kept += hosts.filter { hasLongAnswered($0, host) }.flatMap {
                    $0.data.copiedWrites(of: volume)
                }
            }
            ledger.decisions.append(DomainLedger.Decision(volume: volume, epoch: epoch, kept: kept))
        }
    }

    // MARK: For traces

    func wording(of content: DataDisk.Content) -> String {
        content.keys.sorted().map { "\($0) up to \(content[$0]?.last.map { "\($0)" } ?? "nothing")" }
            .joined(separator: ", ")
    }

    func wording(of lineage: Lineage?) -> String {
        lineage.map { "id \($0.id % 1_000) point \($0.point.epoch).\($0.point.number)" } ?? "no point"
    }
}
