// Decides the steps of moving a volume group to another host.
//
// Theory of operation
//
//   A move copies the data while the service runs, stops the service, and sends the remaining changes. The target host then turns
//   its copy into the volumes. Only then does a deployment order name the new home host. If an earlier step fails, the service
//   resumes on its old host. If the target is already the home host, the move only puts the data of the group's bind mounts back
//   at the original paths.

import Identity
import Placement
import Primitives
import Workloads

package struct VolumeMoveController {
    package enum MoveStep {
        /// The target checks that it can run the group, and fetches the images.
        case prepare
        case send(isLast: Bool)
        /// Give the home host the deployment orders that would restart the group, and then stop the group (see `TemporaryServiceStop`).
        case stop(VolumeGroup)
        /// Wait, because the group's programs haven't exited yet.
        case wait
        /// The target host turns the copy that it received in the final pass into volumes.
        case adopt
        case returnToOrigin
        /// The group is restarted on its current home host.
        case resume
        case rehome(VolumeGroup)
    }

    package enum Failure: Error {
        /// Another command has changed the group's home host or volumes.
        case changed
        /// Another command has started the group on its old home host.
        case started
        case silentHome
        case doesNotEnd
    }

    /// Copy passes are repeated until one takes less than this, because each pass leaves less to copy while the service is stopped.
    private static let shortPass = MonotonicTime.Duration.seconds(1)
    private static let passesMaximum = 4
    /// How long to wait for the programs to exit, in addition to their own stop timeout.
    private static let endingDuration = MonotonicTime.Duration.seconds(30)

    /// The group being moved, with the deployment orders that it had before the move stopped it.
    private var group: VolumeGroup
    private let target: String
    private let returns: Bool
    private var last: (step: MoveStep, since: MonotonicTime)?
    private var passes = 0
    private var endsBy: MonotonicTime?

    /// Whether the group must be restarted on its old host if the move fails now.
    package private(set) var resumesAfterFailure = false

    /// - Parameter returns: whether the data of bind mounts that originated on the target host is moved back to its original
    ///   paths, replacing the directories there.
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
            // Abort, because another command has restarted the group. If the group stopped again later, the other command would
            // have stopped it, and could restart it while this move sets the new home host.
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

    /// Returns the step that sets the new home host. From here on, a failure doesn't resume the group on the old host. The new
    /// order may take effect even if its response is lost, and the group would then run twice.
    private mutating func makeSetHomeStep(currentGroups groups: [VolumeGroup]) throws(Failure) -> MoveStep {
        resumesAfterFailure = false
        guard try requireUnchangedGroup(in: groups).members.allSatisfy(\.isStopped) else { throw .started }
        return .rehome(group)
    }
}

// MARK: - Choosing the target of a move

extension VolumeGroup {
    /// Returns the hosts to which a drain may move this group, best first. Returns nil if a member's disruption budget allows no
    /// instance to be unavailable.
    package func candidateHostsForDrain(in view: VolumePlacementView) -> [String]? {
        guard
            !members.contains(where: {
                !$0.isStopped && $0.spec.placement.budget?.maximumUnavailable(of: 1) == 0
            })
        else { return nil }
        return copyCandidateHosts(in: view.hosts).filter { view.status(of: $0)?.duty == .open }
    }

    /// Returns whether a bind mount's data originated on `host` and isn't currently at its original path there.
    package func wouldReturnBindMountToOrigin(on host: HostStatus) -> Bool {
        mounts.contains { mount in
            mount.role == .data && mount.origin?.host == host.host && mount.origin?.isOptional == false
                && (home != host.host
                    || host.details.lineages?["\(namespace)/\(mount.volume)"]?.location.isEmpty == true)
        }
    }

    /// Returns a workload of another project that accesses the group's data on its home host, and would be left with a stale
    /// directory after a move.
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
