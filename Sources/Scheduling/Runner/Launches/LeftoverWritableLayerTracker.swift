// Tracks the container file system changes left on disk by instances that ran before a reboot. An instance that returns to this
// host reuses its changes. If an instance doesn't return, its changes are discarded. The volumes that its image declares are kept
// under another name, and files that appear to hold data may be kept too (see `OrphanedLayerCleanup`).

import Glibc
import Identity
import Placement
import Primitives
import SystemIO
import Workloads

final class LeftoverWritableLayerTracker {
    private let launch: LauncherSpawner
    private var slots: Set<Slot> = []
    private var paths: MeshPaths { launch.files.paths }

    init(launch: LauncherSpawner) {
        self.launch = launch
    }

    /// Finds the container file system changes on disk that belong to no current instance.
    func scanForLayersWithoutInstance(_ supervisor: InstanceSupervisor) {
        let top = paths.imageChangesDirectory + "/kept"
        var found: Set<Slot> = []
        for namespace in FileBytes.entryNames(inDirectory: top) {
            for label in FileBytes.entryNames(inDirectory: "\(top)/\(namespace)") {
                guard let name = try? WorkloadName(namespace: namespace, name: label) else { continue }
                let numbers = FileBytes.entryNames(
                    inDirectory: paths.managedWritableLayersDirectory(of: name)
                )
                .compactMap {
                    UInt32($0)
                }
                found.formUnion(numbers.map { Slot(name, $0) })
            }
        }
        slots = found.subtracting(supervisor.kept.keys)
    }

    /// After a reboot, keeps certain workloads from moving to other hosts: those that have both leftover file system changes and
    /// a `dataOutsideVolumesMarkerFile` on this host. A workload is held back until it runs here, or for at most
    /// `Limits.claimDuration`.
    func reserveWorkloadsWithLocalLayers(
        _ supervisor: InstanceSupervisor, _ placing: PlacementContext, at now: MonotonicTime
    ) {
        guard !slots.isEmpty || !placing.facts.details.returning.isEmpty
        else { return }
        let until: MonotonicTime = placing.claimDeadline ?? now + Limits.claimDuration
        placing.claimDeadline = until
        let names: Set<WorkloadName> = Set(slots.map(\.workload)).filter { name in
            now < until && supervisor.kept[Slot(name)] == nil
                && access(paths.dataOutsideVolumesMarkerFile(of: name), F_OK) == 0
        }
        guard names != placing.facts.details.returning else { return }
        for name in placing.facts.details.returning.subtracting(names) {
            unlink(paths.dataOutsideVolumesMarkerFile(of: name))
        }
        (placing.facts.details.returning, placing.isOutdated) = (names, true)
    }

    func discardLayersNoLongerNeeded(
        _ supervisor: InstanceSupervisor, _ own: PlacementContext, _ placing: PlacementContext
    ) {
        for slot in slots {
            let name = slot.workload
            guard supervisor.kept[slot] == nil, own.works[name] == nil, let spec = placing.placer.specs[name]
            else {
                slots.remove(slot)
                continue
            }
            guard
                spec.isRemoved
                    || spec.placement.count != .eachHost && placing.placer.hasReadyInstanceOnOtherHost(name)
                        && !placing.placer.isAssignedHereOrUnassigned(slot)
            else { continue }
            slots.remove(slot)
            launch.spawnerForInstance(number: slot.number).discardImageChanges(of: name)
        }
    }
}

extension Limits {
    /// How long other hosts leave an instance to a rebooted host, which still has the changes that the instance made to its file
    /// system.
    fileprivate static let claimDuration: MonotonicTime.Duration = .seconds(60)
}
