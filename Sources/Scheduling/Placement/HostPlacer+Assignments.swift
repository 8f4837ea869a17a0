// Decides whether each local instance keeps running, is updated, is handed over to another host, or stops.

import Identity
import Primitives
import Workloads

extension HostPlacer {
    /// Makes this host's status list every local instance, including instances that started before this scheduler did. Then
    /// updates each entry from the state of its instance, unless the entry is marked as stopping or names another version.
    mutating func syncAssignments(with launches: [Slot: LocalInstance]) {
        for (slot, launch) in launches where hostStatus.assignments[slot] == nil {
            hostStatus.assignments[slot] = HostStatus.InstanceAssignment(
                epoch: launch.epoch, version: launch.version, standing: .starting)
            knowledge.doubts.insert(slot.workload)
        }
        // Update all assignments first, so that later decisions see the state of every instance.
        for (slot, launch) in launches {
            guard var claim = hostStatus.assignments[slot], claim.standing != .ending else { continue }
            // The runner may have applied the new version without a restart.
            if launch.version == specs[slot.workload]?.version { claim.version = launch.version }
            guard launch.version == claim.version else { continue }
            claim.updateState(from: launch, isHandingOver: claim.standing == .leaving)
            hostStatus.assignments[slot] = claim
        }
    }

    mutating func reconcileLocalAssignments(with launches: [Slot: LocalInstance], at now: MonotonicTime)
        -> [RunnerInstruction]
    {
        var orders: [RunnerInstruction] = []
        for slot in hostStatus.assignments.keys.sorted() {
            guard let claim = hostStatus.assignments[slot] else { continue }
            let launch = launches[slot]
            if let why = reasonToStopInstance(in: slot, assignment: claim, instance: launch, at: now) {
                duplicatedSince[slot] = nil
                unstartedSince[slot] = nil
                // Keep listing the instance in this host's status, where all hosts see it, until the instance has ended.
                hostStatus.assignments[slot]?.standing = .ending
                hostStatus.assignments[slot]?.statedSigns = nil
                if launch == nil { hostStatus.assignments[slot] = nil }
                if let launch, launch.standing != .ending { orders.append(.end(slot, why: why)) }
            } else if let order = reconcileAssignment(slot, claim, launch, at: now) {
                orders.append(order)
            }
        }
        return orders
    }

    private mutating func reconcileAssignment(
        _ slot: Slot, _ known: HostStatus.InstanceAssignment, _ launch: LocalInstance?, at now: MonotonicTime
    ) -> RunnerInstruction? {
        var claim = known
        var isLeaving = handover?.slot == slot
        if let spec = specs[slot.workload], claim.version != spec.version {
            let hasFailed = isUpdateBlockedByFailedVersion(launch, spec)
            let isNext = isSlotNextInRollingUpdate(slot, launch, spec)
            // If the disruption budget allows no instance to stop, start the replacement on another host before stopping this
            // instance. A workload with a single instance is updated in the same way. Both cases require that the instance can
            // move to another host.
            let isNeeded = spec.mayMove && disruptionBudgetStatus(of: spec)?.spared == 0
            let mayOverlap: Bool = spec.mayOverlap && !facts.restartsInPlace.contains(slot.workload)
            isLeaving =
                isNext && launch?.standing == .ready && (mayOverlap || isNeeded)
                && !facts.volumeWriters.contains(slot.workload) && !prefersThisHostForLiveFiles(slot)
                && canUpdateOnAnotherHost(slot, spec)
            // Never stop a working instance for a version whose image or program is missing here.
            let isPrepared =
                !facts.unprepared.contains(slot.workload) && facts.obstacles[slot.workload] == nil
            if isNext, !isLeaving, !hasFailed, isPrepared || launch == nil,
                budgetAllowsStopping(slot, spec, isUpdate: true, at: now)
            {
                claim.version = spec.version
            }
        }
        defer { hostStatus.assignments[slot] = claim }
        guard let launch, launch.version == claim.version else {
            claim.standing = .starting
            claim.isOnTrial = false
            claim.statedSigns = nil
            return .start(slot, epoch: claim.epoch, version: claim.version)
        }
        unstartedSince[slot] = nil
        if case .failing(let how) = launch.standing {
            hostStatus.refusals[slot.workload] = HostStatus.WorkloadRefusal(
                version: claim.version, reason: "it fails here: \(how)", kind: .failing)
        }
        claim.updateState(from: launch, isHandingOver: isLeaving)
        return nil
    }

    /// Returns whether another live host could start the new version before the old version stops here. Also returns true if the
    /// new version has failed on another live host, so that the old version keeps running here.
    private func canUpdateOnAnotherHost(_ slot: Slot, _ spec: SchedulingSpec) -> Bool {
        let loads = HostLoads(knowledge, hostStatus)
        return knowledge.living.contains { name in
            guard let host = knowledge.hosts[name]?.hostStatus else { return false }
            if host.assignments[slot] != nil || hasVersionFailed(of: spec, on: host) { return true }
            return isEligible(host, for: spec) && loads.hasRoom(on: host, for: spec)
                && host.details.pressure == nil
        }
    }

    /// Returns the reason why a local instance should stop, or nil if it should keep running.
    private mutating func reasonToStopInstance(
        in slot: Slot, assignment claim: HostStatus.InstanceAssignment, instance launch: LocalInstance?,
        at now: MonotonicTime
    ) -> String? {
        if claim.standing == .ending || launch?.standing == .ending { return "a stop was requested" }
        guard let spec = specs[slot.workload] else { return nil }
        if spec.isRemoved { return "the workload was removed" }
        if spec.isForEachHost {
            let isRight = slot.number == 0 && !mustHandOverSlot(slot, from: hostStatus.host)
            return isRight ? nil : "this host is no longer eligible"
        }
        if slot.number >= spec.count { return "the instance count was reduced" }
        if !spec.placement.home.isEmpty, spec.placement.home != hostStatus.host {
            guard
                facts.leased.contains(slot.workload)
                    || budgetAllowsStopping(slot, spec, isUpdate: false, at: now)
            else { return nil }
            return "the workload is moving to \(spec.placement.home)"
        }
        // Give up a finished job if this host is no longer eligible to run it. The job's next version will run on another host,
        // and must not also start here.
        if claim.hasFinishedRun, spec.placement.home.isEmpty, mustHandOverSlot(slot, from: hostStatus.host) {
            return "this host is no longer eligible"
        }
        // Ignore absent hosts (those that send no heartbeats). Their host status may be a stale one from disk, which must never
        // cause an instance to stop.
        let others = otherAssignedHosts(of: slot).filter {
            !knowledge.absent.contains($0) && !stopsWhenLeaseExpires(slot.workload, on: $0)
        }
        if let winner = others.min(by: { hostWinsContestedSlot($0, over: $1, slot: slot) }),
            hostWinsContestedSlot(winner, over: hostStatus.host, slot: slot)
        {
            let since = duplicatedSince[slot] ?? now
            duplicatedSince[slot] = since
            // The instance also runs on `winner`, the host that gets to keep it. Keep the local duplicate running while the
            // instance on `winner` is still starting, or runs a different version that hasn't yet proved stable.
            if let other = self.assignment(of: slot, onHost: winner),
                other.standing == .starting || other.isOnTrial && other.version != claim.version
            {
                duplicatedSince[slot] = now
            } else if now - since >= Limits.duplicateGracePeriod {
                return "the instance is running on \(winner)"
            }
            scheduleNextDecision(at: since + Limits.duplicateGracePeriod)
        } else {
            duplicatedSince[slot] = nil
        }
        return reasonToMoveFailingInstance(slot, spec, launch, at: now)
    }

    /// Returns a reason to stop an instance that keeps failing or doesn't start here, so that another host can try. Returns nil
    /// if the instance should stay, for example because no other host is eligible.
    private mutating func reasonToMoveFailingInstance(
        _ slot: Slot, _ spec: SchedulingSpec, _ launch: LocalInstance?, at now: MonotonicTime
    ) -> String? {
        let reason: String
        if let launch {
            // Don't move a failing instance that runs an outdated version. Such an instance is updated here first.
            guard case .failing(let how) = launch.standing, launch.version == spec.version,
                launch.signs?.contains(.failed) != true
            else { return nil }
            reason = how
        } else {
            let since = unstartedSince[slot] ?? now
            unstartedSince[slot] = since
            guard now - since >= Limits.unstartedDuration else {
                scheduleNextDecision(at: since + Limits.unstartedDuration)
                return nil
            }
            reason = "the instance could not be started"
        }
        guard knowledge.living.contains(where: { isEligible(knowledge.hosts[$0]?.hostStatus, for: spec) })
        else {
            return nil
        }
        // If the workload writes to volumes, move each version off this host at most once. Each move leaves a volume behind, so a
        // version that fails on every host would fill the disks.
        if facts.volumeWriters.contains(slot.workload),
            abandonedVersions.updateValue(spec.version, forKey: slot) == spec.version
        {
            return nil
        }
        let refusal = HostStatus.WorkloadRefusal(
            version: spec.version, reason: "it failed here: \(reason)", kind: .failed)
        failures[slot.workload] = (refusal, now + Limits.failureBackoffDuration)
        hostStatus.refusals[slot.workload] = refusal
        return "the instance is failing here and can run on another host"
    }

    func hasVersionFailed(of spec: SchedulingSpec, on host: HostStatus) -> Bool {
        guard let refusal = host.refusals[spec.workload] else { return false }
        return refusal.version == spec.version && refusal.kind == .failed
    }

    func assignment(of slot: Slot, onHost host: String) -> HostStatus.InstanceAssignment? {
        host == hostStatus.host
            ? hostStatus.assignments[slot] : knowledge.hosts[host]?.hostStatus.assignments[slot]
    }

    /// Returns the other hosts that report having the instance `slot`. A host counts if it isn't stopping the instance, and is
    /// either alive or absent (silent, but allowed to keep its instances). A host also counts if the instance is a job whose
    /// current version has finished there.
    private func otherAssignedHosts(of slot: Slot) -> [String] {
        (knowledge.claimants[slot] ?? []).filter { host in
            guard let claim = assignment(of: slot, onHost: host) else { return false }
            let mayLive = knowledge.living.contains(host) || knowledge.absent.contains(host)
            return claim.standing != .ending && mayLive
                || claim.hasFinishedRun && claim.version == specs[slot.workload]?.version
        }
    }

    /// Returns whether another live host has a ready or completed instance of the workload.
    package func hasReadyInstanceOnOtherHost(_ name: WorkloadName) -> Bool {
        (0..<max(1, specs[name]?.count ?? 1)).contains { number in
            let slot = Slot(name, number)
            return (knowledge.claimants[slot] ?? []).contains { host in
                knowledge.living.contains(host) && assignment(of: slot, onHost: host)?.isServing == true
            }
        }
    }

    func assignedHosts(of slot: Slot) -> [String] {
        let isOwn = hostStatus.assignments[slot].map { $0.standing != .ending } ?? false
        return otherAssignedHosts(of: slot) + (isOwn ? [hostStatus.host] : [])
    }

    /// Returns whether host `one` keeps the instance `slot` when both `one` and `other` report having it. A host that must hand
    /// the instance over loses to one that needn't. On a tie, the earlier assignment (lower `epoch`) wins, and then the lower
    /// `HostRanking.rendezvousHash`.
    private func hostWinsContestedSlot(_ one: String, over other: String, slot: Slot) -> Bool {
        func slotPrioritySortKey(_ host: String) -> (Int, UInt64, UInt64) {
            (
                mustHandOverSlot(slot, from: host) ? 1 : 0, assignment(of: slot, onHost: host)?.epoch ?? .max,
                HostRanking.rendezvousHash(ofHost: host, for: slot)
            )
        }
        return slotPrioritySortKey(one) < slotPrioritySortKey(other)
    }

    /// Returns whether the instance `slot` must move from `host` to another host, for example because `host` is drained.
    func mustHandOverSlot(_ slot: Slot, from host: String) -> Bool {
        guard let known = host == hostStatus.host ? hostStatus : knowledge.hosts[host]?.hostStatus,
            let spec = specs[slot.workload]
        else { return false }
        if let claim = known.assignments[slot], claim.hasFinishedRun || claim.flags.contains(.once),
            claim.version == spec.version,
            !spec.isForEachHost
        {
            return false
        }
        let stays: Bool = spec.ignoresDuty || known.details.returning.contains(slot.workload)
        return known.duty == .drained && !stays || known.assignments[slot]?.standing == .leaving
            || !spec.placement.conditions.allSatisfy(known.meetsPlacementConstraint)
    }
}

extension HostStatus.InstanceAssignment {
    fileprivate mutating func updateState(
        from launch: HostPlacer.LocalInstance, isHandingOver isLeaving: Bool
    ) {
        standing = isLeaving && launch.standing == .ready ? .leaving : launch.reportedStatus
        isOnTrial = launch.isOnTrial
        statedSigns = launch.signs == InstanceStateFlags(usualFor: standing) ? nil : launch.signs
    }
}

extension HostPlacer.LocalInstance {
    /// The instance's phase as this host reports it to other hosts. A failing instance is reported as starting.
    fileprivate var reportedStatus: HostStatus.InstanceAssignment.AssignmentPhase {
        switch standing {
        case .ready: .ready
        case .completed: .completed
        case .ending: .ending
        case .starting, .failing: .starting
        }
    }
}
