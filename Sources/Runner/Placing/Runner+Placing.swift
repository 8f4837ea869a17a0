// The runner carries out its placers' decisions.

import Glibc
import Identity
import Placement
import Primitives
import SystemIO
import Workloads

extension Runner {
    /// Has the placers decide, and the supervisor follow, until nothing more is to be done now.
    func settle() {
        reviewDismissal(isUrgent: placing?.isOutdated == true)
        supervisor.lasting.formIntersection(supervisor.begun.keys)
        // An order that can't be followed comes again and again.
        for _ in 0..<4 {
            let now = MonotonicTime.current()
            for entry in supervisor.kept.values {
                guard case .running(let process, let since) = entry.phase else { continue }
                noteBegin(process)
                guard confirmBegin(process, since: since, at: now) else { continue }
                noteVolumes(of: entry, .use)
                supervisor.checkHealthNow(of: entry.slot, at: now)
            }
            if dismissal.current == nil { keepGateway(at: now) }
            tendLeases(at: now)
            tendRuns(at: now)
            var hasActed = place(own, at: now)
            if let placing {
                placing.ownNames = Set(own.works.keys)
                tellPorts(placing, at: now)
                showInstances(placing, at: now)
                hasActed = place(placing, at: now) || hasActed
                own.meetNeeds(by: placing)
                tellStore(placing, at: now)
                restartStoreIfAhead(placing, at: now)
            }
            let moment = MonotonicTime.current()
            // A slot that has just come here may have had its run.
            if hasActed { tendRuns(at: moment) }
            supervisor.held = own.placer.held.union(placing?.placer.held ?? [])
            supervisor.held.formUnion(slotsWithoutVolumes(at: moment) + slotsWithoutLease(at: now))
            let orders = supervisor.orders(at: moment)
            carryOut(orders)
            guard hasActed || !orders.isEmpty || own.isOutdated else { return }
        }
    }

    private func place(_ placing: Placing, at now: MonotonicTime) -> Bool {
        placing.fallBack(supervisor, at: now, log)
        let changed = placing.changed
        placing.changed = []
        if !changed.isEmpty { gateway.isOutdated = true }
        for name in changed {
            takeOver(name, placing, at: now)
            if let order = placing.order(of: name) {
                supervisor.takeStopTimeout(of: order, in: placing.scope, at: now)
            }
        }
        for name in changed where placing.placer.specs[name]?.isRemoved == true {
            removed[name] = supervisor.instances(of: name).first { $0.placement.scope == placing.scope }
        }
        if placing.scope == .domain {
            claimMarkedChanges(placing, at: now)
            noteMissingImages(of: changed, placing)
            for name in changed { placing.noteVolumes(of: name, supervisor) }
        }
        carryOut(supervisor.endPredecessors(at: now))
        let launches = supervisor.launches(
            in: placing.scope, reloading: Set(reloads.keys), recording: recordedWorkloads, at: now)
        let orders = placing.decide(launches, supervisor, volumeUses, at: now)
        for order in orders {
            switch order {
            case .start(let slot, let epoch, let version):
                hold(
                    slot, InstanceSupervisor.Placement(placing.scope, epoch: epoch, version: version),
                    placing,
                    at: now)
            case .end(let slot, let why): end(slot, because: why, placing, at: now)
            }
        }
        if placing.isHeard(at: now) { forgetStopped(placing, at: now) }
        if placing.scope == .domain {
            fetchImages(placing, at: now)
            restartFrozenReaders(placing, at: now)
            if placing.isHeard(at: now) { giveUpStrandedChanges(placing) }
        }
        if !changed.isEmpty { removeUncarriedVolumes() }
        if handsOverUntil == nil { startUpdates(placing, at: now) }
        return !orders.isEmpty
    }

    func tellStore(_ placing: Placing, at now: MonotonicTime) {
        guard let relay, case .client(let client)? = sources[relay] else { return }
        if placing.isHeard(at: now) { nodeNotice.tell(placing.zone, files.paths) }
        // While the relay is behind, updates wait here, where newer ones replace them.
        isRelayBehind = placing.store?.hasUpdates == true && !client.hasRoom
        guard !isRelayBehind else { return }
        let updates = placing.takeUpdates()
        if updates.contains(where: { !SharedStore.isMessage($0.key) }) {
            storeClock.noteWrite(at: WallTime.current())
        }
        // A relay that doesn't listen ends, and the next one hears all again.
        if !client.send(
            updates.map { .tell(key: $0.key, value: $0.value) }, waiting: Limits.relayWaitMilliseconds)
        {
            shutdown(client.socket, Int32(SHUT_RDWR))
        }
    }

    /// Notes when a launch's program runs, and not only the steps before it, such as the fetching of an image.
    private func noteBegin(_ process: pid_t) {
        guard supervisor.begun[process] == nil,
            PreparationRun.hasBegun(below: process) || instances.isOpenGateway(process),
            instances.orders(of: process) != nil
        else { return }
        supervisor.begun[process] = MonotonicTime.current()
    }

    /// A launcher outlives its program, by seconds on a busy host. That time mustn't count as a good start.
    ///
    /// - Returns: true once, when the program has lasted.
    private func confirmBegin(_ process: pid_t, since: MonotonicTime, at now: MonotonicTime) -> Bool {
        guard let begun = supervisor.begun[process], begun + Limits.startedDuration <= now,
            !supervisor.lasting.contains(process)
        else { return false }
        if PreparationRun.hasEnded(below: process), instances.configuration(of: process)?.isGateway != true {
            supervisor.begun[process] = now
            return false
        }
        if now - since < Limits.undecidedStartMaximum, ProgramActivity(below: process).isUndecided {
            supervisor.begun[process] = MonotonicTime(
                nanoseconds: now.nanoseconds - Limits.startedDuration.nanoseconds / 2)
            return false
        }
        return supervisor.lasting.insert(process).inserted
    }

    // MARK: Starts

    private func hold(
        _ slot: Slot, _ placement: InstanceSupervisor.Placement, _ placing: Placing, at now: MonotonicTime
    ) {
        let entry = supervisor.kept[slot]
        guard placing.works[slot.workload]?.version == placement.version,
            case .run(let spec, _, let turn)? = placing.order(of: slot.workload)?.subject, !spec.isOutline,
            entry?.placement != placement || entry?.isWanted == false,
            // The other placer's instance of that name goes first.
            entry == nil || entry?.placement.scope == placement.scope
                || entry?.isWanted == false && entry?.phase.process == nil
        else { return }
        do throws(RunnerFailure) {
            guard try !makeWay(in: slot, for: spec, by: placement, placing, at: now) else { return }
            try store(spec, as: slot.number, by: placement)
        } catch {
            log("\(slot) can't be saved: \(error)")
            return placing.refuse(slot.workload, because: error.description)
        }
        if placing.scope == .host { placing.facts.obstacles[slot.workload] = nil }
        log("\(slot) runs here from now on")
        if entry?.isWanted != true { recordArrival(of: slot, placing, at: now) }
        let isRestart = entry?.spec.launchVersion == spec.launchVersion
        explainEnd(of: supervisor.kept[slot], isRestart ? "it is restarted" : "it was changed")
        carryOut(supervisor.keep(spec, as: slot.number, by: placement, at: now))
        schedule(spec)
        // `mesh restart` runs a scheduled one at once.
        if spec.schedule.isSet, entry?.isOfTurn(turn) == false { carryOut(supervisor.restart(slot, at: now)) }
    }

    /// Has instances follow a new order where that needs no new start.
    private func takeOver(_ name: WorkloadName, _ placing: Placing, at now: MonotonicTime) {
        guard case .run(let spec, _, let turn)? = placing.order(of: name)?.subject, !spec.isOutline,
            let version = placing.works[name]?.version
        else { return }
        for entry in supervisor.instances(of: name)
        where entry.placement.scope == placing.scope && entry.isWanted && entry.spec != spec {
            guard
                entry.placement.version == version
                    || entry.spec.launchVersion == spec.launchVersion && entry.isOfTurn(turn)
            else { continue }
            var placement = entry.placement
            placement.version = version
            // Reload before storing the spec: if the runner is killed in between, the next one does it.
            let follows = reload(entry, to: spec)
            do throws(RunnerFailure) { try store(spec, as: entry.slot.number, by: placement) } catch {
                log("\(entry.slot) has changed, which isn't on the disk: \(error)")
            }
            carryOut(supervisor.update(entry.slot, to: spec, by: placement, at: now))
            if entry.isRunning, entry.spec.volumes != spec.volumes {
                noteVolumes(of: supervisor.kept[entry.slot], .use)
            }
            if !follows { carryOut(supervisor.restart(entry.slot, at: now)) }
            schedule(spec)
        }
    }

    func store(_ spec: WorkloadSpec, as number: UInt32, by placement: InstanceSupervisor.Placement)
        throws(RunnerFailure)
    {
        try putFiles(of: spec)
        try files.at(number).save(spec, isWanted: true, by: placement)
        CompiledFile.keep(spec, files.at(number))
    }

    // MARK: Ends

    private func end(_ slot: Slot, because why: String, _ placing: Placing, at now: MonotonicTime) {
        guard let entry = supervisor.kept[slot], entry.isWanted, entry.placement.scope == placing.scope else {
            return
        }
        log("\(slot) ends here: \(why)")
        let isStop = placing.works[slot.workload]?.isWanted == false
        let isRemoved = placing.works[slot.workload] == nil
        explainEnd(of: entry, isStop ? "it was stopped" : isRemoved ? "it was removed" : why)
        end(entry, isStop: isStop, at: now)
        // Predecessors, and runs beside others by a schedule, go with the last of them.
        let entries = supervisor.instances(of: slot.workload).filter(\.isWanted)
        guard entries.allSatisfy(\.isExtra) else { return }
        for entry in entries { end(entry, isStop: false, at: now) }
    }

    func end(_ entry: InstanceSupervisor.Kept, isStop: Bool, at now: MonotonicTime) {
        // Should the runner end before the program does, the next one goes on ending it.
        try? files.at(entry.slot.number).save(entry.spec, isWanted: false, by: entry.placement)
        carryOut(isStop ? supervisor.stop(entry.slot, at: now) : supervisor.forget(entry.slot, at: now))
    }

    /// A stopped instance goes once its workload is removed, or runs again without it.
    private func forgetStopped(_ placing: Placing, at now: MonotonicTime) {
        for entry in supervisor.kept.values
        where !entry.isWanted && !entry.isForgotten && entry.placement.scope == placing.scope {
            let name = entry.slot.workload
            let isRemoved = placing.placer.specs[name]?.isRemoved == true
            guard isRemoved || placing.works[name]?.isWanted == true && !placing.placer.mayGet(entry.slot)
            else {
                continue
            }
            carryOut(supervisor.forget(entry.slot, at: now))
        }
    }
}

extension InstanceSupervisor.Kept {
    /// Whether no `mesh restart` lies between its version and an order of this turn.
    fileprivate func isOfTurn(_ turn: UInt64) -> Bool { spec.version(turn: turn) == placement.version }
}

extension Launch {
    /// The launch of the instance with this number.
    func at(_ number: UInt32) -> Launch {
        Launch(files: files.at(number), program: program, environment: environment, lock: lock)
    }
}
