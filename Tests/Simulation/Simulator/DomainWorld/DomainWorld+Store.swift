// The domain's store, by which orders and statuses spread, and a host's view of it. Follows `Placing` and `DomainHosts`.

import AgentLogic
import Identity
import Placement
import Primitives
import Workloads

extension DomainWorld {
    /// Merges the replicas that the host reaches, and hears their heartbeats.
    func listen(on host: DomainMachine) {
        for other in hosts where other !== host && areLinked(host, other) {
            if host.memory.merged[other.index] != other.memory.revision {
                host.memory.merged[other.index] = other.memory.revision
                merge(other.memory.store, into: host)
            }
            if host.memory.placer.hear(other.name, beat: UInt64(time), at: now) {
                host.memory.isOutdated = true
            }
            host.system.seen[other.name] = wallSeconds
        }
    }

    func merge(_ store: StoreReplica, into host: DomainMachine) {
        for (name, status) in store.statuses {
            if let known = host.memory.store.statuses[name],
                (known.begun, known.number) >= (status.begun, status.number)
            {
                continue
            }
            host.memory.store.statuses[name] = status
            host.memory.placer.take(status, at: now)
            (host.memory.revision, host.memory.isOutdated) = (nextRevision(), true)
        }
        for (key, order) in store.orders
        where host.memory.store.orders[key].map({ $0.issuedAt < order.issuedAt }) ?? true {
            follow(order, on: host, isNew: false)
        }
    }

    /// As `Placing.follow`.
    private func follow(_ order: PlacementOrder, on host: DomainMachine, isNew: Bool) {
        host.memory.store.orders[order.key] = order
        (host.memory.revision, host.memory.isOutdated) = (nextRevision(), true)
        switch order.subject {
        case .run(let spec, let isStopped, let turn):
            var work = PlacedList.Work(spec.workload)
            (work.version, work.volumes, work.placement) = (turn + 1, spec.volumes, spec.placement)
            if isStopped { work.placement.count = .number(0) }
            host.memory.placer.take(PlacedSpec(work), isNew: isNew)
            setWork(work, of: spec.workload, on: host)
            if host.memory.instances[spec.workload]?.launch.version == work.version {
                host.memory.instances[spec.workload]?.spec = spec
            }
            if work.home == host.name { upgrade(host) }
        case .remove(let name):
            var placed = PlacedSpec(workload: name, version: 0)
            placed.isRemoved = true
            host.memory.placer.take(placed)
            setWork(nil, of: name, on: host)
        case .host(host.name, PlacementOrder.removedDuty, _) where order.issuedAt.milliseconds < host.joinedAt:
            host.memory.placer.begin(after: order.lastGivenUpRun)
        case .host(host.name, let duty, _):
            host.memory.facts.duty = HostStatus.Duty(rawValue: duty) ?? .cordoned
        case .host(let name, PlacementOrder.removedDuty, _):
            host.memory.placer.forget(name, before: order.lastGivenUpRun)
        case .host(let name, _, _):
            host.memory.placer.readmit(name)
            if let status = host.memory.store.statuses[name] { host.memory.placer.take(status, at: now) }
        }
    }

    private func setWork(_ work: PlacedList.Work?, of name: WorkloadName, on host: DomainMachine) {
        let others: [PlacedList.Work] = host.memory.works.filter { $0.workload != name }
        host.memory.works = (others + (work.map { [$0] } ?? [])).sorted { $0.workload < $1.workload }
        let members: [VolumeGroup.Member] = host.memory.works.compactMap { work in
            guard case .run(let spec, let isStopped, let turn)? = host.order(of: work.workload)?.subject
            else {
                return nil
            }
            return VolumeGroup.Member(spec: spec, isStopped: isStopped, turn: turn)
        }
        host.memory.groups = VolumeGroup.all(of: members)
        (host.memory.areLeasesOutdated, host.memory.surveysAt) = (true, 0)
    }

    // MARK: Orders

    /// As `DomainHosts.send`.
    func send(_ subject: PlacementOrder.Subject, from host: DomainMachine) throws {
        let time: UInt64 = readWallClock()
        var order = PlacementOrder(
            domain: nil, issuedAt: WallTime(milliseconds: Int64(time)), subject: subject)
        order.subject = subject.continuingLease(of: host.memory.store.orders[order.key]?.spec, at: time)
        if case .host(let name, PlacementOrder.removedDuty, _) = subject, !host.isEarlier {
            order.hostRun = view(of: host).lastRun(of: name)
        }
        if host.isEarlier, case .run(var spec, let isStopped, let turn) = order.subject {
            spec.placement.data.homeMachine = 0
            order.subject = .run(spec, isStopped: isStopped, turn: turn)
        }
        try place(order, on: host)
    }

    /// As `Placing.accept`, which takes an order to end a workload on a full disk too.
    func place(_ order: PlacementOrder, on host: DomainMachine) throws {
        if let known = host.memory.store.orders[order.key], known.issuedAt >= order.issuedAt {
            throw DomainFailure.refused
        }
        switch order.subject {
        case .run(_, false, _), .host: try persist(on: host, needsRoom: true)
        case .run, .remove: try persist(on: host)
        }
        trace(host, "orders \(DomainWorld.wording(of: order))")
        host.system.store.orders[order.key] = order
        follow(order, on: host, isNew: true)
        // The store passes an order on at once, so a host that loses power at its next step may have spread it.
        for other in hosts where other !== host && areLinked(host, other) && number(below: 2) == 0 {
            merge(host.memory.store, into: other)
        }
    }

    /// As `VolumeGroup.rehome`.
    ///
    /// - Parameter choice: why the writes that the new home lacks are given up; nil where none may be missing.
    func rehome(
        _ group: VolumeGroup, on home: String, from host: DomainMachine, by choice: DomainLedger.Choice?
    )
        throws
    {
        let orders: [PlacementOrder.Subject] = view(of: host).orders(moving: group, to: home)
        for (index, order) in orders.enumerated() {
            try send(order, from: host)
            if index == 0, let choice, case .run(let spec, _, _) = order, let target = self.host(home) {
                note(choice, of: group.volumes, on: target, epoch: spec.placement.data.epoch, by: host)
            }
        }
    }

    private static func wording(of order: PlacementOrder) -> String {
        switch order.subject {
        case .run(let spec, let isStopped, _):
            "\(spec.workload) \(isStopped ? "stopped " : "")on \(spec.placement.home) in epoch \(spec.placement.data.epoch)"
        case .remove(let name): "\(name) removed"
        case .host(let name, let duty, _): "\(name) \(duty)"
        }
    }

    // MARK: Views

    /// As `DomainHosts.volumeView`.
    func view(of host: DomainMachine) -> VolumeView {
        let all: [ViewedHost] = host.memory.placer.allHosts.map {
            ViewedHost(hostStatus: $0, isAlive: host.memory.placer.isAlive($0.host, at: now))
        }
        var list = PlacedList()
        (list.host, list.isHeard, list.works) = (host.name, true, host.memory.works)
        if all.count < host.memory.store.statuses.count {
            list.formerHosts = hosts.filter { other in !all.contains { $0.hostStatus.host == other.name } }
                .compactMap { host.memory.store.statuses[$0.name]?.encoded() }
        }
        return VolumeView(list, hosts: all, seen: host.system.seen, now: wallSeconds)
    }

    /// As `DomainHosts.group(withVolume:)`.
    func group(withVolume volume: String, on host: DomainMachine) throws -> VolumeGroup {
        let found: [VolumeGroup] = host.memory.groups.filter { $0.volumes.contains(volume) }
        guard found.count == 1 else { throw DomainFailure.refused }
        return found[0]
    }
}
