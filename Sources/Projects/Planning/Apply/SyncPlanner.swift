// Extends `sync` to all services that share volumes or snapshots, and refuses the deployments for which its promise can't hold.

import AgentLogic
import Applications
import Identity
import Orders
import Placement
import Workloads

package struct SyncPlanner {
    private let draft: ChangePlanBuilder

    init(_ draft: ChangePlanBuilder) { self.draft = draft }

    /// Gives each workload the strictest `sync` of its group. A service that says `sync: false` gets snapshots of its own, unless
    /// it shares a volume.
    package static func extendedToGroups(_ given: [WorkloadToApply]) -> [WorkloadToApply] {
        guard given.contains(where: \.spec.placement.data.sync.isEnabled) else { return given }
        var workloads: [WorkloadToApply] = given
        let parts: [VolumeGroup] = VolumeGroup.volumeSharingSubgroups(
            of: workloads.filter { !$0.dataVolumes.isEmpty }.map { workload in
                var spec: WorkloadSpec = workload.specWithDataVolumes
                spec.placement.home = ""
                return VolumeGroup.Member(spec: spec, isStopped: false, turn: 0)
            })
        for part in parts {
            let modes: [VolumeSyncMode] = parts.filter {
                $0.workloads == part.workloads || part.inheritsSync(from: $0)
            }.map(\.sync)
            guard let mode = [VolumeSyncMode.strict, .on].first(where: modes.contains) else { continue }
            for index in workloads.indices
            where part.workloads.contains(workloads[index].spec.workload.description) {
                workloads[index].spec.placement.data.sync = mode
                workloads[index].configuration.placement.data.sync = mode
            }
        }
        return workloads
    }

    /// Throws if the workload can't have its `sync` setting.
    ///
    /// - Parameter spec: the new spec, with its home host.
    func validate(_ spec: WorkloadSpec, replacing old: WorkloadSpec?, in scope: DeploymentOrderScope)
        throws(PlanRefusal)
    {
        let (mode, name) = (spec.placement.data.sync, spec.workload)
        guard mode.isEnabled, !spec.volumes.isEmpty || spec.mounts.contains(where: { $0.role == .pinned })
        else { return }
        if let error = SyncPlanner.bindMountError(of: spec) {
            throw .invalid(error.what + "; nothing was changed", fix: error.fix)
        }
        guard scope == .domain, let view = draft.facts.domain?.view else {
            guard mode == .strict else { return }
            throw .invalid(
                "\(name) has sync: strict, which needs a second host; nothing was changed",
                fix: "add one with mesh invite, or write sync: true")
        }
        if let older = view.hosts.first(where: {
            $0.hostStatus.details.generation < HostStatus.Details.syncGeneration
        }) {
            throw .invalid(
                "\(name) has sync, which the earlier release on \(older.hostStatus.host) doesn't know; nothing was changed",
                fix: "run mesh upgrade, or remove that host")
        }
        if view.status(of: spec.placement.home)?.details.lacksFUSE == true {
            throw .invalid(
                "\(name) has sync, but mesh can't open /dev/fuse on \(spec.placement.home); nothing was changed",
                fix:
                    "run there as root: modprobe fuse && chmod 666 /dev/fuse; a container needs --device /dev/fuse"
            )
        }
        let records: [String: VolumeIdentityRecord] =
            view.status(of: spec.placement.home)?.details.lineages ?? [:]
        if let volume = spec.volumes.first(where: { records[$0]?.disks.isEmpty == false }) {
            throw .invalid(
                "\(name) has sync, which can't cover the disk that is mounted inside \(volume); nothing was changed",
                fix:
                    "move that disk's files into the volume, unmount it, and run mesh volume accept \(volume)"
            )
        }
        if old?.placement.data.sync.isEnabled == false { try requireNoOneOffRun(beside: spec) }
        if mode == .strict { try requireCopyForStrict(spec, replacing: old, view) }
    }

    /// The services couldn't restart until such a run has ended, because it would share no locks with them.
    private func requireNoOneOffRun(beside spec: WorkloadSpec) throws(PlanRefusal) {
        let runs: [OneOffRun] = draft.queryOneOffRuns(in: spec.workload.namespace).all
        guard let run = runs.first(where: { $0.volumes.contains(where: spec.volumes.contains) }) else {
            return
        }
        throw .invalid(
            "sync can't be turned on for \(spec.workload) while a one-off run of \(run.workload) uses its volumes; nothing was changed",
            fix: "end that mesh run first" + (run.host.map { ", on \($0)" } ?? ""))
    }

    /// A program on the host could open a bind's files below the mount, where it shares no locks with the service.
    package static func bindMountError(of spec: WorkloadSpec) -> ConfigurationError? {
        guard spec.placement.data.sync.isEnabled,
            let mount = spec.mounts.first(where: {
                $0.path != nil && ($0.role == .data || $0.role == .pinned)
            }), let path = mount.path
        else { return nil }
        let volume: String = spec.workload.name + "-data"
        return ConfigurationError(
            "\(spec.workload) has sync, which covers only named volumes, but keeps data in the bind mount \(path)",
            fix:
                "to convert it on the host that has the data, stop the service and run mesh volume backup \(path) \(volume).tar; change its line in volumes: to "
                + "\(volume):\(mount.target), declare that volume, and run mesh volume restore \(spec.workload.namespace)/\(volume) \(volume).tar; "
                + "a single file has to be moved into a directory first; or list the mount in scratch:, or give the service independent: true and sync: false"
        )
    }

    /// Whether the workload's conditions admit a host other than its home, regardless of whether that host is reachable.
    private func allowsCopy(_ spec: WorkloadSpec, _ view: VolumePlacementView) -> Bool {
        let group = VolumeGroup(members: [VolumeGroup.Member(spec: spec, isStopped: false, turn: 0)])
        return view.hosts.map(\.hostStatus).contains {
            $0.host != spec.placement.home && group.placementConditionsAreMet(by: $0)
        }
    }

    /// Under `strict`, the service would wait until all existing data has been copied.
    private func requireCopyForStrict(
        _ spec: WorkloadSpec, replacing old: WorkloadSpec?, _ view: VolumePlacementView
    ) throws(PlanRefusal) {
        if let old, old.placement.data.sync == .strict, old.volumes == spec.volumes {
            guard allowsCopy(old, view), !allowsCopy(spec, view) else { return }
            throw .invalid(
                "\(spec.workload) has sync: strict, but its hosts: would leave no host for its copy; nothing was changed",
                fix: "allow a second host, or write sync: true")
        }
        let group = VolumeGroup(members: [VolumeGroup.Member(spec: spec, isStopped: false, turn: 0)])
        let advice: String = "apply sync: true first, and sync: strict once mesh volume list shows it in sync"
        guard !group.copyCandidateHosts(in: view.hosts).isEmpty else {
            throw .invalid(
                "\(spec.workload) has sync: strict, but no other reachable host is eligible for its copy; nothing was changed",
                fix: "see mesh hosts, or write sync: true")
        }
        // New volumes also end the session of the project's other volumes.
        let strict: [String] = draft.facts.specs.filter {
            $0.workload.namespace == spec.workload.namespace && $0.placement.data.sync == .strict
                && !spec.placement.data.isIndependent && !$0.placement.data.isIndependent
        }.flatMap(\.volumes)
        if old?.placement.data.sync == .strict
            || !strict.isEmpty && !spec.volumes.allSatisfy(strict.contains) && old?.placement.data.sync != .on
        {
            throw .invalid(
                "the volumes of \(spec.workload) can't be changed under sync: strict; nothing was changed",
                fix: advice)
        }
        let hasData: Bool = view.hosts.contains {
            spec.volumes.contains(where: $0.hostStatus.volumes.contains)
        }
        // After `mesh down`, a synchronous copy only has to catch up, as after a reboot.
        let hasSyncedCopy: Bool =
            old == nil
            && view.hosts.contains {
                $0.isAlive
                    && $0.hostStatus.details.volumeCopies(containingAnyOf: spec.volumes).contains {
                        $0.session != 0 && spec.volumes.allSatisfy($0.volumes.contains)
                    }
            }
        guard hasData, !hasSyncedCopy, view.syncStatus(of: group)?.phase != .inSync else { return }
        throw .invalid(
            "\(spec.workload) has data that isn't in sync, so sync: strict would make it wait; nothing was changed",
            fix: advice)
    }
}
