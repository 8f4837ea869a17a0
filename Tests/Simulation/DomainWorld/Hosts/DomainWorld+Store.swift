// The domain's store, by which orders and statuses spread. Follows `Placing`.

import AgentLogic
import Identity
import Orders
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
            host.disks.seen[other.name] = wallSeconds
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
            (host.memory.revision, host.memory.isOutdated) = (nextNumber(), true)
        }
        for (key, (order, bytes)) in store.orders {
            if let known = host.memory.store.orders[key],
                known.order.issuedAt == order.issuedAt
                    ? !known.bytes.lexicographicallyPrecedes(bytes) : known.order.issuedAt > order.issuedAt
            {
                continue
            }
            follow(order, bytes, on: host, isNew: false)
        }
    }

    /// Takes all of these signed orders, or none. An order to end a workload is taken on a full disk, too.
    func take(_ batch: [[UInt8]], on host: DomainMachine, by origin: DomainLedger.Origin) -> RunnerAnswer {
        let orders: [PlacementOrder] = batch.compactMap { PlacementOrder(accepted: $0) }
        for order in orders {
            if let known = host.memory.store.orders[order.key], known.order.issuedAt >= order.issuedAt {
                return .refused("another host has just changed it", fix: "")
            }
            switch order.subject {
            case .run(_, false, _), .host: if isFull(host) { return .refused("the disk is full", fix: "") }
            case .run, .remove: break
            }
        }
        burnFuse(of: host)
        guard host.isUp else { return .done }
        noteOrders(orders, on: host, by: origin)
        for order in orders { checkHostOrder(order, on: host, by: origin) }
        for (order, bytes) in zip(orders, batch) {
            trace(host, "orders \(DomainWorld.wording(of: order))")
            host.disks.store.orders[order.key] = (order, bytes)
            follow(order, bytes, on: host, isNew: true)
            // The store passes each order on at once, so a host that loses power may have spread a part of a batch.
            for other in hosts where other !== host && areLinked(host, other) && number(below: 2) == 0 {
                merge(host.memory.store, into: other)
            }
        }
        return .done
    }

    /// As `Placing.apply`.
    private func follow(_ given: PlacementOrder, _ bytes: [UInt8], on host: DomainMachine, isNew: Bool) {
        var (order, bytes): (PlacementOrder, [UInt8]) = (given, bytes)
        if defect == .dropsGroups, case .run(var spec, let isStopped, let turn) = order.subject {
            spec.placement.data.group = ""
            order.subject = .run(spec, isStopped: isStopped, turn: turn)
            bytes = order.signed(by: DomainKeys.operatorKey, certificate: DomainKeys.operatorCertificate)
        }
        host.memory.store.orders[order.key] = (order, bytes)
        put(bytes, at: DomainWorld.paths.orderFile(order.key, .domain), in: host.root)
        (host.memory.revision, host.memory.isOutdated) = (nextNumber(), true)
        switch order.subject {
        case .run(let spec, let isStopped, _):
            var work = PlacedList.Work(spec.workload)
            (work.version, work.volumes, work.placement) = (order.version, spec.volumes, spec.placement)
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
        case .host(host.name, let duty, let labels):
            host.memory.facts.duty = HostStatus.Duty(rawValue: duty) ?? .cordoned
            host.memory.facts.labels = labels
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
        host.memory.groups = VolumeGroup.all(
            of: host.memory.works.compactMap { work in
                guard case .run(let spec, let isStopped, let turn)? = host.order(of: work.workload)?.subject
                else { return nil }
                return VolumeGroup.Member(spec: spec, isStopped: isStopped, turn: turn)
            })
        (host.memory.areLeasesOutdated, host.memory.surveysAt) = (true, 0)
    }

    private static func wording(of order: PlacementOrder) -> String {
        switch order.subject {
        case .run(let spec, let isStopped, _):
            "\(spec.workload) \(isStopped ? "stopped " : "")on \(spec.placement.home) in epoch"
                + " \(spec.placement.data.epoch) \(spec.placement.data.group)"
        case .remove(let name): "\(name) removed"
        case .host(let name, let duty, _): "\(name) \(duty)"
        }
    }
}
