// Keeps `mesh host-agent` running once there are backups to make, sites to serve, or other hosts to answer. The agent does that
// work outside the runner's event loop, and exits with the runner.

import CLinuxShims
import Glibc
import Orders
import Placement
import Primitives
import SystemIO
import Workloads

struct HostAgentProcess {
    private var process: pid_t?
    /// The time at which to restart the agent, which has exited.
    private var startsAt: MonotonicTime?
    private var nextCheckAt = MonotonicTime(nanoseconds: 0)

    /// Returns when the runner must next wake up to check the agent, because the agent's exit raises no event.
    func nextWakeTime(at now: MonotonicTime) -> MonotonicTime? {
        process == nil ? startsAt : now + .seconds(60)
    }

    /// Reaps the agent if it has exited, and starts it if it is needed.
    ///
    /// - Parameter domain: nil if this host isn't in a domain.
    mutating func reapAndStartAgentIfNeeded(
        local own: PlacementContext, domain: PlacementContext?, spawner launch: LauncherSpawner,
        at now: MonotonicTime
    ) {
        if let running = process, ChildProcess.reapIfEnded(running) != nil {
            process = nil
            startsAt = now + .seconds(5)
        }
        if let due = startsAt, due <= now { startsAt = nil }
        guard process == nil, startsAt == nil else { return }
        var isNeeded =
            HostAgentProcess.hasWorkloadsWithBackups(in: own) || HostAgentProcess.hasHTTPSSites(own)
        if let domain, now >= nextCheckAt {
            nextCheckAt = now + .milliseconds(500)
            if !domain.placer.otherHostStatuses.isEmpty
                || HostAgentProcess.hasWorkloadsWithBackups(in: domain)
            {
                isNeeded = true
            }
            if HostAgentProcess.hasHTTPSSites(domain) { isNeeded = true }
        }
        if isNeeded { process = HostAgentProcess.start(launch) }
    }

    /// Kills the agent, which also terminates its jobs.
    mutating func killAgent() {
        if let process { ChildProcess.killAndReap(process) }
        process = nil
        startsAt = nil
    }

    private static func hasWorkloadsWithBackups(in placing: PlacementContext) -> Bool {
        placing.works.values.contains { $0.placement.data.backup != nil }
    }

    private static func hasHTTPSSites(_ placing: PlacementContext) -> Bool {
        placing.works.values.contains { !$0.placement.sites.isEmpty || $0.workload == .sites }
    }

    private static func start(_ launch: LauncherSpawner) -> pid_t? {
        let paths = launch.files.paths
        let own = [
            "MESH_RUNTIME_DIR=\(paths.runtime)", "MESH_STATE_DIR=\(paths.state)",
            "PATH=/usr/local/bin:/usr/bin:/bin",
        ]
        return launch.startMeshCommand(["host-agent"], with: own, parentDeathSignal: SIGKILL)
    }
}
