// Executes the instance supervisor's commands, and reports exits and check results back to it.

import CLinuxShims
import Glibc
import Identity
import Orders
import Placement
import Primitives
import SystemIO
import Workloads

extension Runner {
    func adoptRunningInstances() {
        var restored: Set<WorkloadName> = []
        for known in files.loadInstances(printError: log) {
            let name = known.spec.workload
            let isWithoutOrder =
                known.placement.map { $0.scope == .host && own.currentDeploymentOrder(of: name) == nil }
                ?? true
            if isWithoutOrder, restored.insert(name).inserted {
                own.createLocalDeploymentOrder(
                    known.spec, isStopped: !known.isWanted, at: MonotonicTime.current())
            }
            if let placement = known.placement, placement.scope == .domain || !restored.contains(name) {
                adoptStoredInstance(known, by: placement)
                continue
            }
            let placement = InstanceSupervisor.PlacementDecision(
                .host, epoch: 1, version: known.spec.versionHash(restartCount: 0))
            try? files.forInstance(known.number).saveSpecAndConfig(
                known.spec, shouldRun: known.isWanted, placement: placement)
            adoptStoredInstance(known, by: placement)
        }
        guard own.works[WorkloadName.domainStore]?.shouldRun == true else { return }
        strandedChanges.scanForLayersWithoutInstance(supervisor)
        do throws(RunnerFailure) { placing = try PlacementContext(domain: files.paths, log: log) } catch {
            log("\(error)")
        }
    }

    private func adoptStoredInstance(
        _ known: ManagedInstanceFiles.StoredInstance, by placement: InstanceSupervisor.PlacementDecision
    ) {
        let name = Slot(known.spec.workload, known.number)
        let files = files.forInstance(known.number)
        let record = LauncherProcessRecord.readIfProcessIsRunning(at: files.launchRecordPath(name.workload))
        let pidfd = record.map { mesh_pidfd_open($0.process) } ?? -1
        let process = pidfd >= 0 ? record?.process : nil
        if let process { launchWatcher.watchLauncher(name, process: process, pidfd: pidfd) }
        if process != nil { volumeUses.recordUse(known.spec.volumes, at: WallTime.current()) }
        if process == nil { history.recordExitWhileRunnerWasDown(of: name) }
        let end = process == nil ? files.storedExitStatus(of: name.workload) : nil
        // Don't restart an instance that the domain's scheduler had assigned to this host, because another host may be running it
        // by now.
        let isTheirs =
            placement.scope == .domain && known.isWanted && end == nil && !known.spec.schedule.isSet
        guard process != nil || !isTheirs && UInt64(known.number) < Limits.instancesMaximum else {
            return files.removeInstanceDirectory(of: name.workload)
        }
        performSupervisorActions(
            supervisor.adoptFromPreviousRunner(
                known.spec, instanceNumber: known.number, placement: placement, isWanted: known.isWanted,
                process: process,
                startedAt: process == nil ? nil : record?.startTime, lastExit: end,
                at: MonotonicTime.current()))
        addScheduleToTimetable(of: known.spec, lastChecked: files.lastScheduleCheckTime(of: name.workload))
    }

    func performSupervisorActions(_ orders: [InstanceSupervisor.Action]) {
        for order in orders {
            switch order {
            case .start(let name): startInstance(name)
            // Don't signal a launcher that is draining, which means that its program has already exited. `LauncherWatcher`
            // applies the stop timeout to it.
            case .signal(_, let process, _) where launchWatcher.draining[process] != nil: continue
            case .signal(let name, let process, false): stopGracefully(name, process)
            case .signal(_, let process, true): kill(process, SIGKILL)
            case .remove(let name):
                files.forInstance(name.number).removeInstanceDirectory(of: name.workload)
                launch.spawnerForInstance(number: name.number).discardImageChanges(of: name.workload)
                if name == Slot(WorkloadName.domainStore) { leaveDomain() }
                if supervisor.instances(of: name.workload).isEmpty {
                    admission.setAsideImageVolumesIfRemoved(of: name.workload, own, placing)
                    timetable.setSchedule(
                        Schedule(), of: name.workload, at: WallTime.current(), TimeZones.utcOffsetSeconds)
                }
            case .check(let name, let process, let question):
                startHealthCheck(RunningHealthChecks.CheckKey(slot: name, question: question), process)
            case .abandonCheck(let name, let question):
                checks.remove(RunningHealthChecks.CheckKey(slot: name, question: question))
            case .tell(_, let process, let isReady):
                instances.sendReadinessToSidecar(ofLauncher: process, isReady: isReady)
            case .end(let name, let process, let program):
                programStops.stopProgram(program, of: name, process, supervisor)
            }
        }
    }

    private func startInstance(_ name: Slot) {
        guard let entry = supervisor.kept[name] else { return }
        var spec = entry.spec
        do throws(RunnerFailure) {
            if IdentityPattern.meshOwn.matches(name.workload) {
                // The programs of mesh's own workloads are in this executable's directory.
                let own = try RunnerProgram.ownExecutablePath()
                spec.inheritedEnvironment.append("PATH=\(own[..<(own.lastIndex(of: "/") ?? own.endIndex)])")
            }
            if name.workload == WorkloadName.domainStore { try relay.prepareStoreDataBeforeStart() }
            if entry.isExtraInstance {
                try files.forInstance(name.number).saveSpecAndConfig(
                    spec, shouldRun: true, placement: entry.placement)
            }
            spec.environment +=
                try leases.writeLeaseFileForLaunch(of: name, placing) + launchVariables(of: entry)
                + launchWatcher.createExitNoticeFIFO(for: name)
            spec.environment += try leases.servedLaunches.writeMarkerForLaunch(of: name, placing)
            recordJobRunStart(of: entry)
            files.forInstance(name.number).recordExitStatus(nil, of: name.workload)
            let others = supervisor.instances(of: name.workload).filter { $0.slot != name }
            let process = try launch.spawnerForInstance(number: name.number).startLauncher(
                spec, isDomainOrder: entry.placement.scope == .domain,
                hasOtherInstances: others.contains { $0.phase.process != nil }
                    || launchWatcher.mayOrphanedSidecarStillRun(
                        of: name.workload, at: MonotonicTime.current())
            )
            let pidfd = mesh_pidfd_open(process)
            guard pidfd >= 0 else {
                let failure = RunnerFailure("cannot watch the launcher process", code: errno)
                ChildProcess.killAndReap(process)
                throw failure
            }
            history.recordStart(of: entry)
            supervisor.recordStart(name, process: process, at: MonotonicTime.current())
            volumeUses.recordUse(spec.volumes, at: WallTime.current())
            launchWatcher.watchLauncher(name, process: process, pidfd: pidfd)
        } catch {
            log("\(name): \(error)")
            monitor.recordInstanceExit(
                .notStarted(error.description), of: supervisor.kept[name], isShuttingDown: shutdown.isActive)
            reopenJobRunIfInterrupted(exitResult: .notStarted(error.description), of: name)
            performSupervisorActions(
                supervisor.recordExit(name, .notStarted(error.description), at: MonotonicTime.current()))
        }
    }

    func handleLauncherExit(_ name: Slot, _ process: pid_t) {
        checks.removeAll(of: name)
        leases.handleInstanceExit(of: name, at: MonotonicTime.current(), restart: restartInstance)
        leases.servedLaunches.handleInstanceExit(
            of: name, at: MonotonicTime.current(), restart: restartInstance)
        programStops.removePendingStops(ofLauncher: process)
        reloads.cancelReload(for: name)
        instances.removeCachedPath(of: process)
        volumeUses.recordUse(supervisor.kept[name]?.spec.volumes ?? [], at: WallTime.current())
        supervisor.begun[process] = nil
        admission.enqueueVolumeCheck(of: supervisor.kept[name], .use)
        // The wait fails for a launcher started by a previous runner, because it isn't a child of this process.
        let status: Int32 =
            launchWatcher.draining[process]?.waitStatus
            ?? ChildProcess.wait(for: process, statusIfNoChild: -1)
        let isChild: Bool = status >= 0
        if !isChild || LauncherExitResult(waitStatus: status, said: "") == .killed(signal: SIGKILL) {
            launchWatcher.noteKilledLauncher(of: name.workload, at: MonotonicTime.current())
        }
        let said = LauncherOutputFile.lastOutputLine(of: name.workload, files.forInstance(name.number))
        let isLate: Bool = supervisor.kept[name]?.run.isLate == true
        let end: LauncherExitResult =
            isLate ? .expired : isChild ? LauncherExitResult(waitStatus: status, said: said) : .unseen
        if case .running? = supervisor.kept[name]?.phase { log("\(name) exited: \(end.text)") }
        monitor.recordInstanceExit(
            end, of: supervisor.kept[name], said: said, isShuttingDown: shutdown.isActive)
        reopenJobRunIfInterrupted(exitResult: end, of: name)
        performSupervisorActions(supervisor.recordExit(name, end, at: MonotonicTime.current()))
        // The instance won't be restarted. Store its final exit status, so that a later runner process doesn't restart it either.
        if isChild, let kept = supervisor.kept[name], kept.isWanted, kept.phase == .idle(due: nil) {
            files.forInstance(name.number).recordExitStatus(isLate ? SIGKILL : status, of: name.workload)
        }
    }

    /// Restarts a running instance regardless of its `restart` policy, and logs the reason. Does nothing if the instance is
    /// stopped or stopping. An extra instance (see `isExtraInstance`) isn't restarted.
    func restartInstance(_ slot: Slot, because reason: String, at now: MonotonicTime) {
        guard let entry = supervisor.kept[slot], entry.isWanted, entry.isRunning else { return }
        log("stopping \(slot): \(reason)")
        performSupervisorActions(supervisor.restart(slot, at: now))
    }

    /// Restarts each instance with `restart: always` and no schedule whose runtime directory was deleted and not recreated. A
    /// launcher may be unable to recreate the directory, for example if it is from an earlier release or runs as another user.
    /// Without the directory, an instance gets no health checks and isn't paused for snapshots.
    func restartUnreachableLaunchers(at now: MonotonicTime) {
        for entry in supervisor.kept.values where entry.spec.restart == .always && !entry.spec.schedule.isSet
        {
            guard let process = entry.phase.process, supervisor.lasting.contains(process) else { continue }
            instances.removeCachedPath(of: process)
            if instances.commandSocketPath(of: process) == nil {
                restartInstance(
                    entry.slot, because: "its directory in \(files.paths.runtime) was removed", at: now)
            }
        }
    }

    /// Returns environment variables for the instance's launcher. They carry the deployed settings that aren't in the config
    /// file, such as mounts.
    private func launchVariables(of entry: InstanceSupervisor.SupervisedInstance) -> [String] {
        let spec: WorkloadSpec = entry.spec
        var mounts: [Mount] = spec.mounts
        for index in mounts.indices
        where mounts[index].files.flatMap({ placing?.mountsOriginalProjectDirectory($0) }) != true {
            mounts[index].files?.path = ""
        }
        var variables: [String] = [mounts.environmentEntry].compactMap { $0 }
        if spec.runsAsProcessOne { variables.append("\(MeshPaths.processOneName)=1") }
        let host: String? = entry.placement.scope == .domain ? placing?.host : nil
        if let own = spec.instanceAddressInfo(
            forSlot: entry.isExtraInstance ? 0 : entry.slot.number, on: host)
        {
            variables.append(
                "\(InstanceAddressAndDNSInfo.variableName)=\(String(decoding: own.encoded, as: UTF8.self))")
        }
        guard entry.placement.scope == .domain, case let names = spec.imageNames, !names.isEmpty else {
            return variables
        }
        if names.allSatisfy({ spec.imageOrigins[$0.fullName] != nil }) {
            variables.append("\(MeshPaths.exactImageName)=1")
        }
        if spec.placement.count == .eachHost, let host {
            variables.append("\(MeshPaths.instanceHostName)=\(host)")
        }
        return variables
    }

    // MARK: Health

    private func startHealthCheck(_ name: RunningHealthChecks.CheckKey, _ process: pid_t) {
        guard let wanted = supervisor.kept[name.slot]?.watches[name.question]?.check else { return }
        checks.remove(name)
        do throws(RunnerFailure) {
            // Skip the health check until the program has run for a moment. Otherwise the check could pass on files that the
            // previous run left behind.
            guard name.question != .health || supervisor.lasting.contains(process),
                let path = instances.commandSocketPath(of: process)
            else { throw RunnerFailure("the program has not started yet", fix: "") }
            guard !FileBytes.isLocked(files.paths.pauseMarkerFile(ofLauncher: process)) else {
                throw RunnerFailure("the program is paused for a snapshot", fix: "")
            }
            checks.add(try RunningHealthCheck(wanted, of: name.slot, process, at: path), as: name)
        } catch {
            performSupervisorActions(
                supervisor.recordCheckResult(
                    name.slot, process: process, of: name.question, .notAsked(error.description),
                    at: MonotonicTime.current()))
        }
    }

    func handleHealthCheckEvent(_ name: RunningHealthChecks.CheckKey) {
        guard let (process, answer) = checks.pollCheckResult(name) else { return }
        let was = supervisor.kept[name.slot]?.watches[name.question]?.health
        let orders = supervisor.recordCheckResult(
            name.slot, process: process, of: name.question, answer, at: MonotonicTime.current())
        if let health = supervisor.kept[name.slot]?.watches[name.question]?.health, health.state != was?.state
        {
            let word = !name.question.isReadiness ? "" : health.state == .healthy ? "found: " : "not found: "
            let program = name.question.program
            log(
                "\(name.slot)\(program.isEmpty ? "" : " (\(program))") is \(word)\(health.state)"
                    + (health.reason.isEmpty ? "" : ": \(health.reason)"))
        }
        performSupervisorActions(orders)
    }
}
