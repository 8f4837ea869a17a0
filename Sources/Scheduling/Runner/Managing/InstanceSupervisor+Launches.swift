// The state of this host's instances, as their placer is told of it.

import Identity
import Orders
import Placement
import Primitives
import Workloads

extension InstanceSupervisor {
    struct Launches {
        var all: [Slot: HostPlacer.Launch] = [:]
        /// When a launch's state next changes by time alone.
        var next: MonotonicTime?
    }

    /// - Parameters:
    ///   - reloading: slots whose sidecars have yet to confirm a new config.
    ///   - recording: workloads whose volumes are still being examined.
    func launches(
        in scope: OrderScope, reloading: Set<Slot> = [], recording: Set<WorkloadName> = [],
        at now: MonotonicTime
    ) -> Launches {
        var launches = Launches()
        // A change is over once the predecessor has ended.
        let unsettled = reloading.union(kept.values.filter(\.isPredecessor).map { Slot($0.slot.workload) })
        for entry in kept.values where entry.placement.scope == scope && !entry.isExtra {
            var launch = HostPlacer.Launch(
                epoch: entry.placement.epoch, version: entry.placement.version, standing: .starting)
            switch entry.phase {
            case .running(let process, let since):
                let next = describe(running: entry, begun: begun[process], since: since, &launch, at: now)
                launches.next = .earlier(launches.next, next)
                if unsettled.contains(entry.slot) { launch.signs?.remove(.settled) }
            case .ending where !entry.isWanted: launch.standing = .ending
            case .ending: launch.signs = entry.endsUnhealthy == nil ? [] : .unhealthy
            // Files that a person removes right after `mesh stop` mustn't count as removed by the program.
            case .idle where !entry.isWanted && recording.contains(entry.slot.workload):
                launch.standing = .ending
            // A stopped instance is kept for display, and for its changes to its image's files.
            case .idle where !entry.isWanted: continue
            case .idle(let due): describe(idle: entry, startsAgain: due != nil, &launch)
            }
            launches.all[entry.slot] = launch
        }
        return launches
    }

    /// - Returns: when to look again.
    private func describe(
        running entry: Kept, begun: MonotonicTime?, since: MonotonicTime, _ launch: inout HostPlacer.Launch,
        at now: MonotonicTime
    ) -> MonotonicTime? {
        let health = entry.standing?.state
        var signs: InstanceFlags = health == .unhealthy ? .unhealthy : []
        if entry.spec.runsAtMostOnce, entry.placement.scope == .domain,
            entry.spec.placement.count != .eachHost
        {
            signs.insert(.once)
        }
        defer { launch.signs = signs }
        guard let begun else {
            // Nothing tells the runner of a program's start.
            return now + (now - since < .seconds(2) ? .milliseconds(10) : Limits.startedDuration)
        }
        let settled = begun + Limits.startedDuration
        let proved = begun + Limits.provingDuration
        let isChecked = health != nil || entry.spec.readiness != nil
        signs.insert(.started)
        if health == .healthy { signs.insert(.healthy) }
        if settled <= now { signs.insert(.settled) }
        if entry.isReady, health ?? .healthy == .healthy, isChecked || settled <= now {
            signs.formUnion(.ready)
            launch.standing = .ready
            launch.isOnTrial =
                !isChecked && !IdentityPattern.meshOwn.matches(entry.slot.workload) && now < proved
        }
        return settled > now ? settled : launch.isOnTrial ? proved : nil
    }

    private func describe(idle entry: Kept, startsAgain: Bool, _ launch: inout HostPlacer.Launch) {
        let text = entry.lastEnd?.text ?? ""
        guard !startsAgain else {
            launch.signs = entry.failures > 0 ? .ended : []
            // A job with counted tries has them here, since another host would fail in the same way.
            if entry.failures >= Limits.failuresBeforeMove,
                entry.spec.job.retries == nil || entry.lastEnd?.isOfProgram != true
            {
                launch.standing = .failing(text)
            }
            return
        }
        let isClean = entry.lastEnd?.isClean ?? true
        var signs: InstanceFlags = isClean ? [.started, .settled] : .ended
        if case .exited(code: 0, _)? = entry.lastEnd { signs.insert(.succeeded) }
        if entry.spec.schedule.isSet {
            // A workload that waits for its scheduled time counts as ready.
            signs.formUnion(.ready)
            launch.standing = .ready
        } else {
            launch.standing = isClean ? .completed : .failing(text)
            if !isClean, entry.lastEnd?.isOfProgram == true { signs.insert(.failed) }
        }
        launch.signs = signs
    }
}

extension Limits {
    /// A program that still runs after this time has started well.
    package static let startedDuration = MonotonicTime.Duration.milliseconds(200)
    /// After this time a program counts as started even if it has hardly had a processor.
    static let undecidedStartMaximum: MonotonicTime.Duration = .seconds(30)
    /// A new version whose program has run for so long has proved itself, where no check says so earlier.
    package static let provingDuration = MonotonicTime.Duration.seconds(5)
    /// After this many ends in a row, another host tries the program, if there is one.
    static let failuresBeforeMove = 3
}
