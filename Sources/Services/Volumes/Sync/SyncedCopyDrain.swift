// The part of `mesh hosts drain` that concerns the synchronous copies on the drained host. Their homes choose other hosts by
// themselves, and keep the drained host in sync until then.

import AgentLogic
import HostClient
import HostSupport
import Placement
import Primitives
import SystemIO
import Workloads

package struct SyncedCopyDrain {
    /// How long the drain waits for a replacement that makes no progress.
    private static let timeoutMilliseconds: Int = 120_000

    private let host: String
    private let hosts: DomainHosts
    /// The groups whose copy another host can take.
    private var replaceable: [VolumeGroup] = []
    package private(set) var warnings: [String] = []

    /// Throws if a service with `sync: strict` would have to wait without the host.
    package init(of host: String, _ hosts: DomainHosts) throws {
        (self.host, self.hosts) = (host, hosts)
        let groups: [VolumeGroup] = try hosts.volumeGroups().filter {
            $0.sync.isEnabled && !$0.members.allSatisfy(\.isStopped)
        }
        guard !groups.isEmpty else { return }
        let view: VolumePlacementView = try hosts.fetchDomainVolumeView()
        for group in groups where view.isAlive(host) {
            let others: [String] = group.copyCandidateHosts(in: view.hosts).filter { $0 != host }
            let hasCopyHere: Bool = view.syncStatus(of: group)?.copies.contains { $0.host == host } == true
            // A home that is drained moves to one of the other hosts, and needs a further one for its copy.
            if group.home == host ? others.count == 1 : hasCopyHere && others.isEmpty {
                guard group.sync != .strict else {
                    throw CommandError(
                        "\(group.title) has sync: strict, and no other host is eligible for its copy; nothing was changed",
                        fix: "add a host, or apply sync: true first")
                }
                warnings.append(
                    "warning: no other host is eligible for the synchronous copy of \(group.title), so it runs alone without \(host)"
                )
            } else if hasCopyHere {
                replaceable.append(group)
            }
        }
    }

    /// Returns a warning for each group that the removal of `host` leaves without a host for its copy. A removal is never refused,
    /// because the host may have been stolen.
    package static func warningsOnRemoval(of host: String, _ hosts: DomainHosts) throws -> [String] {
        let groups: [VolumeGroup] = try hosts.volumeGroups().filter(\.sync.isEnabled)
        guard !groups.isEmpty else { return [] }
        let view: VolumePlacementView = try hosts.fetchDomainVolumeView()
        return groups.filter { group in
            group.copyCandidateHosts(in: view.hosts).count { $0 != host } < (group.home == host ? 2 : 1)
        }.map { group in
            "no other host is eligible for the synchronous copy of \(group.title), so "
                + (group.sync == .strict
                    ? "its writes wait; add a host, or apply sync: true (mesh config export recreates the file)"
                    : "it runs alone; add a host")
        }
    }

    /// Waits until each group is in sync with another host.
    ///
    /// - Returns: an error message for each group that isn't.
    package func waitForReplacements() throws -> [String] {
        var (pending, progress): ([VolumeGroup], [String]) = (replaceable, [])
        var changedAt: Int = MonotonicTime.millisecondsExcludingSuspend()
        try hosts.runner.wait(deadline: nil, recheckMilliseconds: 1_000) {
            guard !pending.isEmpty else { return true }
            let view: VolumePlacementView = try hosts.fetchDomainVolumeView()
            pending.removeAll { group in
                view.syncStatus(of: group).map {
                    $0.phase == .idle || $0.phase == .inSync && $0.copies.contains { $0.host != host }
                } ?? false
            }
            let troubles: [String] = pending.map {
                view.status(of: $0.home)?.details.volumeRecord(of: $0.volumes[0])?.trouble ?? ""
            }
            if troubles != progress {
                (progress, changedAt) = (troubles, MonotonicTime.millisecondsExcludingSuspend())
            }
            return pending.isEmpty
                || MonotonicTime.millisecondsExcludingSuspend() - changedAt
                    > SyncedCopyDrain.timeoutMilliseconds
        }
        return pending.map { "\($0.title) is not in sync with another host yet; see mesh volume list" }
    }
}
