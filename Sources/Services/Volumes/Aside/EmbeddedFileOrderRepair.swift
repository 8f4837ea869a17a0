// Repairs deployment orders from earlier releases that embed a frozen copy of a volume's files (`GeneratedVolume`).
//
// Theory of operation
//
//   Runners of those releases write the embedded files over the volume, even for an order that restarts nothing. The
//   agent of a host with an operator key therefore re-signs the order without them. If the workload runs on the
//   volume's home host, the new order also pins it there. Any other workload fails `mesh check` until its next start
//   or `mesh apply` moves it to that host.

import AgentLogic
import Glibc
import HostClient
import HostSupport
import Identity
import Orders
import Placement
import Primitives
import Workloads

package enum EmbeddedFileOrderRepair {
    /// Returns the volumes whose embedded files are unsafe: `spec` isn't pinned to their host, and either `spec` writes them or
    /// another order owns them. The remaining volumes are read-only and retain their embedded files.
    static func mutableUnpinnedVolumes(of spec: WorkloadSpec, in works: [PlacedWorkloadList.PlacedWorkload])
        -> Set<
            String
        >
    {
        spec.volumesNotPinningHost.filter { volume in
            works.contains { $0.workload != spec.workload && $0.volumes.contains(volume) }
                || spec.decodedConfiguration?.writableVolumes.contains(volume) == true
        }
    }

    /// Returns `spec` without the embedded files of `mutableUnpinnedVolumes`, and pinned to their home host if that causes no restart.
    static func removingEmbeddedFiles(
        _ spec: WorkloadSpec, in works: [PlacedWorkloadList.PlacedWorkload], on hosts: [HostStatus]
    )
        -> WorkloadSpec
    {
        let live = mutableUnpinnedVolumes(of: spec, in: works)
        guard !live.isEmpty else { return spec }
        var next = spec
        next.statedLaunchVersion = spec.launchVersion
        next.files.removeAll { live.contains(spec.qualifiedName(ofVolume: $0.volume)) }
        let owners = works.filter {
            $0.workload != spec.workload && $0.volumes.contains(where: live.contains)
        }
        let running = hosts.filter { $0.assignments.keys.contains { $0.workload == spec.workload } }.map(
            \.host)
        let homes = Set(
            owners.map(\.homeHost) + running + (spec.placement.home.isEmpty ? [] : [spec.placement.home]))
        guard homes.count == 1, let home = hosts.first(where: { homes.contains($0.host) }),
            spec.placement.count != .eachHost, spec.placement.conditions.allSatisfy(home.meets),
            !spec.placement.data.takesOver
        else { return next }
        // Don't pin a running workload if that would require a failover lease, because a program started without a lease would be
        // restarted.
        let hasLease = works.contains {
            $0.homeHost == home.host && $0.workload.namespace == spec.workload.namespace
                && $0.placement.data.takesOver
        }
        guard running.isEmpty || !hasLease else { return next }
        next.volumes += live.sorted()
        next.placement.home = home.host
        next.placement.isExclusive = true
        next.placement.data.epoch =
            (owners.map(\.placement.data.epoch) + [spec.placement.data.epoch]).max() ?? 0
        return next
    }

    /// Re-signs the domain's orders that embed frozen files, and its `LegacyOrderPinning`, as far as this host's key permits.
    package static func repairOrders(_ hosts: DomainHosts) throws {
        guard let key = hosts.key else { return }
        let works = try hosts.placedWorkloads().works
        let statuses = try hosts.allHosts().map(\.hostStatus)
        let pinned: (WorkloadSpec) -> WorkloadSpec = try LegacyOrderPinning.makePinningFunction(hosts)
        func withoutEmbeddedFiles(
            _ order: PlacementOrder, then change: (WorkloadSpec) -> WorkloadSpec = { $0 }
        )
            -> PlacementOrder
        {
            guard case .run(let spec, let isStopped, let turn) = order.subject else { return order }
            var next = order
            next.subject = .run(
                change(self.removingEmbeddedFiles(spec, in: works, on: statuses)), isStopped: isStopped,
                turn: turn)
            return next
        }
        for name in works.map(\.workload) where hosts.mayOperate(name) {
            guard let order = try hosts.order(of: name), !order.isPause, order.spec?.isOutline == false else {
                continue
            }
            let next = withoutEmbeddedFiles(order, then: pinned)
            let former = try hosts.order(of: name, former: true) ?? order
            if next != order { _ = try hosts.sendToRunner(.place(key.orderSignedAgain(next))) }
            // Resubmit the real previous order, which a rollback or fallback needs, because the runner now treats the
            // just-replaced order as the previous one.
            if next != order || withoutEmbeddedFiles(former).spec?.files != former.spec?.files {
                _ = try hosts.sendToRunner(.placeFormer(key.orderSignedAgain(withoutEmbeddedFiles(former))))
            }
        }
    }

    /// Sets aside the directories that the runner has marked as frozen, once no program reads them.
    package static func setAsideFrozenDirectories(_ paths: MeshPaths) throws {
        for volume in ManagedVolume.all(in: paths)
        where FileStatus(paths.generatedVolumeMarkerFile(of: volume.qualifiedName)) != nil {
            guard VolumeRecords(paths: paths).record(of: volume.qualifiedName) == nil,
                VolumeWriters(of: [volume.qualifiedName], in: paths, withReaders: true).launches.isEmpty,
                FileStatus(paths.generatedVolumeMarkerFile(of: volume.qualifiedName)) != nil
            else { continue }
            try volume.setAside(paths)
        }
    }

    /// Returns a `mesh check` finding for each workload that isn't pinned to the host of a live volume that it uses.
    package static func findings(_ paths: MeshPaths) -> [Finding] {
        guard let hosts = DomainHosts.connectIfSynced(paths), let works = try? hosts.placedWorkloads().works
        else {
            return []
        }
        return works.compactMap { work in
            guard let spec = (try? hosts.order(of: work.workload))?.spec,
                case let live = mutableUnpinnedVolumes(of: spec, in: works), !live.isEmpty
            else { return nil }
            return .bad(
                "volumes",
                "\(work.workload) isn't tied to the host of \(live.sorted().joined(separator: ", ")), "
                    + "and may see old files if it runs on another host",
                fix: "apply its file again: mesh apply \(work.source)")
        }
    }
}
