// Restarts the instances that reach their volumes in the wrong way after `sync` was turned on or off, and those whose volume server
// has exited. Programs that use a volume directly share neither locks nor cached pages with programs that use the server.
//
// Each instance that was started with `sync` has a marker file, which outlives the runner.

import Glibc
import Identity
import Orders
import Placement
import Primitives
import SystemIO
import Workloads

final class ServedLaunchTracker {
    private let paths: MeshPaths
    private var isServed: [Slot: Bool] = [:]
    private var arePoliciesRemoved: Bool = false

    init(paths: MeshPaths) { self.paths = paths }

    /// Restarts the instances that were started in the wrong way.
    ///
    /// - Returns: the instances that may not start until those have exited, or until their policy is written.
    func restartMisplacedAndListBlockedSlots(
        _ supervisor: InstanceSupervisor, _ placing: PlacementContext?, at now: MonotonicTime,
        restart: LeaseEnforcer.Restart
    ) -> [Slot] {
        if placing == nil { removePoliciesOnceUnused(supervisor) } else { arePoliciesRemoved = false }
        guard let placing, !placing.syncPolicies.isUnused || isServed.values.contains(true) else { return [] }
        let entries = supervisor.kept.values.filter {
            $0.placement.scope == .domain && placing.works[$0.slot.workload]?.homeHost == placing.host
                && !$0.spec.volumes.isEmpty
        }
        var contested: Set<String> = []
        for entry in entries where entry.phase.process != nil {
            let isWanted: Bool = placing.syncPolicies.isSynchronous(entry.slot.workload)
            guard wasStartedWithServer(entry.slot) != isWanted else { continue }
            contested.formUnion(entry.spec.volumes)
            restart(entry.slot, "sync was turned \(isWanted ? "on" : "off")", now)
        }
        return entries.filter {
            !contested.isDisjoint(with: $0.spec.volumes)
                || placing.syncPolicies.unwrittenProjects.contains($0.slot.workload.namespace)
                    && placing.syncPolicies.isSynchronous($0.slot.workload)
        }.map(\.slot)
    }

    /// Creates or removes the instance's marker, and returns the environment variable that tells the launcher its path.
    func writeMarkerForLaunch(of slot: Slot, _ placing: PlacementContext?) throws(RunnerFailure) -> [String] {
        let path: String = markerPath(of: slot)
        guard placing?.syncPolicies.isSynchronous(slot.workload) == true else {
            unlink(path)
            isServed[slot] = nil
            return []
        }
        try performWriteOrThrowRunnerFailure(FileBytes.replace(path, with: [], isDurable: false))
        isServed[slot] = true
        return ["\(VolumeSyncPolicy.serverExitVariableName)=\(path)"]
    }

    /// Recreates the markers after the runtime directory was cleaned.
    func recreateMarkers() {
        for (slot, isServed) in isServed where isServed {
            try? FileBytes.replace(markerPath(of: slot), with: [], isDurable: false)
        }
    }

    /// Calls `restart` if the launcher has exited because its server did. Call this before the supervisor records the exit.
    func handleInstanceExit(of slot: Slot, at now: MonotonicTime, restart: LeaseEnforcer.Restart) {
        guard isServed.removeValue(forKey: slot) == true else { return }
        if FileBytes.read(markerPath(of: slot))?.isEmpty == false {
            restart(slot, "its volume server exited", now)
        }
        unlink(markerPath(of: slot))
    }

    /// A host outside a domain has no copies. Its policies stay while their programs run, so that no waiting sync returns.
    private func removePoliciesOnceUnused(_ supervisor: InstanceSupervisor) {
        guard !arePoliciesRemoved,
            !supervisor.kept.values.contains(where: {
                $0.placement.scope == .domain && $0.phase.process != nil
            })
        else { return }
        SyncPolicyWriter(paths: paths).update([:], isRetained: { _ in false }, { _ in })
        arePoliciesRemoved = true
    }

    private func wasStartedWithServer(_ slot: Slot) -> Bool {
        let known: Bool = isServed[slot] ?? (access(markerPath(of: slot), F_OK) == 0)
        isServed[slot] = known
        return known
    }

    private func markerPath(of slot: Slot) -> String {
        "\(paths.runnerDirectory)/served.\(slot.workload.namespace).\(slot.workload.name).\(slot.number)"
    }
}
