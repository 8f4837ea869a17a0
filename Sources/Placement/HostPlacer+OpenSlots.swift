// Unassigned slots: which host is asked to take them, and whether this one does.

import Identity
import Primitives
import Workloads

extension HostPlacer {
    mutating func fillOpenSlots(at now: MonotonicTime) -> [Order] {
        var orders = knowledge.everywhere.isEmpty ? [] : takeOwn()
        lookForOpenSlots()
        var loads: HostLoads?
        for name in openSlots.keys.sorted() {
            guard let spec = specs[name] else { continue }
            let areMet = spec.needs.allSatisfy(isMetForFirstStart)
            refuseWithoutRoom(spec)
            for slot in openSlots[name] ?? []
            where isWanted(slot, spec, mayBegin: areMet || isReplacement(slot, spec), &loads, at: now) {
                if isReplacement(slot, spec) { replacements.insert(slot) }
                orders.append(claim(slot, spec))
                refuseWithoutRoom(spec)
            }
        }
        ordered.removeAll()
        settleReservations(at: now)
        return orders
    }

    /// For a workload on each host, every host takes its own instance without a reservation.
    private mutating func takeOwn() -> [Order] {
        var orders: [Order] = []
        for name in knowledge.everywhere.sorted() where hostStatus.assignments[Slot(name)] == nil {
            guard let spec = specs[name] else { continue }
            refuseWithoutRoom(spec)
            if isFit(hostStatus, for: spec) { orders.append(claim(Slot(name), spec)) }
        }
        return orders
    }

    private mutating func refuseWithoutRoom(_ spec: PlacedSpec) {
        guard isFit(hostStatus, for: spec), let lack = lack(for: spec) else { return }
        hostStatus.refusals[spec.workload] = HostStatus.Refusal(version: spec.version, reason: lack)
    }

    private mutating func claim(_ slot: Slot, _ spec: PlacedSpec) -> Order {
        let epoch = spec.isForEachHost ? 1 : ownEpoch(of: slot)
        hostStatus.assignments[slot] = HostStatus.Assignment(
            epoch: epoch, version: spec.version, standing: .starting)
        withdraw(slot)
        knowledge.doubts.insert(slot.workload)
        return .start(slot, epoch: epoch, version: spec.version)
    }

    private mutating func lookForOpenSlots() {
        for name in knowledge.doubts {
            openSlots[name] = nil
            guard let spec = specs[name], spec.count > 0 else { continue }
            let open = (0..<spec.count).map { Slot(name, $0) }.filter { slot in
                // An exclusive workload starts only after all its former hosts have reported its end.
                guard spec.placement.home.isEmpty else {
                    return hostStatus.assignments[slot] == nil
                        && (knowledge.claimants[slot] ?? []).allSatisfy { isLeased(name, on: $0) }
                }
                return holders(of: slot).allSatisfy { isLeaving(slot, $0) }
            }
            if !open.isEmpty, !knowledge.isKeptOverReboot(name) { openSlots[name] = open }
        }
        knowledge.doubts = []
    }

    /// Whether another host's assignment may be ignored, since its programs end with its lease.
    func isLeased(_ name: WorkloadName, on host: String) -> Bool {
        facts.leased.contains(name) && knowledge.hosts[host]?.hostStatus.details.leases.isEmpty == false
    }

    /// Whether the slot was served before, so that its needs were met once. It then doesn't wait for needed workloads that are
    /// gone, too. A slot that still serves by a former version does wait.
    private func isReplacement(_ slot: Slot, _ spec: PlacedSpec) -> Bool {
        knowledge.served.contains(slot)
            && !holders(of: slot).contains { claim(of: slot, by: $0)?.version != spec.version }
    }

    // MARK: Asking

    /// Whether this host is to take a slot now. It asks another host if that is its job.
    ///
    /// - Parameter mayBegin: the workload's needs are met; a host that makes a reservation has checked them.
    private mutating func isWanted(
        _ slot: Slot, _ spec: PlacedSpec, mayBegin: Bool, _ loads: inout HostLoads?, at now: MonotonicTime
    ) -> Bool {
        if hostStatus.details.returning.contains(slot.workload), hostStatus.assignments[slot] == nil,
            mayTake(slot, spec, hostStatus)
        {
            return mayBegin
        }
        let epoch = nextEpoch(of: slot)
        // A reservation with an earlier epoch was already answered by an assignment.
        if let own = hostStatus.reservations[slot], own.epoch < epoch { withdraw(slot) }
        func rank(_ host: String) -> UInt64 { HostRanking.rank(host, for: slot) }
        let asks = (knowledge.askers[slot] ?? []).compactMap { asker -> (rank: UInt64, host: String)? in
            guard knowledge.living.contains(asker),
                let ask = knowledge.hosts[asker]?.hostStatus.reservations[slot],
                ask.epoch >= epoch
            else { return nil }
            return (rank(asker), ask.host)
        }
        if let first = asks.min(by: { $0.rank < $1.rank }),
            hostStatus.reservations[slot] == nil || first.rank < rank(hostStatus.host)
        {
            withdraw(slot)
            return first.host == hostStatus.host && hostStatus.assignments[slot] == nil
                && mayTake(slot, spec, hostStatus)
        }
        guard mayBegin,
            hostStatus.reservations[slot] != nil || ordered.contains(slot.workload)
                || !knowledge.isAlone && isFirst(for: slot.workload)
        else { return false }
        return ask(for: slot, spec, epoch, &loads, at: now) == hostStatus.host
    }

    /// Waits for the host that was asked, or asks another one.
    ///
    /// - Returns: the host that is to take the slot; nil where none can.
    private mutating func ask(
        for slot: Slot, _ spec: PlacedSpec, _ epoch: UInt64, _ loads: inout HostLoads?, at now: MonotonicTime
    ) -> String? {
        var passed: Set<String> = []
        if let asked = hostStatus.reservations[slot]?.host, let own = ownReservations[slot] {
            let deadline = own.madeAt + reservationTimeout(after: own.passed)
            let isPatient = now < deadline
            if isPatient, knowledge.living.contains(asked), let host = knowledge.hosts[asked]?.hostStatus,
                mayTake(slot, spec, host)
            {
                wake(at: deadline)
                return asked
            }
            passed = isPatient ? own.passed : own.passed.union([asked])
        }
        withdraw(slot)
        guard let host = choose(slot, spec, passed, &loads) else {
            // Hosts that were skipped may answer by now.
            if !passed.isEmpty { wake(at: now + Limits.reservationTimeout) }
            return nil
        }
        guard host != hostStatus.host else { return host }
        hostStatus.reservations[slot] = HostStatus.Reservation(host: host, epoch: epoch)
        ownReservations[slot] = OwnReservation(madeAt: now, passed: passed)
        wake(at: now + reservationTimeout(after: passed))
        return host
    }

    /// A host that was passed over may only be slow, and start the slot all the same. So an overload lengthens the wait.
    private func reservationTimeout(after passed: Set<String>) -> MonotonicTime.Duration {
        Limits.reservationTimeout * max(knowledge.slowdown, 1 << UInt64(min(passed.count, 3))) + statusPause
            * 2
    }

    /// If the workload has failed on all hosts, and runs on none, any of them tries it again.
    func mayTake(_ slot: Slot, _ spec: PlacedSpec, _ host: HostStatus) -> Bool {
        if isFit(host, for: spec) { return true }
        guard hasFailed(spec, on: host), holders(of: slot).isEmpty else { return false }
        var healthy = host
        healthy.refusals[spec.workload] = nil
        return isFit(healthy, for: spec) && !livingHosts.contains { isFit($0, for: spec) }
    }

    /// An epoch above that of every known assignment of the slot.
    private func nextEpoch(of slot: Slot) -> UInt64 {
        let claims = (knowledge.claimants[slot] ?? []).compactMap { claim(of: slot, by: $0)?.epoch }
        return 1 + max(claims.max() ?? 0, hostStatus.assignments[slot]?.epoch ?? 0)
    }

    /// The epoch for an assignment of this host: also above its own from before its restart. A host that has heard no other can't
    /// know which one has taken the slot over, so it yields to that host, and to hosts that started before it.
    private func ownEpoch(of slot: Slot) -> UInt64 {
        max(
            nextEpoch(of: slot), 1 + (formerEpochs[slot] ?? 0),
            knowledge.hasHeardNobody ? hostStatus.begun : 0)
    }

    /// Whether this host places a workload once the host that first placed it is gone.
    func isFirst(for workload: WorkloadName) -> Bool {
        let own = HostRanking.rank(hostStatus.host, for: Slot(workload))
        return knowledge.living.allSatisfy {
            HostRanking.rank($0, for: Slot(workload)) > own || facts.earlier.isUnaware($0, of: workload)
        }
    }

    /// The host with the fewest of the workload's instances, and of those the least loaded. Hosts under pressure come last.
    func choose(
        _ slot: Slot, _ spec: PlacedSpec, _ passed: Set<String>, _ loads: inout HostLoads?
    ) -> String? {
        var known = loads ?? HostLoads(knowledge, hostStatus)
        known.count(spec, knowledge, hostStatus)
        let fit = livingHosts.filter { host in
            !passed.contains(host.host) && host.assignments[slot] == nil && mayTake(slot, spec, host)
                && known.hasRoom(on: host, for: spec)
        }
        let eased = fit.filter { $0.details.pressure == nil }
        let preferred = prefersThisHost(slot) ? eased.filter { $0.host == hostStatus.host } : []
        // A stopped instance has left its changes to the image's files on its host.
        let former: [HostStatus] = eased.filter {
            $0.details.instances?.contains { $0.slot == slot && $0.isStopped } == true
        }
        let orders = ([preferred, former, eased].first { !$0.isEmpty } ?? fit).map {
            (known.order(of: $0, for: spec), HostRanking.rank($0.host, for: slot), $0.host)
        }
        let best = orders.min { ($0.0.0, $0.0.1, $0.1) < ($1.0.0, $1.0.1, $1.1) }?.2
        if let best { known.add(slot, spec, on: best) }
        loads = known
        return best
    }

    func prefersThisHost(_ slot: Slot) -> Bool {
        slot.number == 0 && facts.withLiveFiles.contains(slot.workload)
    }

    private mutating func withdraw(_ slot: Slot) {
        guard hostStatus.reservations[slot] != nil else { return }
        hostStatus.reservations[slot] = nil
        ownReservations[slot] = nil
    }

    /// Withdraws the reservations for slots that were taken or are no longer wanted.
    private mutating func settleReservations(at now: MonotonicTime) {
        for slot in hostStatus.reservations.keys where openSlots[slot.workload]?.contains(slot) != true {
            guard let spec = specs[slot.workload], slot.number < spec.count else {
                withdraw(slot)
                continue
            }
            let since = ownReservations[slot]?.settledAt ?? now
            ownReservations[slot]?.settledAt = since
            if now - since >= Limits.settledAskDuration {
                withdraw(slot)
            } else {
                wake(at: since + Limits.settledAskDuration)
            }
        }
    }
}
