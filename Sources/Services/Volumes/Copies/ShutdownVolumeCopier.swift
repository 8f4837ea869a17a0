// Updates the copies of this host's volumes one last time at shutdown, after the programs have exited.

import AgentLogic
import Glibc
import HostClient
import HostSupport
import Orders
import Placement
import SystemIO
import Workloads

package enum ShutdownVolumeCopier {
    /// Runs the hidden subcommand `VolumeRecord.lastCopiesSubcommand`. The runner terminates it when the shutdown can't wait any
    /// longer.
    package static func run() -> Never {
        let paths: MeshPaths = .current()
        guard let hosts = DomainHosts.connectIfDomainStateReceived(paths),
            let view = try? hosts.fetchDomainVolumeView(),
            let groups = try? hosts.volumeGroups().filter({ $0.home == view.list.host && $0.copies > 1 })
        else {
            AgentLog.write("skipping the final volume copies: the other hosts are unreachable")
            exit(1)
        }
        // Copy each group of volumes in its own process, in parallel. A large volume then doesn't use up the time available for
        // the other groups.
        let children: [pid_t?] = groups.map { group in
            ChildProcess.fork(parentDeathSignal: SIGKILL) { sendFinalCopies(group, view, paths) ? 0 : 1 }
        }
        let statuses: [Int32?] = children.map { $0.map { ChildProcess.wait(for: $0) } }
        exit(statuses.allSatisfy { $0 == 0 } ? 0 : 1)
    }

    private static func sendFinalCopies(_ group: VolumeGroup, _ view: VolumePlacementView, _ paths: MeshPaths)
        -> Bool
    {
        // Update every reachable host that already has a copy of the volumes. This includes hosts that are shutting down too:
        // such a host isn't chosen for new copies, but still accepts updates to its existing ones.
        let holders: [String] = view.hosts.filter(\.isAlive).map(\.hostStatus).filter {
            $0.host != group.home && !$0.details.volumeCopies(containingAnyOf: group.volumes).isEmpty
        }.map(\.host)
        // If updating a host's copy fails, for example because its disk is full, send a copy to the next suitable host instead.
        let targets: [String] =
            holders + group.copyCandidateHosts(in: view.hosts).filter { !holders.contains($0) }
        let wanted: Int = max(1, holders.count)
        var sender: VolumeCopySender?
        var served: Int = 0
        for host in targets where served < wanted {
            do {
                sender = try sender ?? VolumeCopySender(group, tries: 5, paths)
                try sender?.offerAndSendSnapshot(over: try AuthenticatedHostConnection(to: host, paths))
                served += 1
            } catch {
                AgentLog.write(
                    "the final copy of \(group.title) to \(host) failed: \(CommandError(error))")
            }
        }
        return served == wanted
    }
}
