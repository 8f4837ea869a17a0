// Starts the new version of a single-instance workload while the old version still runs on this host, if the two may run
// together. See InstanceSupervisor+Predecessors.swift.

import Glibc
import Identity
import Orders
import Placement
import Primitives
import Workloads

extension Runner {
    /// Lets the old instance keep serving while a new version starts, if the two may run together. The old instance gets a spare
    /// instance number, which frees `slot` for the new version.
    ///
    /// - Returns: true only for a rollback, in which the old instance is still running and was moved back into `slot`.
    func moveOldInstanceAsideOrRestoreIt(
        _ slot: Slot, for spec: WorkloadSpec, by placement: InstanceSupervisor.PlacementDecision,
        _ placing: PlacementContext,
        at now: MonotonicTime
    ) throws(RunnerFailure) -> Bool {
        guard slot.number == 0, let entry = supervisor.kept[slot], entry.placement.scope == placement.scope,
            let spare = supervisor.freeSlotForOverlappingInstance(for: slot.workload)
        else { return false }
        guard let predecessor = supervisor.predecessorInstance(of: slot.workload) else {
            if entry.isRunning, entry.isReady, entry.overallHealth?.state != .unhealthy,
                placing.placer.hasRoomForSecondInstance(slot.workload),
                mayVersionsRunSideBySide(new: spec, old: entry.spec),
                renumberInstance(from: slot, to: spare)
            {
                log("\(slot) keeps serving while the new version starts")
            }
            return false
        }
        guard predecessor.placement.version == placement.version else {
            if !mayVersionsRunSideBySide(new: spec, old: predecessor.spec) {
                stopInstance(predecessor, keepsListedAsStopped: false, at: now)
            }
            return false
        }
        guard renumberInstance(from: slot, to: spare), let failed = supervisor.kept[spare] else {
            return false
        }
        stopInstance(failed, keepsListedAsStopped: false, at: now)
        guard renumberInstance(from: predecessor.slot, to: slot) else { return false }
        try saveSpecAndFilesForInstance(spec, number: slot.number, placement: placement)
        performSupervisorActions(supervisor.updateSpecWithoutRestart(slot, to: spec, by: placement, at: now))
        return true
    }

    private func mayVersionsRunSideBySide(new: WorkloadSpec, old: WorkloadSpec) -> Bool {
        let paths = files.paths
        guard [old, new].allSatisfy({ $0.mayRunTwice && !$0.writesToHostStorage(paths: paths) }) else {
            return false
        }
        // A program that runs without an image may need exclusive use of any host file. If the old version may have such a
        // program, run both versions together only if the workload's availability budget allows no downtime.
        if old.imageNames.isEmpty || !old.programs.isEmpty {
            return new.placement.budget?.maximumUnavailable(of: 1) == 0
        }
        // Run the two versions together only if their images differ. With the same image, the new instance would take over the
        // files that the old instance has changed.
        let next = Set(new.imageNames.compactMap { new.storedImage($0, paths)?.digest ?? new.images[$0] })
        return old.imageNames.allSatisfy { name in
            old.storedImage(name, paths).map { !next.contains($0.digest) } ?? false
        }
    }

    /// Gives an instance a different instance number and moves its files accordingly, without affecting its running program.
    /// Returns false if a config reload is pending or the directory can't be renamed.
    private func renumberInstance(from slot: Slot, to other: Slot) -> Bool {
        let name = slot.workload
        guard !reloads.slots.contains(slot),
            rename(
                files.forInstance(slot.number).directory(name),
                files.forInstance(other.number).directory(name)) == 0
        else { return false }
        let changes = files.paths.managedWritableLayersDirectory(of: name)
        rename("\(changes)/\(slot.number)", "\(changes)/\(other.number)")
        supervisor.reassignInstanceSlot(from: slot, to: other)
        launchWatcher.reassignLauncherWatches(from: slot, to: other)
        checks.reassignChecks(from: slot, to: other)
        return true
    }
}

extension WorkloadSpec {
    /// Whether the config allows two instances to run briefly on the same host.
    fileprivate var mayRunTwice: Bool {
        guard let decodedConfiguration, !IdentityPattern.meshOwn.matches(workload) else { return false }
        return !placement.endsFirst && !placement.isExclusive && !schedule.isSet
            && decodedConfiguration.publish.isEmpty
            && decodedConfiguration.listen.isEmpty && decodedConfiguration.sockets.isEmpty
            && placement.data == VolumeDataSettings()
    }
}
