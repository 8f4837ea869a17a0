// Writes the orders that the `VolumeController` decides on: a new home for a service whose lease has lapsed, and the way back to
// the newest data after a stale order.

import AgentLogic
import HostClient
import HostSupport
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

    package static func repair(_ job: VolumeJob, home: String, _ paths: MeshPaths) throws -> String? {
        guard let hosts = DomainHosts.ofVolumes(paths), let first = try hosts.groups().first(where: job.isFor)
        else { return nil }
        // Without a lease a single status has led here, and any host can write one.
        guard try first.takesOver || HostLink(to: home, paths).peer.mayRun(first.workloads) else {
            throw CommandError(
                "\(home) claims newer data, and wasn't invited to run it", fix: "look at that host")
        }
        guard let group = try hosts.groups().first(where: job.isFor) else { return nil }
        try group.rehome(on: home, hosts)
        return "\(group.title) goes on with its newest data, on \(home)"
    }
}
