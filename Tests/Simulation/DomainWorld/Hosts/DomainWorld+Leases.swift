// The hosts' leases and their messages. Follows the runner's `Leases`.

import Identity
import Orders
import Placement
import Primitives
import Workloads

extension DomainWorld {
    private typealias Sent = (sender: DomainMachine, name: WorkloadName, message: LeaseMessage)

    /// Messages and their answers take no time, or are lost.
    func tendLeases() {
        var sent: [Sent] = []
        for host in hosts where host.isUp {
            if host.memory.areLeasesOutdated { followLeases(on: host) }
            for work in host.memory.works where host.memory.leases[work.workload] != nil {
                host.memory.leaseFacts[work.workload] = leaseFacts(of: work, on: host)
                sent += step(work.workload, nil, on: host)
            }
        }
        var next = 0
        while next < sent.count {
            let (sender, name, message) = sent[next]
            next += 1
            for host in hosts where host !== sender && areLinked(sender, host) {
                if time < lossyUntil, number(below: 8) == 0 { continue }
                sent += step(name, message, on: host)
            }
        }
        for host in hosts where host.isUp {
            guard !host.memory.leases.isEmpty || !host.memory.facts.details.leases.isEmpty else { continue }
            let statuses: [WorkloadName: LeaseStatus] = host.memory.leases.mapValues(\.status)
            guard statuses != host.memory.facts.details.leases else { continue }
            (host.memory.facts.details.leases, host.memory.isOutdated) = (statuses, true)
        }
    }

    /// As `Leases.deadline(of:)`.
    func leaseDeadline(of name: WorkloadName, on host: DomainMachine) -> MonotonicTime? {
        let deadlines = (host.memory.neededLeases[name] ?? []).map { host.memory.leases[$0]?.deadline }
        return deadlines.contains(nil) ? nil : deadlines.compactMap { $0 }.min()
    }

    /// As `Leases.follow`.
    private func followLeases(on host: DomainMachine) {
        let works: [PlacedList.Work] = host.memory.works
        var all: [WorkloadName: Lease] = [:]
        var needed: [WorkloadName: Set<WorkloadName>] = [:]
        for work in works {
            guard let origin = work.placement.data.lease else { continue }
            let name: WorkloadName = work.workload
            all[name] = host.memory.leases[name]
            if all[name]?.record.origin != origin {
                let stored: LeaseRecord? = host.disks.leases[name].flatMap { $0.origin == origin ? $0 : nil }
                all[name] = Lease(
                    stored ?? LeaseRecord(origin), host: host.name, run: host.memory.run, at: now)
            }
            var rest: [PlacedList.Work] = [work]
            while let member = rest.popLast() {
                guard needed[member.workload, default: []].insert(name).inserted else { continue }
                rest += works.filter { $0.volumes.contains(where: member.volumes.contains) }
                if member.home == host.name, !host.memory.heldVolumes.isDisjoint(with: member.volumes) {
                    all[name] = nil
                }
            }
        }
        (host.memory.leases, host.memory.neededLeases) = (all, needed)
        host.memory.facts.leased = Set(needed.keys)
        (host.memory.areLeasesOutdated, host.memory.isOutdated) = (false, true)
    }

    /// As `Placing.leaseFacts`.
    private func leaseFacts(of work: PlacedList.Work, on host: DomainMachine) -> Lease.Facts {
        let name: WorkloadName = work.workload
        var facts = Lease.Facts(term: LeaseTerm(epoch: work.placement.data.epoch, holder: work.home))
        facts.witnesses = Set(
            host.memory.placer.others.filter { !work.placement.conditions.allSatisfy($0.meets) }.map(\.host))
        for other in hosts where other !== host {
            if host.memory.placer.isAlive(other.name, at: now) {
                facts.living.insert(other.name)
                if let stored = host.memory.store.statuses[other.name]?.details.leases[name]?.record,
                    stored.origin == work.placement.data.lease, stored.voters.term == facts.term
                {
                    facts.ready.insert(other.name)
                }
            } else if case .host(_, PlacementOrder.removedDuty, _)? =
                host.memory.store.orders[PlacementOrder.key(ofHost: other.name)]?.order.subject,
                !host.memory.placer.others.contains(where: { $0.host == other.name })
            {
                facts.off.insert(other.name)
            }
        }
        facts.isRunning = host.memory.instances.contains {
            $0.value.isRunning && host.memory.neededLeases[$0.key]?.contains(name) == true
        }
        facts.mayChangeVoters = !isFull(host)
        return facts
    }

    /// As `Leases.step`: a step whose record can't be written has never happened.
    private func step(_ name: WorkloadName, _ message: LeaseMessage?, on host: DomainMachine) -> [Sent] {
        guard var lease = host.memory.leases[name], let facts = host.memory.leaseFacts[name] else {
            return []
        }
        let former: LeaseRecord = lease.record
        let messages = message.map { lease.receive($0, facts, at: now) } ?? lease.advance(facts, at: now)
        if lease.record != former {
            burnFuse(of: host)
            guard host.isUp, !isFull(host) else { return [] }
            host.disks.leases[name] = lease.record
            if lease.record.voters != former.voters, facts.term.holder == host.name {
                trace(host, "has the voters \(lease.record.voters.hosts) for \(name)")
            }
        }
        host.memory.leases[name] = lease
        return messages.map { (host, name, $0) }
    }
}
