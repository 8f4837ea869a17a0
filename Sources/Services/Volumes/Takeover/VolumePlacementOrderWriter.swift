// Writes the changes to deployments that the `VolumeController` decides on. A change does one of the following:
// - fails a service over after its lease expires;
// - moves a service to its newest data after an outdated deployment or an interrupted move;
// - moves a service to the host that `HomeConflictResolver` chose;
// - sets which services are snapshotted together, as `SharedSnapshotGroupPlanner` computed.

import AgentLogic
import HostClient
import HostSupport
import Identity
import Orders
import Placement
import Workloads

package enum VolumePlacementOrderWriter {
    /// Fails a service over to `host`. Returns a line for the log, or nil if the job no longer applies, as when another host
    /// acted first.
    package static func failOverService(_ job: VolumeJob, to host: String, _ paths: MeshPaths) throws
        -> String?
    {
        guard let hosts = DomainHosts.connectIfDomainStateReceived(paths),
            let group = try hosts.volumeGroups().first(where: job.matchesVolumesHomeAndEpoch),
            let copy = try hosts.fetchDomainVolumeView().copyForAutomaticFailover(of: group),
            copy.host == host
        else { return nil }
        if let held = copy.held {
            try LostHostFailover.requestCopyPromotion(held, of: group, on: host, paths, tries: 1)
        }
        guard let group = try hosts.volumeGroups().first(where: job.matchesVolumesHomeAndEpoch) else {
            return nil
        }
        // The session is 0 if the former home resumes after a takeover that was never confirmed. The voters still have to agree.
        try group.setHomeHost(host, takeoverSession: group.sync.isEnabled ? max(1, copy.session) : 0, hosts)
        return "\(host) takes \(group.title) over from \(group.home)"
    }

    /// Changes which services are snapshotted together, by writing `keys` into their deployments and signing those again. Each
    /// timestamp advances as little as possible, so that a command or failover that this host hasn't seen yet still takes
    /// precedence.
    package static func updateVolumeGroupKeys(
        _ job: VolumeJob, to keys: [WorkloadName: String], _ paths: MeshPaths
    )
        throws
    {
        guard let hosts = DomainHosts.connectIfDomainStateReceived(paths), let signer = hosts.key,
            try hosts.volumeGroups().contains(where: job.matchesVolumesHomeAndEpoch)
        else { return }
        for (name, key) in keys.sorted(by: { $0.key < $1.key }) {
            guard var order = try hosts.deploymentOrder(of: name), !order.isPause,
                case .run(var spec, let isStopped, let turn) = order.subject, spec.placement.home == job.home
            else { continue }
            let former: PlacementOrder = try hosts.deploymentOrder(of: name, previous: true) ?? order
            // Skip a newly deployed version that may still be rolled back. In that case `former`, the deployment to roll back to,
            // has the timestamp right after that of `order`.
            guard former.issuedAt <= order.issuedAt else { continue }
            spec.placement.data.group = key
            order.subject = .run(spec, isStopped: isStopped, turn: turn)
            _ = try hosts.sendToRunner(.place(signer.signDeploymentOrderAgain(order)))
            // Resubmit `former` as the deployment to roll back to. Otherwise a rollback would use the deployment that the
            // previous statement has just replaced.
            _ = try hosts.sendToRunner(.placeFormer(signer.signDeploymentOrderAgain(former)))
        }
    }

    package static func moveHomeToHostWithNewerData(_ job: VolumeJob, to home: String, _ paths: MeshPaths)
        throws
        -> String?
    {
        guard let hosts = DomainHosts.connectIfDomainStateReceived(paths),
            let first = try hosts.volumeGroups().first(where: job.matchesVolumesHomeAndEpoch)
        else { return nil }
        // Unless the service uses automatic failover, verify that `home` may run the service. This move is based on a single
        // host's status report, and any host can write such a report.
        guard
            try first.takesOver
                || AuthenticatedHostConnection(to: home, paths).peer.mayRunAll(first.workloads)
        else {
            throw CommandError(
                "\(home) claims newer data, but wasn't invited to run the service, "
                    + "so the service was not moved",
                fix: "inspect that host")
        }
        guard let group = try hosts.volumeGroups().first(where: job.matchesVolumesHomeAndEpoch) else {
            return nil
        }
        let session: UInt64 = try hosts.fetchDomainVolumeView().takeoverSession(
            continuedOn: home, by: group, among: hosts.volumeGroups())
        try group.setHomeHost(home, takeoverSession: session, hosts)
        return home == group.home
            ? "\(group.title) stays on \(home), and any other home host sets its data aside"
            : "\(group.title) continues with its newest data, on \(home)"
    }
}
