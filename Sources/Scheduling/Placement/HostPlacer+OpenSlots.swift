// Finds hosts for the instances that no host runs yet. A host asks another to run an instance by making a reservation, which the
// other host accepts.

import Identity
import Primitives
import Workloads

extension HostPlacer {
    mutating func placeUnassignedInstances(at now: MonotonicTime) -> [RunnerInstruction] {
        var orders = knowledge.everywhere.isEmpty ? [] : assignPerHostInstances()
        recomputeUnassignedInstances()
        var loads: HostLoads?
        for name in openSlots.keys.sorted() {
            guard let spec = specs[name] else { continue }
            let areMet = spec.needs.allSatisfy(isDependencyMetForFirstStart)
            refuseWorkloadIfShortOfResources(spec)
            for slot in openSlots[name] ?? []
            where shouldAssignToThisHost(
                slot, spec: spec,
                dependenciesAreMet: areMet || isReplacementForLostInstance(slot, spec: spec), loads: &loads,
                at: now)
            {
                if isReplacementForLostInstance(slot, spec: spec) { replacements.insert(slot) }
                orders.append(assignInstanceToThisHost(slot, spec: spec))
                refuseWorkloadIfShortOfResources(spec)
            }
        }
        appliedHere.removeAll()
        expireReservations(at: now)
        return orders
    }

    /// Takes on this host's instance of each workload that runs on every host. No other host has to request such an instance.
    private mutating func assignPerHostInstances() -> [RunnerInstruction] {
        var orders: [RunnerInstruction] = []
        for name in knowledge.everywhere.sorted() where hostStatus.assignments[Slot(name)] == nil {
            guard let spec = specs[name] else { continue }
            refuseWorkloadIfShortOfResources(spec)
            if isEligible(hostStatus, for: spec) {
                orders.append(assignInstanceToThisHost(Slot(name), spec: spec))
            }
        }
        return orders
    }

    private mutating func refuseWorkloadIfShortOfResources(_ spec: SchedulingSpec) {
        guard isEligible(hostStatus, for: spec), let resourceShortage = resourceShortage(for: spec) else {
            return
        }
        hostStatus.refusals[spec.workload] = HostStatus.WorkloadRefusal(
            version: spec.version, reason: resourceShortage)
    }

    private mutating func assignInstanceToThisHost(_ slot: Slot, spec: SchedulingSpec) -> RunnerInstruction {
        let epoch = spec.isForEachHost ? 1 : epochForNewLocalAssignment(of: slot)
        hostStatus.assignments[slot] = HostStatus.InstanceAssignment(
            epoch: epoch, version: spec.version, standing: .starting)
        withdrawReservation(slot)
        knowledge.doubts.insert(slot.workload)
        return .start(slot, epoch: epoch, version: spec.version)
    }

    private mutating func recomputeUnassignedInstances() {
        for name in knowledge.doubts {
            openSlots[name] = nil
            guard let spec = specs[name], spec.count > 0 else { continue }
            let open = (0..<spec.count).map { Slot(name, $0) }.filter { slot in
                // If a workload must run on the host that stores its volumes, start the instance only after each previous host
                // has given it up. A previous host needn't be awaited if it stops its programs by itself when its lease expires.
                guard spec.placement.home.isEmpty else {
                    return hostStatus.assignments[slot] == nil
                        && (knowledge.claimants[slot] ?? []).allSatisfy {
                            stopsWhenLeaseExpires(name, on: $0)
                        }
                }
                return assignedHosts(of: slot).allSatisfy { mustHandOverSlot(slot, from: $0) }
            }
            if !open.isEmpty, !knowledge.isReservedByHostAcrossReboot(name) { openSlots[name] = open }
        }
        knowledge.doubts = []
    }

    /// Returns whether `host` stops the workload by itself when its lease (a time-limited right to run the workload) expires. If
    /// so, the host's report that it still runs the workload may be ignored.
    func stopsWhenLeaseExpires(_ name: WorkloadName, on host: String) -> Bool {
        facts.leased.contains(name) && knowledge.hosts[host]?.hostStatus.details.leases.isEmpty == false
    }

    /// Returns whether starting the instance `slot` replaces a lost instance, in which case it needn't wait for its dependencies.
    /// That is so if this instance has served before, and no host still runs an older version of it.
    private func isReplacementForLostInstance(_ slot: Slot, spec: SchedulingSpec) -> Bool {
        knowledge.served.contains(slot)
            && !assignedHosts(of: slot).contains { assignment(of: slot, onHost: $0)?.version != spec.version }
    }

    // MARK: Reservations

    /// Returns whether this host should run the instance `slot` now. If this host coordinates the workload's placement, it may
    /// ask another host to run the instance instead.
    ///
    /// - Parameter mayStart: whether the workload's dependencies are satisfied. A request to run the instance implies that they are.
    private mutating func shouldAssignToThisHost(
        _ slot: Slot, spec: SchedulingSpec, dependenciesAreMet mayStart: Bool, loads: inout HostLoads?,
        at now: MonotonicTime
    ) -> Bool {
        if hostStatus.details.returning.contains(slot.workload), hostStatus.assignments[slot] == nil,
            mayRunSlot(slot, spec, hostStatus)
        {
            return mayStart
        }
        let epoch = epochAboveKnownAssignments(of: slot)
        // Withdraw this host's request (reservation) for the instance if its counter is below `epoch`, because a host has then
        // already taken the instance.
        if let own = hostStatus.reservations[slot], own.epoch < epoch { withdrawReservation(slot) }
        func rankForSlot(_ host: String) -> UInt64 { HostRanking.rendezvousHash(ofHost: host, for: slot) }
        let reservations = (knowledge.askers[slot] ?? []).compactMap {
            asker -> (rank: UInt64, host: String)? in
            guard knowledge.living.contains(asker),
                let ask = knowledge.hosts[asker]?.hostStatus.reservations[slot],
                ask.epoch >= epoch
            else { return nil }
            return (rankForSlot(asker), ask.host)
        }
        if let first = reservations.min(by: { $0.rank < $1.rank }),
            hostStatus.reservations[slot] == nil || first.rank < rankForSlot(hostStatus.host)
        {
            withdrawReservation(slot)
            return first.host == hostStatus.host && hostStatus.assignments[slot] == nil
                && mayRunSlot(slot, spec, hostStatus)
        }
        guard mayStart,
            hostStatus.reservations[slot] != nil || appliedHere.contains(slot.workload)
                || !knowledge.isAwaitingFirstHeartbeat && isPlacementCoordinator(for: slot.workload)
        else { return false }
        return keepOrMakeHostReservation(for: slot, spec: spec, epoch: epoch, loads: &loads, at: now)
            == hostStatus.host
    }

    /// Keeps waiting for the host that was asked to run the instance `slot`, or asks another host.
    ///
    /// - Returns: the host that should run the instance, or nil if none can.
    private mutating func keepOrMakeHostReservation(
        for slot: Slot, spec: SchedulingSpec, epoch: UInt64, loads: inout HostLoads?,
        at now: MonotonicTime
    ) -> String? {
        var timedOutHosts: Set<String> = []
        if let asked = hostStatus.reservations[slot]?.host, let own = ownReservations[slot] {
            let deadline = own.createdAt + reservationAcceptTimeout(timedOutHosts: own.timedOutHosts)
            let isWithinDeadline = now < deadline
            if isWithinDeadline, knowledge.living.contains(asked),
                let host = knowledge.hosts[asked]?.hostStatus,
                mayRunSlot(slot, spec, host)
            {
                scheduleNextDecision(at: deadline)
                return asked
            }
            timedOutHosts = isWithinDeadline ? own.timedOutHosts : own.timedOutHosts.union([asked])
        }
        withdrawReservation(slot)
        guard let host = chooseHost(slot, spec, timedOutHosts, &loads) else {
            // No host is available now. Try again later, because the hosts that didn't accept the instance in time may respond by then.
            if !timedOutHosts.isEmpty { scheduleNextDecision(at: now + Limits.reservationTimeout) }
            return nil
        }
        guard host != hostStatus.host else { return host }
        hostStatus.reservations[slot] = HostStatus.InstanceReservation(host: host, epoch: epoch)
        ownReservations[slot] = ReservationProgress(createdAt: now, timedOutHosts: timedOutHosts)
        scheduleNextDecision(at: now + reservationAcceptTimeout(timedOutHosts: timedOutHosts))
        return host
    }

    /// Returns how long a host has to accept a request to run an instance. The timeout grows under overload, because a host that
    /// is passed over may only be slow, and may still start the instance.
    private func reservationAcceptTimeout(timedOutHosts: Set<String>) -> MonotonicTime.Duration {
        Limits.reservationTimeout * max(knowledge.slowdown, 1 << UInt64(min(timedOutHosts.count, 3)))
            + minimumStatusInterval
            * 2
    }

    /// Returns whether `host` may run the instance `slot`. A host on which the workload has failed may try again, but only if no
    /// host runs the instance and no live host is otherwise eligible.
    func mayRunSlot(_ slot: Slot, _ spec: SchedulingSpec, _ host: HostStatus) -> Bool {
        if isEligible(host, for: spec) { return true }
        guard hasVersionFailed(of: spec, on: host), assignedHosts(of: slot).isEmpty else { return false }
        var healthy = host
        healthy.refusals[spec.workload] = nil
        return isEligible(healthy, for: spec) && !livingHosts.contains { isEligible($0, for: spec) }
    }

    /// Returns the next epoch for the instance `slot`. The epoch is a counter that increases when a host takes the instance, and
    /// the result exceeds every value known for the instance.
    private func epochAboveKnownAssignments(of slot: Slot) -> UInt64 {
        let claims = (knowledge.claimants[slot] ?? []).compactMap { assignment(of: slot, onHost: $0)?.epoch }
        return 1 + max(claims.max() ?? 0, hostStatus.assignments[slot]?.epoch ?? 0)
    }

    /// Returns the epoch (takeover counter) with which this host takes the instance `slot`. The result also exceeds the epochs
    /// that this host used before a restart.
    ///
    /// A host that has received no heartbeats can't know whether another host has taken the instance, so it uses its start time
    /// as the epoch. This host then loses any conflict with a host that took the instance over, or with an isolated host that
    /// started earlier.
    private func epochForNewLocalAssignment(of slot: Slot) -> UInt64 {
        max(
            epochAboveKnownAssignments(of: slot), 1 + (previousEpochs[slot] ?? 0),
            knowledge.hasReceivedNoHeartbeats ? hostStatus.begun : 0)
    }

    /// Returns whether this host is the workload's coordinator, which places its instances after the initial placement.
    func isPlacementCoordinator(for workload: WorkloadName) -> Bool {
        let own = HostRanking.rendezvousHash(ofHost: hostStatus.host, for: Slot(workload))
        return knowledge.living.allSatisfy {
            HostRanking.rendezvousHash(ofHost: $0, for: Slot(workload)) > own
                || facts.earlier.isLockedOutByEncryption(host: $0, workload: workload)
        }
    }

    /// Chooses an eligible host with room for the instance `slot`, or returns nil. The order of preference is: this host if
    /// `prefersThisHostForLiveFiles` is true, a host on which the instance is stopped, and any other host. Hosts under resource
    /// pressure come last. Ties go to the host with the fewest instances of the workload, and then to the lowest load.
    func chooseHost(
        _ slot: Slot, _ spec: SchedulingSpec, _ timedOutHosts: Set<String>, _ loads: inout HostLoads?
    ) -> String? {
        var known = loads ?? HostLoads(knowledge, hostStatus)
        known.countInstancesPerHost(of: spec, knowledge: knowledge, ownStatus: hostStatus)
        let eligible = livingHosts.filter { host in
            !timedOutHosts.contains(host.host) && host.assignments[slot] == nil
                && mayRunSlot(slot, spec, host)
                && known.hasRoom(on: host, for: spec)
        }
        let unpressured = eligible.filter { $0.details.pressure == nil }
        let preferred =
            prefersThisHostForLiveFiles(slot) ? unpressured.filter { $0.host == hostStatus.host } : []
        // Prefer a host on which this instance is stopped, because that host still has the instance's changes to its container's files.
        let former: [HostStatus] = unpressured.filter {
            $0.details.instances?.contains { $0.slot == slot && $0.isStopped } == true
        }
        let orders = ([preferred, former, unpressured].first { !$0.isEmpty } ?? eligible).map {
            (
                known.placementSortKey(of: $0, for: spec),
                HostRanking.rendezvousHash(ofHost: $0.host, for: slot), $0.host
            )
        }
        let best = orders.min { ($0.0.0, $0.0.1, $0.1) < ($1.0.0, $1.0.1, $1.1) }?.2
        if let best { known.addInstance(slot, spec, on: best) }
        loads = known
        return best
    }

    func prefersThisHostForLiveFiles(_ slot: Slot) -> Bool {
        slot.number == 0 && facts.withLiveFiles.contains(slot.workload)
    }

    private mutating func withdrawReservation(_ slot: Slot) {
        guard hostStatus.reservations[slot] != nil else { return }
        hostStatus.reservations[slot] = nil
        ownReservations[slot] = nil
    }

    /// Withdraws this host's requests (reservations) to run instances that are no longer wanted. A request for an instance that a
    /// host has taken is withdrawn after a delay.
    private mutating func expireReservations(at now: MonotonicTime) {
        for slot in hostStatus.reservations.keys where openSlots[slot.workload]?.contains(slot) != true {
            guard let spec = specs[slot.workload], slot.number < spec.count else {
                withdrawReservation(slot)
                continue
            }
            let since = ownReservations[slot]?.assignedAt ?? now
            ownReservations[slot]?.assignedAt = since
            if now - since >= Limits.reservationLingerDuration {
                withdrawReservation(slot)
            } else {
                scheduleNextDecision(at: since + Limits.reservationLingerDuration)
            }
        }
    }
}
