// Repairs deployment orders from earlier releases that embed a volume's files as they were when the order was applied (see
// `GeneratedVolumeNaming`).
//
// Theory of operation
//
//   Runners of those releases overwrite the volume with the embedded files, even for an order that restarts nothing. A host that
//   may sign orders therefore has its agent sign the order again without those files. If the workload runs on the host that
//   stores the volume, the new order normally also pins the workload to that host. Any other workload fails `mesh check` until
//   it is pinned to that host, for example by `mesh apply`.

import AgentLogic
import Glibc
import HostClient
import HostSupport
import Identity
import Orders
import Placement
import Primitives
import Workloads

package enum LegacyEmbeddedFileRepair {
    /// Returns the volumes whose files are unsafe to embed in `spec`. A volume qualifies if it doesn't pin `spec` to its host,
    /// and either `spec` writes to the volume or another workload owns the volume. Other volumes keep any embedded files.
    static func volumesWithUnsafeEmbeddedFiles(
        of spec: WorkloadSpec, in works: [DeployedWorkloadList.PlacedWorkload]
    )
        -> Set<
            String
        >
    {
        spec.volumesNotPinningHost.filter { volume in
            works.contains { $0.workload != spec.workload && $0.volumes.contains(volume) }
                || spec.decodedConfiguration?.writableVolumes.contains(volume) == true
        }
    }

    /// Returns `spec` without the embedded files that `volumesWithUnsafeEmbeddedFiles` finds unsafe. Also pins the workload to
    /// the host that stores the affected volumes, if its placement allows that and no restart results.
    static func removingUnsafeEmbeddedFiles(
        from spec: WorkloadSpec, in works: [DeployedWorkloadList.PlacedWorkload], on hosts: [HostStatus]
    )
        -> WorkloadSpec
    {
        let live = volumesWithUnsafeEmbeddedFiles(of: spec, in: works)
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
            spec.placement.count != .eachHost,
            spec.placement.conditions.allSatisfy(home.meetsPlacementConstraint),
            !spec.placement.data.takesOver
        else { return next }
        // Don't pin a running workload to the host if its project uses automatic failover there. The workload would then need a
        // failover lease, and its program would be restarted because it was started without one.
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

    /// Signs the domain's deployment orders again without the outdated volume files that they embed. Where needed,
    /// `LegacyServiceHostPinning` also pins a workload to its host. Skips the workloads that this host's key may not sign for.
    package static func repairDeploymentOrders(_ hosts: DomainHosts) throws {
        guard let key = hosts.key else { return }
        let works = try hosts.placedWorkloads().works
        let statuses = try hosts.allHosts().map(\.hostStatus)
        let pinned: (WorkloadSpec) -> WorkloadSpec = try LegacyServiceHostPinning.makeSpecToHostPinner(
            for: hosts)
        func orderWithoutUnsafeEmbeddedFiles(
            _ order: PlacementOrder, then change: (WorkloadSpec) -> WorkloadSpec = { $0 }
        )
            -> PlacementOrder
        {
            guard case .run(let spec, let isStopped, let turn) = order.subject else { return order }
            var next = order
            next.subject = .run(
                change(self.removingUnsafeEmbeddedFiles(from: spec, in: works, on: statuses)),
                isStopped: isStopped,
                turn: turn)
            return next
        }
        for name in works.map(\.workload) where hosts.mayDeployWorkload(name) {
            guard let order = try hosts.deploymentOrder(of: name), !order.isPause,
                order.spec?.isOutline == false
            else {
                continue
            }
            let next = orderWithoutUnsafeEmbeddedFiles(order, then: pinned)
            let former = try hosts.deploymentOrder(of: name, previous: true) ?? order
            if next != order { _ = try hosts.sendToRunner(.place(key.signDeploymentOrderAgain(next))) }
            // The runner now regards the unrepaired order as the previous deployment. Submit the real previous order again,
            // because a manual or automatic rollback needs that order.
            if next != order || orderWithoutUnsafeEmbeddedFiles(former).spec?.files != former.spec?.files {
                _ = try hosts.sendToRunner(
                    .placeFormer(key.signDeploymentOrderAgain(orderWithoutUnsafeEmbeddedFiles(former))))
            }
        }
    }

    /// Renames the volume directories that hold only an old copy of a deployment order's embedded files, once no program reads
    /// them. The runner has marked these directories.
    package static func setAsideUnusedFrozenVolumes(_ paths: MeshPaths) throws {
        for volume in ManagedVolume.all(in: paths)
        where FileStatus(paths.frozenGeneratedVolumeMarkerFile(of: volume.qualifiedName)) != nil {
            guard VolumeRecordStore(paths: paths).record(of: volume.qualifiedName) == nil,
                VolumeWriterProcesses(of: [volume.qualifiedName], in: paths, withReaders: true).launches
                    .isEmpty,
                FileStatus(paths.frozenGeneratedVolumeMarkerFile(of: volume.qualifiedName)) != nil
            else { continue }
            try volume.setAsideAndRemoveRecords(paths)
        }
    }

    /// Returns a `mesh check` error for each workload that may see old files. Such a workload uses a volume whose data can
    /// change, but isn't pinned to the host that stores the volume.
    package static func findingsForUnpinnedWorkloads(_ paths: MeshPaths) -> [CheckFinding] {
        guard let hosts = DomainHosts.connectIfDomainStateReceived(paths),
            let works = try? hosts.placedWorkloads().works
        else {
            return []
        }
        return works.compactMap { work in
            guard let spec = (try? hosts.deploymentOrder(of: work.workload))?.spec,
                case let live = volumesWithUnsafeEmbeddedFiles(of: spec, in: works), !live.isEmpty
            else { return nil }
            return .error(
                "volumes",
                "\(work.workload) isn't tied to the host of \(live.sorted().joined(separator: ", ")), "
                    + "and may see old files if it runs on another host",
                fix: "apply its file again: mesh apply \(work.source)")
        }
    }
}
