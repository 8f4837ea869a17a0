// Decides the steps of one move of a group to another host.
//
// Theory of operation
//
//   A move copies while the service runs, stops it, sends the rest, and has the other host turn its copy into the volumes.
//   Only then does an order name the new home. Whatever fails before that, the service goes on where it was. A move to the
//   group's own home only puts the data of its binds back at their paths.

import Identity
import Placement
import Primitives
import Workloads

package struct MoveController {
    package enum Step {
        /// The target checks that it can run the group, and fetches the images.
        case prepare
        case send(isLast: Bool)
        /// The home gets the orders that start the group again, and then the group is stopped (`ServicePause`).
        case stop(VolumeGroup)
        /// The group's programs haven't ended yet.
        case wait
        /// The target turns the copy of the last pass into volumes.
        case adopt
        case returnToOrigin
        /// The group starts again where it was.
        case resume
        case rehome(VolumeGroup)
    }

    package enum Failure: Error {
        /// Another command has given the group another home, or other volumes.
        case changed
        /// Another command has started the group on its former home.
        case started
        case silentHome
        case doesNotEnd
    }

    /// Each pass leaves less for the time in which the service is away, until one is this short.
    private static let shortPass = MonotonicTime.Duration.seconds(1)
    private static let passesMaximum = 4
    /// The wait for the programs' end, beyond their own timeout.
    private static let endingDuration = MonotonicTime.Duration.seconds(30)

    /// The orders from before the stop.
    private var group: VolumeGroup
    private let target: String
    private let returns: Bool
    private var last: (step: Step, since: MonotonicTime)?
    private var passes = 0
    private var endsBy: MonotonicTime?

    /// Whether the group has to be started where it was, should the move fail now.
    package private(set) var resumesAfterFailure = false

    /// - Parameter returns: whether binds that began on the target take the place of their directories there.
    package init(_ group: VolumeGroup, to target: String, returns: Bool) {
        self.group = group
        self.target = target
        self.returns = returns
    }

    /// Call it once the former step has succeeded.
    ///
    /// - Parameter groups: by the orders as they are now.
    /// - Returns: nil once the move is over.
    package mutating func next(_ groups: [VolumeGroup], _ view: VolumeView, at now: MonotonicTime)
        throws(Failure) -> Step?
    {
        let isInPlace: Bool = target == group.home
        let step: Step
        switch last?.step {
        case nil: step = isInPlace ? try stop(among: groups) : .prepare
        case .prepare?: step = .send(isLast: false)
        case .send(isLast: false)?:
            passes += 1
            let isShort: Bool = now - (last?.since ?? now) < MoveController.shortPass
            step =
                isShort || passes == MoveController.passesMaximum
                ? try stop(among: groups) : .send(isLast: false)
        case .wait? where (try? current(among: groups))?.members.allSatisfy(\.isStopped) == false:
            // A later stop would belong to another command, which may start the group again while this move names the new home.
            throw .started
        case .stop?, .wait?:
            step = try !hasEnded(view, at: now) ? .wait : isInPlace ? .returnToOrigin : .send(isLast: true)
        case .send(isLast: true)?: step = .adopt
        case .adopt?: step = returns ? .returnToOrigin : try rehome(among: groups)
        case .returnToOrigin?: step = isInPlace ? .resume : try rehome(among: groups)
        case .resume?, .rehome?: return nil
        }
        last = (step, now)
        return step
    }

    private func current(among groups: [VolumeGroup]) throws(Failure) -> VolumeGroup {
        let found: [VolumeGroup] = groups.filter { $0.volumes.contains(group.volumes[0]) }
        guard found.count == 1, found[0].home == group.home, found[0].volumes == group.volumes else {
            throw .changed
        }
        return found[0]
    }

    private mutating func stop(among groups: [VolumeGroup]) throws(Failure) -> Step {
        group = try current(among: groups)
        resumesAfterFailure = true
        return .stop(group)
    }

    private mutating func hasEnded(_ view: VolumeView, at now: MonotonicTime) throws(Failure) -> Bool {
        guard let home = view.status(of: group.home) else { throw .silentHome }
        if group.claims(on: home).isEmpty { return true }
        guard view.isAlive(group.home) else { throw .silentHome }
        let timeout: MonotonicTime.Duration = group.members.map(\.spec.stopTimeout).max() ?? .seconds(0)
        let deadline: MonotonicTime = endsBy ?? now + timeout + MoveController.endingDuration
        endsBy = deadline
        guard now < deadline else { throw .doesNotEnd }
        return false
    }

    /// A start on the former home could be a second writer from here on, since an order may arrive without its answer.
    private mutating func rehome(among groups: [VolumeGroup]) throws(Failure) -> Step {
        resumesAfterFailure = false
        guard try current(among: groups).members.allSatisfy(\.isStopped) else { throw .started }
        return .rehome(group)
    }
}

// MARK: - Where a group may move

extension VolumeGroup {
    /// The hosts that a drain tries, the best first; nil where a disruption budget allows no missing instance.
    package func drainTargets(_ view: VolumeView) -> [String]? {
        guard !members.contains(where: { !$0.isStopped && $0.spec.placement.budget?.spared(of: 1) == 0 })
        else { return nil }
        return candidates(among: view.hosts).filter { view.status(of: $0)?.duty == .open }
    }

    /// Whether the host is the origin of a bind whose data doesn't lie at its path.
    package func isReturn(to host: HostStatus) -> Bool {
        mounts.contains { mount in
            mount.role == .data && mount.origin?.host == host.host && mount.origin?.isOptional == false
                && (home != host.host
                    || host.details.lineages?["\(namespace)/\(mount.volume)"]?.location.isEmpty == true)
        }
    }

    /// A workload of another project that sees the group's data on its home, and would go on with a stale directory.
    package func otherUser(on home: HostStatus, among specs: [WorkloadSpec]) -> (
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
