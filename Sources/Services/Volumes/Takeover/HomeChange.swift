// Writes the orders that the `VolumeController` decides on: a new home for a service whose lease has lapsed, the way back to
// the newest data after a stale order, the winner of `RivalHomes`, and the keys of `ProjectGroups`.

import AgentLogic
import HostClient
import HostSupport
import Identity
import Orders
import Placement
import Workloads

package enum HomeChange {
    /// - Returns: a line for the log; nil where another host was quicker.
    package static func takeOver(_ job: VolumeJob, by host: String, _ paths: MeshPaths) throws -> String? {
        guard let hosts = DomainHosts.ofVolumes(paths),
            let group = try hosts.groups().first(where: job.isFor),
            let copy = try hosts.volumeView().successor(of: group), copy.host == host
        else { return nil }
        if let held = copy.held { try LostHome.adopt(held, of: group, on: host, paths, tries: 1) }
        guard let group = try hosts.groups().first(where: job.isFor) else { return nil }
        try group.rehome(on: host, hosts)
        return "\(host) takes \(group.title) over from \(group.home)"
    }

    /// The orders keep their places in time, so that any command or takeover that this host hasn't heard of still wins.
    package static func regroup(_ job: VolumeJob, by keys: [WorkloadName: String], _ paths: MeshPaths) throws
    {
        guard let hosts = DomainHosts.ofVolumes(paths), let signer = hosts.key,
            try hosts.groups().contains(where: job.isFor)
        else { return }
        for (name, key) in keys.sorted(by: { $0.key < $1.key }) {
            guard var order = try hosts.order(of: name), !order.isPause,
                case .run(var spec, let isStopped, let turn) = order.subject, spec.placement.home == job.home
            else { continue }
            let former: PlacementOrder = try hosts.order(of: name, former: true) ?? order
            // The fallback of a version that is on trial has the very next time.
            guard former.issuedAt <= order.issuedAt else { continue }
            spec.placement.data.group = key
            order.subject = .run(spec, isStopped: isStopped, turn: turn)
            _ = try hosts.ask(.place(signer.signedAgain(order)))
            // The runner has taken the replaced order for the former one, and a rollback needs the true one.
            _ = try hosts.ask(.placeFormer(signer.signedAgain(former)))
        }
    }

    package static func repair(_ job: VolumeJob, home: String, _ paths: MeshPaths) throws -> String? {
        guard let hosts = DomainHosts.ofVolumes(paths), let first = try hosts.groups().first(where: job.isFor)
        else { return nil }
        // Without a lease a single status has led here, and any host can write one.
        guard try first.takesOver || HostLink(to: home, paths).peer.mayRun(first.workloads) else {
            throw CommandError(
                "\(home) claims newer data, but wasn't invited to run the service, "
                    + "so the service was not moved",
                fix: "inspect that host")
        }
        guard let group = try hosts.groups().first(where: job.isFor) else { return nil }
        try group.rehome(on: home, hosts)
        return home == group.home
            ? "\(group.title) stays on \(home), and any other home host sets its data aside"
            : "\(group.title) continues with its newest data, on \(home)"
    }
}
