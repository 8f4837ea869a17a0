// The agent's job for a group with `sync`, which lasts as long as the volume server runs. The job keeps one `SyncSessionDriver`
// process running for each host that `SyncHostSelector` chooses.

import AgentLogic
import Glibc
import HostClient
import HostSupport
import Primitives
import SystemIO
import VolumeServerLogic
import Workloads

package struct SyncCopyJob {
    private static let checkMilliseconds: Int = 2_000
    private static let cleanupMilliseconds: Int = 60_000

    private var group: VolumeGroup
    private let paths: MeshPaths
    private var selector: SyncHostSelector = SyncHostSelector()
    private var drivers: [String: pid_t] = [:]
    private var cleanedAt: Int = 0

    package init(_ group: VolumeGroup, _ paths: MeshPaths) { (self.group, self.paths) = (group, paths) }

    /// Runs until the server exits, or until the group no longer needs this job.
    package mutating func run() throws {
        guard let server = VolumeServerClient(of: group.volumes, paths) else { return }
        defer { for process in drivers.values { ChildProcess.killAndReap(process) } }
        var (view, checkedAt): (VolumePlacementView?, Int) = (nil, 0)
        while let journals = server.journals {
            let now: Int = MonotonicTime.millisecondsExcludingSuspend()
            if now - checkedAt >= SyncCopyJob.checkMilliseconds {
                checkedAt = now
                // The sessions continue while the runner doesn't answer.
                if let domain = DomainHosts.connectIfDomainStateReceived(paths),
                    let groups = try? domain.volumeGroups()
                {
                    guard
                        let current = groups.first(where: {
                            $0.volumes == group.volumes && $0.home == group.home
                        }),
                        current.epoch == group.epoch, current.sync.isEnabled,
                        current.workloads == group.workloads
                    else { return }
                    (group, view) = (current, (try? domain.fetchDomainVolumeView()) ?? view)
                }
            }
            if let view { updateDrivers(inSync: Set(journals.filter(\.isInSync).map(\.host)), view, at: now) }
            usleep(250_000)
        }
    }

    private mutating func updateDrivers(inSync listed: Set<String>, _ view: VolumePlacementView, at now: Int)
    {
        for (host, process) in drivers where ChildProcess.reapIfEnded(process) != nil {
            drivers[host] = nil
            selector.recordFailure(of: host, at: now)
        }
        let (candidates, inSync): ([String], Set<String>) = (
            group.copyCandidateHosts(in: view.hosts), listed.intersection(drivers.keys)
        )
        let decision: SyncHostSelector.Decision = selector.decide(
            wanted: group.copies - 1, among: candidates, running: Set(drivers.keys), inSync: inSync, at: now)
        for host in decision.stopped { drivers.removeValue(forKey: host).map(ChildProcess.killAndReap) }
        for host in decision.started {
            drivers[host] = SyncSessionDriver.startChild(
                for: group, paths, SyncSessionDriver(group, to: host, paths).run)
        }
        guard inSync.count + 1 >= group.copies else {
            if drivers.count == inSync.count, candidates.count + 1 < group.copies {
                VolumeCopySender.recordCopyProblem(
                    "no other reachable host is eligible for a copy; see mesh hosts", group, paths)
            }
            cleanedAt = 0
            return
        }
        guard cleanedAt == 0 || now - cleanedAt >= SyncCopyJob.cleanupMilliseconds else { return }
        cleanedAt = now
        // A snapshot that fails is deleted. Its problem stays on record, because the next session couldn't start either.
        if FileStatus(SnapshotStore.directoryPath(for: .own, volumes: group.volumes, in: paths) + "/index")
            != nil
        {
            VolumeCopySender.recordCopyProblem(
                FailedAuditRecord(of: group, paths).failure?.description ?? "", group, paths)
        }
        VolumeCopySender.dropSurplusCopies(group, except: Array(drivers.keys), view, paths)
    }
}
