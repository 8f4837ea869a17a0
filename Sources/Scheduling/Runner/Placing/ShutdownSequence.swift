// On an orderly shutdown, a host first hands its workloads over to other hosts, as with `mesh hosts drain`. Workloads that only
// this host can run are stopped, and the copies of their volumes are updated a last time. A single-instance workload isn't handed
// over if it appears to keep data in its container's file system. Such a workload restarts here after the reboot.

import Glibc
import Identity
import Orders
import Placement
import Primitives
import SystemIO
import Workloads

/// The steps of a shutdown that come before and after the handover of workloads to other hosts.
private enum ShutdownStep: Equatable {
    /// A `mesh` child process is checking whether the containers that could move to another host hold data outside their mounts.
    case marking(process: pid_t, until: MonotonicTime)
    /// The workloads are being stopped. The state store that the hosts share keeps running, because the last copies of the
    /// volumes can't be made without it.
    case endingPrograms
    case copying(process: pid_t, until: MonotonicTime)
    case done
}

final class ShutdownSequence {
    /// The instances that the runner has to stop next.
    enum Action {
        case stopAllButStore
        case stopAll
    }

    private let launch: LauncherSpawner
    private let log: (String) -> Void
    /// The deadline for other hosts to take over this host's workloads, or nil if this host isn't shutting down.
    private var handoverDeadline: MonotonicTime?
    /// The current step of the shutdown. Nil before the shutdown begins, and also while this host waits for other hosts to take
    /// over its workloads.
    private var step: ShutdownStep?
    private var announcement: ShutdownAnnouncementWait?

    init(launch: LauncherSpawner, log: @escaping (String) -> Void) {
        self.launch = launch
        self.log = log
    }

    var isActive: Bool { handoverDeadline != nil }
    /// Whether scheduled jobs and autoscaling still run. Both continue while a host that is shutting down waits for other hosts
    /// to take over its workloads.
    var allowsScheduling: Bool { step == nil }
    var isDone: Bool { step == .done }

    func begin(_ supervisor: InstanceSupervisor, _ placing: PlacementContext?, at now: MonotonicTime) {
        handoverDeadline = now + Limits.handOverDuration
        let names: [String] = movableContainerWorkloads(supervisor).map(\.description)
        guard !names.isEmpty,
            let process = launch.startMeshCommandInNewGroup(
                [MeshPaths.ownFilesSubcommand] + names, with: launch.commandVariables)
        else {
            placing?.isShuttingDown = true
            return
        }
        step = .marking(process: process, until: now + Limits.markingDuration)
    }

    /// Returns the running container workloads that could move to another host: those with a single instance and no home host (a
    /// host that stores their volumes).
    private func movableContainerWorkloads(_ supervisor: InstanceSupervisor) -> [WorkloadName] {
        supervisor.kept.values.filter { entry in
            let placement: PlacementSettings = entry.spec.placement
            return entry.placement.scope == .domain && entry.isRunning && placement.home.isEmpty
                && placement.count == .number(1) && placement.range == nil && !entry.spec.imageNames.isEmpty
        }.map(\.slot.workload)
    }

    /// Returns when `advanceShutdownStep` must next be called. Heartbeats can't be relied on to trigger the call, because a host
    /// gets none while it is disconnected from the store that the hosts share.
    func nextDeadline(at now: MonotonicTime) -> MonotonicTime? { isActive ? now + .milliseconds(250) : nil }

    func advanceShutdownStep(
        _ supervisor: InstanceSupervisor, _ placing: PlacementContext?, at now: MonotonicTime
    )
        -> Action?
    {
        guard let handoverDeadline else { return nil }
        switch step {
        case .marking(let process, let until)?:
            let hasEnded: Bool = ChildProcess.reapIfEnded(process) != nil
            guard hasEnded || until <= now else { return nil }
            if !hasEnded { kill(-process, SIGKILL) }
            let marked: [WorkloadName] = movableContainerWorkloads(supervisor).filter {
                access(launch.files.paths.dataOutsideVolumesMarkerFile(of: $0), F_OK) == 0
            }
            for name in marked {
                log("not moving \(name) during shutdown: it has data in its container's file system")
            }
            placing?.facts.details.returning = Set(marked)
            placing?.isShuttingDown = true
            step = nil
        case nil:
            guard isShutdownAnnouncementComplete(supervisor, placing, at: now),
                isWorkloadHandoverOver(placing, at: now)
            else {
                return nil
            }
            guard isHomeOfReplicatedVolumes(placing) else { return finish() }
            step = .endingPrograms
            return .stopAllButStore
        case .endingPrograms?:
            guard !supervisor.kept.values.contains(where: { $0.phase.isEnding && !$0.spec.volumes.isEmpty })
            else { return nil }
            guard
                let process = launch.startMeshCommandInNewGroup(
                    [VolumeRecord.lastCopiesSubcommand], with: launch.commandVariables)
            else { return finish() }
            let until: MonotonicTime = min(
                now + Limits.lastCopiesDuration, handoverDeadline + Limits.closingDuration)
            step = .copying(process: process, until: until)
        case .copying(let process, let until)?:
            let status: Int32? = ChildProcess.reapIfEnded(process)
            guard status != nil || until <= now else { return nil }
            if status == nil { kill(-process, SIGKILL) }
            log(status == 0 ? "volume copies are up to date" : "some volume copies lack the latest writes")
            return finish()
        case .done?: break
        }
        return nil
    }

    private func finish() -> Action {
        step = .done
        return .stopAll
    }

    private func isHomeOfReplicatedVolumes(_ placing: PlacementContext?) -> Bool {
        guard let placing else { return false }
        return placing.works.values.contains {
            $0.homeHost == placing.host && $0.placement.data.isCopied
        }
    }

    /// Returns whether this host can stop waiting for the other hosts to learn that it is shutting down.
    private func isShutdownAnnouncementComplete(
        _ supervisor: InstanceSupervisor, _ placing: PlacementContext?, at now: MonotonicTime
    )
        -> Bool
    {
        let hasMovableWork: Bool = supervisor.kept.values.contains {
            $0.placement.scope == .domain && $0.isRunning && $0.spec.placement.home.isEmpty
        }
        guard let placing, hasMovableWork else { return true }
        let placer: HostPlacer = placing.placer
        let isSynced: Bool = placing.hasSyncedDomainState(at: now)
        var current: ShutdownAnnouncementWait = announcement ?? ShutdownAnnouncementWait(at: now)
        defer { announcement = current }
        return current.pollWhetherShutdownMayContinue(
            isStatusWritten: isSynced && placer.hostStatus.duty == .drained && !placing.hasUnpublishedStatus,
            areOtherHostsDown: isSynced && placer.hasHadTimeToSyncStatuses(at: now)
                && !placer.otherHostStatuses.contains { placer.isAlive($0.host, at: now) },
            lastHeartbeat: placing.store?.otherHostHeardAt, at: now)
    }

    /// Returns whether this host can stop waiting for other hosts to take over its workloads. That is so if no remaining instance
    /// can move, the deadline has passed, or this host isn't in sync with a domain.
    private func isWorkloadHandoverOver(_ placing: PlacementContext?, at now: MonotonicTime) -> Bool {
        guard let placing, placing.hasSyncedDomainState(at: now), let until = handoverDeadline, now < until
        else {
            return true
        }
        let placer = placing.placer
        return !placer.hostStatus.assignments.contains { slot, claim in
            !claim.hasFinishedRun && !placing.facts.details.returning.contains(slot.workload)
                && placing.works[slot.workload]?.homeHost.isEmpty == true
                && placer.placementReports(for: slot.workload).contains {
                    $0.host != placing.host && $0.runsOrCouldRun
                }
        }
    }
}

extension Limits {
    /// How long a host that is shutting down waits for other hosts to take over its workloads. This time plus the programs' time
    /// to stop normally fits within the stop timeout of the runner's systemd unit.
    static let handOverDuration = MonotonicTime.Duration.seconds(45)
    static let markingDuration: MonotonicTime.Duration = .seconds(10)
    static let lastCopiesDuration: MonotonicTime.Duration = .seconds(45)
    /// The time limit for copying the volumes a last time during a shutdown. The time counts from the deadline for other hosts to
    /// take over the workloads, and ends ten seconds before systemd's stop timeout.
    static let closingDuration: MonotonicTime.Duration = .seconds(65)
}
