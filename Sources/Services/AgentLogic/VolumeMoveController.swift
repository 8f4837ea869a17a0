// Decides the steps of moving a group of services, with the volumes that they share, to another host.
//
// Theory of operation
//
//   A move copies the data while the service runs, stops the service, and sends the remaining changes. The target host then turns
//   its copy into the real volumes. Only then is the deployment changed to name the target as the host that stores the volumes.
//   If an earlier step fails, the service resumes on its old host. If the target already stores the volumes, the move only puts
//   the data of the bind mounts back at the original paths.

import Identity
import Placement
import Primitives
import Workloads

package struct VolumeMoveController {
    package enum MoveStep {
        /// The target host checks that it can run the services being moved, and fetches their images.
        case prepare
        case send(isLast: Bool)
        /// Stop the services being moved. First, give the host that stores their volumes the deployments that would restart them
        /// (see `TemporaryServiceStop`).
        case stop(VolumeGroup)
        /// Wait, because the programs of the services being moved haven't exited yet.
        case wait
        /// The target host has received the last changes, and turns its copy of the data into the real volumes.
        case adopt
        case returnToOrigin
        /// Restart the services on the host that currently stores their volumes.
        case resume
        case rehome(VolumeGroup)
    }

    package enum Failure: Error {
        /// Another command has changed which volumes the services use, or which host stores those volumes.
        case changed
        /// Another command has started the services again on the host that they are being moved from.
        case started
        case silentHome
        case doesNotEnd
    }

    /// Copy passes are repeated, up to `passesMaximum`, until one takes less than this. Each pass leaves less to copy while the
    /// service is stopped.
    private static let shortPass = MonotonicTime.Duration.seconds(1)
    private static let passesMaximum = 4
    /// How long to wait for the programs to exit, in addition to their own stop timeout.
    private static let endingDuration = MonotonicTime.Duration.seconds(30)

    /// The services and volumes being moved. The services' deployments are those from before the move stopped them.
    private var group: VolumeGroup
    private let target: String
    private let returns: Bool
    private var last: (step: MoveStep, since: MonotonicTime)?
    private var passes = 0
    private var endsBy: MonotonicTime?

    /// Whether the services must be restarted on their old host if the move fails now.
    package private(set) var resumesAfterFailure = false

    /// - Parameter returns: whether to move data back to its original paths, for the bind mounts whose data first came from the
    ///   target host. The directories at those paths are replaced.
    package init(_ group: VolumeGroup, to target: String, returns: Bool) {
        self.group = group
        self.target = target
        self.returns = returns
    }

    /// Returns the next step, or nil once the move is complete. Call this after the previous step has succeeded.
    ///
    /// - Parameter groups: the volume groups according to the current deployment orders.
    package mutating func nextStep(
        _ groups: [VolumeGroup], _ view: VolumePlacementView, at now: MonotonicTime
    )
        throws(Failure) -> MoveStep?
    {
        let isInPlace: Bool = target == group.home
        let step: MoveStep
        switch last?.step {
        case nil: step = isInPlace ? try makeStopServicesStep(currentGroups: groups) : .prepare
        case .prepare?: step = .send(isLast: false)
        case .send(isLast: false)?:
            passes += 1
            let isShort: Bool = now - (last?.since ?? now) < VolumeMoveController.shortPass
            step =
                isShort || passes == VolumeMoveController.passesMaximum
                ? try makeStopServicesStep(currentGroups: groups) : .send(isLast: false)
        case .wait? where (try? requireUnchangedGroup(in: groups))?.members.allSatisfy(\.isStopped) == false:
            // Abort, because another command has restarted the services. Waiting longer isn't safe: if they stopped again, the
            // other command would have stopped them, and could restart them while this move assigns them to the new host.
            throw .started
        case .stop?, .wait?:
            step =
                try !pollWhetherProgramsExited(view, at: now)
                ? .wait : isInPlace ? .returnToOrigin : .send(isLast: true)
        case .send(isLast: true)?: step = .adopt
        case .adopt?: step = returns ? .returnToOrigin : try makeSetHomeStep(currentGroups: groups)
        case .returnToOrigin?: step = isInPlace ? .resume : try makeSetHomeStep(currentGroups: groups)
        case .resume?, .rehome?: return nil
        }
        last = (step, now)
        return step
    }

    private func requireUnchangedGroup(in groups: [VolumeGroup]) throws(Failure) -> VolumeGroup {
        let found: [VolumeGroup] = groups.filter { $0.volumes.contains(group.volumes[0]) }
        guard found.count == 1, found[0].home == group.home, found[0].volumes == group.volumes else {
            throw .changed
        }
        return found[0]
    }

    private mutating func makeStopServicesStep(currentGroups groups: [VolumeGroup]) throws(Failure)
        -> MoveStep
    {
        group = try requireUnchangedGroup(in: groups)
        resumesAfterFailure = true
        return .stop(group)
    }

    private mutating func pollWhetherProgramsExited(_ view: VolumePlacementView, at now: MonotonicTime)
        throws(Failure)
        -> Bool
    {
        guard let home = view.status(of: group.home) else { throw .silentHome }
        if group.memberAssignments(on: home).isEmpty { return true }
        guard view.isAlive(group.home) else { throw .silentHome }
        let timeout: MonotonicTime.Duration = group.members.map(\.spec.stopTimeout).max() ?? .seconds(0)
        let deadline: MonotonicTime = endsBy ?? now + timeout + VolumeMoveController.endingDuration
        endsBy = deadline
        guard now < deadline else { throw .doesNotEnd }
        return false
    }

    /// Returns the step that assigns the services and their volumes to the target host. From here on, a failure doesn't restart
    /// the services on the old host. The assignment may take effect even if its response is lost, and the services would then run
    /// twice.
    private mutating func makeSetHomeStep(currentGroups groups: [VolumeGroup]) throws(Failure) -> MoveStep {
        resumesAfterFailure = false
        guard try requireUnchangedGroup(in: groups).members.allSatisfy(\.isStopped) else { throw .started }
        return .rehome(group)
    }
}

// MARK: - Choosing the target of a move

extension VolumeGroup {
    /// Returns the hosts to which these services may move when their host is drained, best first. Returns nil if one of the
    /// services isn't stopped and allows no instance to be unavailable.
    package func candidateHostsForDrain(in view: VolumePlacementView) -> [String]? {
        guard
            !members.contains(where: {
                !$0.isStopped && $0.spec.placement.budget?.maximumUnavailable(of: 1) == 0
            })
        else { return nil }
        return copyCandidateHosts(in: view.hosts).filter { view.status(of: $0)?.duty == .open }
    }

    /// Returns whether a move to `host` would put a bind mount's data back at its original path. That applies to data that first
    /// came from `host` and isn't at that path now.
    package func wouldReturnBindMountToOrigin(on host: HostStatus) -> Bool {
        mounts.contains { mount in
            mount.role == .data && mount.origin?.host == host.host && mount.origin?.isOptional == false
                && (home != host.host
                    || host.details.lineages?["\(namespace)/\(mount.volume)"]?.location.isEmpty == true)
        }
    }

    /// Returns a workload of another project that uses this group's data by its path on the host `home`. After a move, that
    /// workload would be left with a stale directory.
    package func otherProjectWorkloadUsingData(on home: HostStatus, in specs: [WorkloadSpec]) -> (
        workload: WorkloadName, path: String
    )? {
        let locations: [String] = volumes.compactMap { home.details.lineages?[$0]?.location }.filter {
            !$0.isEmpty
        }
        for spec in specs.sorted(by: { $0.workload < $1.workload })
        where spec.workload.namespace != namespace
            && home.assignments.keys.contains(where: { $0.workload == spec.workload })
        {
            if let path = spec.paths.first(where: {
                $0 != "/" && locations.contains(where: $0.overlaps(path:))
            }) {
                return (spec.workload, path)
            }
        }
        return nil
    }
}
