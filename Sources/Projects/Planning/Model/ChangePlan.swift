// The planner's result: the operations that the executor runs, and that `mesh apply --diff` prints.

import AgentLogic
import Identity
import Orders
import Primitives
import Workloads

package struct ChangePlan {
    package internal(set) var operations: [PlannedOperation] = []
    /// Lines for standard error.
    package internal(set) var notes: [String] = []
    /// Workloads of other projects that get links to this one.
    package internal(set) var linked: [WorkloadName] = []
    /// False if planning again after another command's change could delete data or undo that change.
    package internal(set) var mayRepeat: Bool = true

    /// The operations, with the conditional ones in their places.
    package var flattened: [PlannedOperation] {
        operations.flatMap { operation -> [PlannedOperation] in
            guard case .unlessFailed(_, _, let inner) = operation else { return [operation] }
            return inner
        }
    }
}

package indirect enum PlannedOperation {
    /// The earlier operations have changed the facts. The operations after this one are a prediction, and aren't run.
    case planAgain
    case joinDomain
    case project(ProjectOperation)
    case makeDirectory(String)
    /// Keeps a backup key for the volumes, and tells the user the notice.
    case storeKey(String, volumes: [String], notice: String?)
    case storeDirectory(String, digest: String)
    /// Sends archives, by their digests, to the hosts that may run their workloads, or to the managers.
    case offerFiles([String: [WorkloadName]], isForManagers: Bool)
    /// Writes the user's edits of a bind's directory into its volume.
    case deliverEdits(MovedBind)
    /// The runner takes all of these orders, or none.
    case place([PlannedOrder], OrderScope)
    /// Sets a host's duty and labels.
    case placeHost(String, duty: String, labels: [String: String], OrderScope)
    case restartInstance(Slot)
    /// Accepts the blocked volumes of a workload's group as they are.
    case acceptVolumes(of: WorkloadName, OrderScope, notice: String)
    case awaitState(AwaitedState)
    /// Waits until no living host runs the workloads, and their ports are closed.
    case awaitEnd([WorkloadName], OrderScope)
    /// Reports the end of a workload, or fails if a host that doesn't answer may still run it.
    case confirmEnd(WorkloadName, OrderScope, report: String, isRemark: Bool = false)
    case endRuns([OneOffRun], timeout: MonotonicTime.Duration)
    case awaitNeed(Need, OrderScope)
    /// The host is nil for this one.
    case discardData(DataDiscard, host: String?)
    /// Waits until no host's status lists these volumes.
    case awaitDiscard([String])
    /// Removes the archives that only these replaced specs have named.
    case sweepArchives([WorkloadSpec])
    /// Removes the secrets, archives and logins of removed workloads.
    case removeFiles([WorkloadSpec])
    case report(WorkloadName, String)
    case fail(WorkloadName, String, fix: String)
    /// A line for standard error.
    case remark(String)
    /// Runs the operations unless one of these workloads has failed, or any if the list is nil. The subject fails in that case.
    case unlessFailed([WorkloadName]?, subject: WorkloadName?, [PlannedOperation])
}

/// An operation that needs the command's files or its terminal.
package indirect enum ProjectOperation {
    /// Moves the files that were sent by ssh into their place.
    case installFiles
    case invite(hosts: Int)
    case stopDocker(MoveInPlan)
    case copyFromDocker(MoveInPlan)
    /// Writes the secrets and configs of the workloads.
    case writeFiles([WorkloadName])
    /// Keeps the applied files for `mesh config export`, and the logins for `update:`.
    case keepSources
    case awaitSites([WorkloadName])
    case setAlerts
    /// Removes volumes, which are given as `NAMESPACE/NAME`.
    case removeData([String])
    case runOnce(PlannedRun)
}

package struct PlannedOrder {
    /// The order that `mesh rollback` returns to afterwards.
    package enum Former {
        /// The replaced order, if the spec changes.
        case replaced
        /// The hosts put this order in force by themselves if the new version fails.
        case fallback(PlacementOrder.Subject)
        /// The one that was the former order before.
        case unchanged
        case earlier(PlacementOrder.Subject, issuedAt: WallTime)
    }

    package let name: WorkloadName
    package internal(set) var subject: PlacementOrder.Subject
    package internal(set) var former: Former = .replaced
    /// The order that the planner saw. The runner refuses the batch if another one holds.
    package internal(set) var expected: PlacementOrder.Subject?
    package let cause: String
    /// See `PlacementOrder`.
    package internal(set) var stopTimeout: MonotonicTime.Duration?
    package internal(set) var isUnstarted: Bool = false
    package internal(set) var restartsInPlace: Bool = false

    init(_ name: WorkloadName, _ subject: PlacementOrder.Subject, because cause: String) {
        self.name = name
        self.subject = subject
        self.cause = cause
    }
}

/// A wait until a workload runs by its order, and the report of the result.
package struct AwaitedState {
    package enum Reason {
        /// `isSame`: the order says the same as before, and its program should be running.
        case applied(SpecChange, isSame: Bool)
        case restarted
        case rolledBack
        /// The workload belongs to another project, so nothing is reported.
        case linked
    }

    /// How an end of the program counts.
    package enum ExitRule {
        case failsUnlessClean
        /// The program only has to be executed.
        case ignored
        case fails
    }

    package let name: WorkloadName
    package let scope: OrderScope
    package let reason: Reason
    /// Nil for the version that holds when the wait starts.
    package internal(set) var version: UInt64?
    /// Whether one instance has to show that the new version works.
    package internal(set) var isChange: Bool = false
    package internal(set) var awaitsHealth: Bool = false
    package internal(set) var exitRule: ExitRule = .failsUnlessClean
    /// Whether the order has a fallback, which a later order ends once the version works.
    package internal(set) var endsFallback: Bool = false
    /// Whether a replaced directory is accepted if no host has anything to compare it with.
    package internal(set) var acceptsOnlyInstance: Bool = false
    /// Whether the workload starts for the first time since it was created.
    package internal(set) var isFirstStart: Bool = false
    /// The directories of a new workload's binds that the user has removed, or that never existed.
    package internal(set) var newDirectories: [String] = []
    /// Whether a bind gets edits or differs from the user's directory, so that "nothing changed" would mislead.
    package internal(set) var hasOtherFiles: Bool = false
    /// The workloads that may get another home if theirs refuses them; empty if this one may not.
    package internal(set) var movable: Set<WorkloadName> = []

    init(_ name: WorkloadName, _ scope: OrderScope, _ reason: Reason) {
        self.name = name
        self.scope = scope
        self.reason = reason
    }

    /// - Parameter others: the specs that the same command starts.
    mutating func follow(_ options: LifecycleOptions, for spec: WorkloadSpec, among others: [WorkloadSpec]) {
        awaitsHealth = awaitsHealth || options.awaitsHealth
        guard options.followsCompose else { return }
        guard options.awaitsHealth else {
            // A rollout still has to show that the new version works, since the former one comes back otherwise.
            if !endsFallback { (exitRule, awaitsHealth, isChange) = (.ignored, false, false) }
            return
        }
        let isAwaited: Bool = others.contains {
            $0.needs.contains(Need(workload: name, condition: .completed))
        }
        if !isAwaited, !spec.schedule.isSet { exitRule = .fails }
    }

    /// The line of `mesh apply --diff`; nil for a wait that isn't about an applied workload.
    package var preview: String? {
        guard case .applied(let change, let isSame) = reason else { return nil }
        if scope == .domain, change.needsStart, change != .new {
            return "would be updated, one instance at a time"
        }
        return change == .none && !isSame ? SpecChange.new.plan : change.plan
    }
}
