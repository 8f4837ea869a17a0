// Implements the config key `update:`. At each scheduled time, one host runs `mesh image update`, which pulls the images and
// signs new deployments. Every host tracks the schedule, so that another can step in if the updating host is down.

import CLinuxShims
import Glibc
import Identity
import Orders
import Placement
import Primitives
import SystemIO
import Workloads

final class ImageUpdateScheduler {
    private let paths: MeshPaths
    /// The file that stores the time up to which the update schedules have been processed.
    private let updateTimeFile: String
    private var timetable = JobTimetable()
    /// The workloads whose update became due while another update was running.
    private var pending: Set<WorkloadName> = []
    private var running: (process: pid_t, names: [WorkloadName])?

    init(_ paths: MeshPaths, _ scope: DeploymentOrderScope) {
        self.paths = paths
        updateTimeFile = "\(paths.state)/updates-\(scope.rawValue)"
    }

    var nextUpdateTime: WallTime? { timetable.next }

    /// Sets the schedule of a workload's automatic image updates, as its deployment specifies.
    ///
    /// - Parameter order: the workload's deployment; nil if the workload is stopped or removed.
    func setImageUpdateSchedule(of name: WorkloadName, fromDeployment order: PlacementOrder?) {
        let schedule = order?.spec.map { $0.applyingProgramTimeZone(to: $0.placement.update) } ?? Schedule()
        let last =
            schedule.isSet
            ? order.map { max($0.issuedAt, TimestampFile.read(from: updateTimeFile) ?? $0.issuedAt) } : nil
        timetable.setSchedule(
            schedule, of: name, last: last, at: WallTime.current(), TimeZones.utcOffsetSeconds)
        // Kill the running image update if all workloads that it updates were stopped or removed. An unresponsive registry would
        // otherwise keep the update and mesh-runner alive for minutes.
        guard order == nil, let (process, names) = running else { return }
        running?.names.removeAll { $0 == name }
        if names == [name] { kill(-process, SIGKILL) }
    }

    func startDueUpdates(
        _ placing: PlacementContext, _ launch: LauncherSpawner, _ poller: EventPoller, at now: MonotonicTime
    ) {
        guard placing.hasSyncedDomainState(at: now) else { return }
        let names = timetable.takeDueWorkloads(at: WallTime.current(), TimeZones.utcOffsetSeconds)
        if !names.isEmpty { TimestampFile.write(WallTime.current(), to: updateTimeFile) }
        for name in names {
            let origin = placing.currentDeploymentOrder(of: name)?.origin?.host
            if placing.scope == .host
                || placing.placer.hostResponsibleForImageUpdates(of: name, preferring: origin) == placing.host
            {
                pending.insert(name)
            } else {
                publishUpdateResult(failure: nil, of: name, in: placing)
            }
        }
        guard running == nil, !pending.isEmpty else { return }
        let due = pending.sorted().filter { placing.works[$0]?.placement.update.isSet == true }
        pending = []
        guard let first = due.first.flatMap({ placing.currentDeploymentOrder(of: $0)?.spec }) else { return }
        let places = ["--runtime-dir", paths.runtime, "--state-dir", paths.state]
        let words = ["image", "update", "--once"] + places + due.map(\.description)
        guard let process = launch.startMeshCommandInNewGroup(words, with: first.inheritedEnvironment) else {
            return
        }
        running = (process, due)
        let pidfd = mesh_pidfd_open(process)
        poller.watch(pidfd, as: .update(placing, pidfd: pidfd))
    }

    func reapUpdateProcessAndPublishResults(_ placing: PlacementContext) {
        guard let (process, names) = running else { return }
        ChildProcess.wait(for: process)
        running = nil
        for name in names {
            let failure = FileBytes.read(
                paths.imageUpdateFailureFile(name), limit: 4_096, followsLink: false)
            publishUpdateResult(
                failure: failure.map { String(String(decoding: $0, as: UTF8.self).prefix(300)) }, of: name,
                in: placing)
        }
    }

    /// Publishes an update's result in this host's status, for `mesh ps`.
    private func publishUpdateResult(failure: String?, of name: WorkloadName, in placing: PlacementContext) {
        placing.facts.setbacks.removeAll { $0.workload == name && !$0.wasOrderReplaced }
        if let failure, let version = placing.works[name]?.version {
            placing.facts.setbacks.append(
                DeploymentProblemReport(name, version: version, .notUpdated(failure)))
        }
        placing.isOutdated = true
    }
}
