// Starts and stops this host's instances, as decided by the runner's placers (schedulers).

import Glibc
import Identity
import Orders
import Placement
import Primitives
import SystemIO
import Workloads

extension Runner {
    /// Runs the schedulers, which assign instances to this host, and the supervisor, which starts and stops them. Repeats until
    /// nothing is left to do, for at most four rounds.
    func reconcileInstances() {
        stopWorkloadsIfHostExcluded(bypassingRateLimit: placing?.isOutdated == true)
        supervisor.lasting.formIntersection(supervisor.begun.keys)
        // Limit the number of rounds, because an action that can't be executed would otherwise be retried endlessly.
        for _ in 0..<4 {
            let now = MonotonicTime.current()
            for entry in supervisor.kept.values {
                guard case .running(let process, let since) = entry.phase else { continue }
                recordProgramStartIfBegun(launcherPID: process)
                guard confirmProgramStayedUp(launcherPID: process, since: since, at: now) else { continue }
                admission.enqueueVolumeCheck(of: entry, .use)
                supervisor.makeHealthCheckDue(of: entry.slot, at: now)
            }
            if dismissal.current == nil { gateway.reconcile(supervisor, own, placing, at: now) }
            leases.enforceLeases(supervisor, placing, at: now, restart: restartInstance)
            syncJobRunsWithLedger(at: now)
            var hasActed = runPlacer(own, at: now)
            if let placing {
                placing.ownNames = Set(own.works.keys)
                gateway.addGatewayPortsToHostStatus(supervisor: supervisor, domain: placing, at: now)
                publishInstanceStatuses(placing, at: now)
                hasActed = runPlacer(placing, at: now) || hasActed
                own.recordDependenciesMet(inOtherScope: placing)
                relay.sendPendingStoreUpdates(from: placing, at: now)
                if relay.scheduleStoreWipeIfClockWasAhead(placing, at: now) {
                    performSupervisorActions(supervisor.restart(Slot(WorkloadName.domainStore), at: now))
                }
            }
            let moment = MonotonicTime.current()
            // Check the domain's record of job runs before starting anything, because a job that has just moved here may already
            // have run.
            if hasActed { syncJobRunsWithLedger(at: moment) }
            supervisor.held = own.placer.held.union(placing?.placer.held ?? [])
            supervisor.held.formUnion(startupHold.updateDelayedInstances(supervisor, placing, at: now))
            supervisor.held.formUnion(
                leases.servedLaunches.restartMisplacedAndListBlockedSlots(
                    supervisor, placing, at: now, restart: restartInstance))
            supervisor.held.formUnion(leases.slotsAwaitingTakeoverVote(supervisor, placing))
            let blocked: [Slot] =
                admission.startChecksAndListBlockedSlots(supervisor, at: moment)
                + leases.slotsWithoutLease(supervisor, placing, at: now)
            supervisor.held.formUnion(blocked)
            let orders = supervisor.dueActions(at: moment)
            performSupervisorActions(orders)
            guard hasActed || !orders.isEmpty || own.isOutdated else { return }
        }
    }

    private func runPlacer(_ placing: PlacementContext, at now: MonotonicTime) -> Bool {
        placing.rollBackFailedVersions(supervisor: supervisor, at: now, log: log)
        let changed = placing.changed
        placing.changed = []
        if !changed.isEmpty { gateway.markGatewayOutdated() }
        for name in changed {
            updateInstancesWithoutRestart(name, placing, at: now)
            if let order = placing.currentDeploymentOrder(of: name) {
                supervisor.applyDeploymentStopTimeout(of: order, in: placing.scope, at: now)
            }
        }
        for name in changed where placing.placer.specs[name]?.isRemoved == true {
            let instance = supervisor.instances(of: name).first { $0.placement.scope == placing.scope }
            admission.rememberRemovedWorkload(name, instance: instance)
        }
        if placing.scope == .domain {
            if !shutdown.isActive {
                strandedChanges.reserveWorkloadsWithLocalLayers(supervisor, placing, at: now)
            }
            prefetcher.updateMissingImages(of: changed, supervisor, placing)
            for name in changed { placing.refreshVolumeWriteStatus(of: name, supervisor) }
        }
        performSupervisorActions(supervisor.stopSupersededPredecessors(at: now))
        let launches = supervisor.makeInstanceStateReport(
            in: placing.scope, awaitingReload: reloads.slots,
            awaitingVolumeCheck: admission.workloadsBeingRecorded,
            at: now)
        let orders = placing.runPlacer(
            instances: launches, supervisor: supervisor, volumeUsage: volumeUses, at: now)
        for order in orders {
            switch order {
            case .start(let slot, let epoch, let version):
                assignInstance(
                    slot, InstanceSupervisor.PlacementDecision(placing.scope, epoch: epoch, version: version),
                    placing,
                    at: now)
            case .end(let slot, let why): stopInstance(slot, because: why, placing, at: now)
            }
        }
        if placing.hasSyncedDomainState(at: now) { removeUnneededStoppedInstances(placing, at: now) }
        if placing.scope == .domain {
            prefetcher.startDueImagePulls(placement: placing, at: now)
            restartReadersOfArrivedVolumes(in: placing, at: now)
            if placing.hasSyncedDomainState(at: now) {
                strandedChanges.discardLayersNoLongerNeeded(supervisor, own, placing)
            }
        }
        if !changed.isEmpty { carriedVolumes.removeUnusedGeneratedVolumes(supervisor, own, self.placing) }
        if !shutdown.isActive { placing.updates.startDueUpdates(placing, launch, poller, at: now) }
        return !orders.isEmpty
    }

    /// Records the time at which the launcher's program is first seen to have started. The launcher's preparation, such as
    /// pulling an image, doesn't count as a start.
    private func recordProgramStartIfBegun(launcherPID process: pid_t) {
        guard supervisor.begun[process] == nil,
            PreLaunchSetupExecutor.hasProgramStarted(underProcess: process)
                || instances.isGatewayAcceptingRequests(process),
            instances.commandSocketPath(of: process) != nil
        else { return }
        supervisor.begun[process] = MonotonicTime.current()
    }

    /// Checks whether a program has stayed up since its start. The check looks at the program and not only at its launcher,
    /// because on a busy host a launcher outlives its program by seconds.
    ///
    /// - Returns: true from the one call that confirms the start, and false otherwise.
    private func confirmProgramStayedUp(
        launcherPID process: pid_t, since: MonotonicTime, at now: MonotonicTime
    ) -> Bool {
        guard let begun = supervisor.begun[process], begun + Limits.startedDuration <= now,
            !supervisor.lasting.contains(process)
        else { return false }
        if PreLaunchSetupExecutor.hasProgramExited(underLauncher: process),
            instances.runningConfiguration(of: process)?.isGateway != true
        {
            supervisor.begun[process] = now
            return false
        }
        if now - since < Limits.undecidedStartMaximum,
            ProgramStartupActivity(below: process).mayStillFailAtStartup
        {
            supervisor.begun[process] = MonotonicTime(
                nanoseconds: now.nanoseconds - Limits.startedDuration.nanoseconds / 2)
            return false
        }
        return supervisor.lasting.insert(process).inserted
    }

    /// Restarts the instances that mount a snapshot in place of a volume, once the volume itself has moved to this host. A
    /// running program would otherwise keep reading the snapshot.
    private func restartReadersOfArrivedVolumes(in placing: PlacementContext, at now: MonotonicTime) {
        placing.frozenReaders.untrackInstancesWithLocalVolume(in: placing) { slot, volume in
            guard let entry = supervisor.kept[slot], entry.isWanted, entry.isRunning else { return }
            log("restarting \(slot): volume \(volume) has moved to this host")
            performSupervisorActions(supervisor.restart(slot, at: now))
        }
    }

    // MARK: Starting instances

    private func assignInstance(
        _ slot: Slot, _ placement: InstanceSupervisor.PlacementDecision, _ placing: PlacementContext,
        at now: MonotonicTime
    ) {
        let entry = supervisor.kept[slot]
        guard placing.works[slot.workload]?.version == placement.version,
            case .run(let spec, _, let turn)? = placing.currentDeploymentOrder(of: slot.workload)?.subject,
            !spec.isOutline,
            entry?.placement != placement || entry?.isWanted == false,
            // A local deployment and a domain deployment may use the same workload name and instance number. The other
            // deployment's instance must then exit first.
            entry == nil || entry?.placement.scope == placement.scope
                || entry?.isWanted == false && entry?.phase.process == nil
        else { return }
        do throws(RunnerFailure) {
            guard try !moveOldInstanceAsideOrRestoreIt(slot, for: spec, by: placement, placing, at: now)
            else { return }
            try saveSpecAndFilesForInstance(spec, number: slot.number, placement: placement)
        } catch {
            log("not starting \(slot): cannot save its config: \(error)")
            return placing.markIneligible(slot.workload, because: error.description)
        }
        if placing.scope == .host { placing.facts.obstacles[slot.workload] = nil }
        log("\(slot) assigned to this host")
        if entry?.isWanted != true { history.recordIfMovedFromAnotherHost(slot, placement: placing, at: now) }
        let isRestart = entry?.spec.launchVersion == spec.launchVersion
        history.setStopReason(of: supervisor.kept[slot], isRestart ? "it was restarted" : "it was changed")
        performSupervisorActions(supervisor.ensureRunning(spec, as: slot.number, by: placement, at: now))
        addScheduleToTimetable(of: spec)
        // For a workload that runs on a schedule, `mesh restart` starts a run immediately. That command is detected by a change
        // of the restart counter `turn`.
        if spec.schedule.isSet, entry?.wasStartedWithRestartCount(turn) == false {
            performSupervisorActions(supervisor.restart(slot, at: now))
        }
    }

    /// Applies a workload's new deployment order to the instances that can adopt it without a restart.
    private func updateInstancesWithoutRestart(
        _ name: WorkloadName, _ placing: PlacementContext, at now: MonotonicTime
    ) {
        guard case .run(let spec, _, let turn)? = placing.currentDeploymentOrder(of: name)?.subject,
            !spec.isOutline,
            let version = placing.works[name]?.version
        else { return }
        for entry in supervisor.instances(of: name)
        where entry.placement.scope == placing.scope && entry.isWanted && entry.spec != spec {
            guard
                entry.placement.version == version
                    || entry.spec.launchVersion == spec.launchVersion
                        && entry.wasStartedWithRestartCount(turn)
            else { continue }
            var placement = entry.placement
            placement.version = version
            // Reload the sidecar before saving the workload's new config. If this runner is killed between the two steps, the
            // next runner then repeats the reload.
            let follows = reloads.tryLiveReload(of: entry, to: spec)
            do throws(RunnerFailure) {
                try saveSpecAndFilesForInstance(spec, number: entry.slot.number, placement: placement)
            } catch {
                log("cannot save the change to \(entry.slot): \(error)")
            }
            performSupervisorActions(
                supervisor.updateSpecWithoutRestart(entry.slot, to: spec, by: placement, at: now))
            if entry.isRunning, entry.spec.volumes != spec.volumes {
                admission.enqueueVolumeCheck(of: supervisor.kept[entry.slot], .use)
            }
            if !follows { performSupervisorActions(supervisor.restart(entry.slot, at: now)) }
            addScheduleToTimetable(of: spec)
        }
    }

    func saveSpecAndFilesForInstance(
        _ spec: WorkloadSpec, number: UInt32, placement: InstanceSupervisor.PlacementDecision
    )
        throws(RunnerFailure)
    {
        try carriedVolumes.writeEmbeddedFilesToVolumes(of: spec, own, placing)
        try files.forInstance(number).saveSpecAndConfig(spec, shouldRun: true, placement: placement)
        CompiledConfigCache.writeCompiledConfig(of: spec, files: files.forInstance(number))
    }

    // MARK: Stopping instances

    private func stopInstance(
        _ slot: Slot, because why: String, _ placing: PlacementContext, at now: MonotonicTime
    ) {
        guard let entry = supervisor.kept[slot], entry.isWanted, entry.placement.scope == placing.scope else {
            return
        }
        log("stopping \(slot) on this host: \(why)")
        let isStop = placing.works[slot.workload]?.shouldRun == false
        let isRemoved = placing.works[slot.workload] == nil
        history.setStopReason(of: entry, isStop ? "it was stopped" : isRemoved ? "it was removed" : why)
        stopInstance(entry, keepsListedAsStopped: isStop, at: now)
        // When the workload's last regular instance stops, also stop its extra instances: old versions that are being replaced,
        // and overlapping scheduled runs.
        let entries = supervisor.instances(of: slot.workload).filter(\.isWanted)
        guard entries.allSatisfy(\.isExtraInstance) else { return }
        for entry in entries { stopInstance(entry, keepsListedAsStopped: false, at: now) }
    }

    func stopInstance(
        _ entry: InstanceSupervisor.SupervisedInstance, keepsListedAsStopped isStop: Bool,
        at now: MonotonicTime
    ) {
        // Save the stop request first, so that the next runner completes the stop if this runner exits before the program does.
        try? files.forInstance(entry.slot.number).saveSpecAndConfig(
            entry.spec, shouldRun: false, placement: entry.placement)
        performSupervisorActions(
            isStop
                ? supervisor.stop(entry.slot, at: now) : supervisor.stopAndRemoveInstance(entry.slot, at: now)
        )
    }

    /// Removes a stopped instance if its workload was removed, or if the workload is running again and no longer needs that
    /// instance on this host.
    private func removeUnneededStoppedInstances(_ placing: PlacementContext, at now: MonotonicTime) {
        for entry in supervisor.kept.values
        where !entry.isWanted && !entry.isForgotten && entry.placement.scope == placing.scope {
            let name = entry.slot.workload
            let isRemoved = placing.placer.specs[name]?.isRemoved == true
            guard
                isRemoved
                    || placing.works[name]?.shouldRun == true
                        && !placing.placer.isAssignedHereOrUnassigned(entry.slot)
            else {
                continue
            }
            performSupervisorActions(supervisor.stopAndRemoveInstance(entry.slot, at: now))
        }
    }

    // MARK: Status

    /// Lists the instances in the host status, for `mesh ps` on other hosts.
    private func publishInstanceStatuses(_ placing: PlacementContext, at now: MonotonicTime) {
        let shown = placing.facts.details.instances
        let former = Dictionary((shown ?? []).map { ($0.slot, $0) }) { $1 }
        let wall = WallTime.current()
        let entries = supervisor.kept.values.filter {
            !$0.isForgotten && !IdentityPattern.meshOwn.matches($0.slot.workload)
        }
        let instances = entries.sorted { $0.slot < $1.slot }.prefix(Limits.shownInstancesMaximum).map {
            entry in
            var report = entry.statusReport(at: now)
            report.lastEnd = entry.lastEnd?.withoutOutput ?? ""
            if report.state != .stopped { report.nextRun = timetable.nextStartTime(of: report.workload) }
            return InstanceStatus(report, at: wall, after: former[entry.slot])
        }
        if instances != shown {
            placing.facts.details.instances = instances
            placing.isOutdated = true
        }
    }
}

extension InstanceSupervisor.SupervisedInstance {
    /// Returns whether the instance was started when its deployment's restart counter was `turn`. For the current counter, true
    /// means that no restart has been requested since the instance started.
    fileprivate func wasStartedWithRestartCount(_ turn: UInt64) -> Bool {
        spec.versionHash(restartCount: turn) == placement.version
    }
}

extension LauncherExitResult {
    /// Describes the exit, without quoting the output of the program or of its health check. Only the message about an exceeded
    /// limit is kept.
    fileprivate var withoutOutput: String {
        switch self {
        case .exited(let code, _): LauncherExitResult.exited(code: code, said: "").text
        case .unhealthy: "stopped as unhealthy"
        case .killed, .unseen, .notStarted, .exceeded, .expired, .lost: text
        }
    }
}

extension Limits {
    /// The maximum number of instances described in a host's status. For the rest, other hosts know only the assignments.
    static let shownInstancesMaximum = 500
}
