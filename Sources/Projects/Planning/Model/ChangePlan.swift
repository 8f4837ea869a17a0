// The planner's result: the operations that the executor runs, and that `mesh apply --diff` prints.

import AgentLogic
import Identity
import Orders
import Primitives
import Workloads

package struct ChangePlan {
    package internal(set) var operations: [PlannedOperation] = []
    /// Messages to print to standard error.
    package internal(set) var notes: [String] = []
    /// The workloads of other projects that gain network links to this project.
    package internal(set) var linked: [WorkloadName] = []
    /// Whether the command may plan again and retry after a conflict with another command's change. False if a retry could delete
    /// data or undo that change.
    package internal(set) var mayRepeat: Bool = true

    /// The operations, with each `unlessFailed` replaced by the operations that it contains.
    package var flattened: [PlannedOperation] {
        operations.flatMap { operation -> [PlannedOperation] in
            guard case .unlessFailed(_, _, let inner) = operation else { return [operation] }
            return inner
        }
    }
}

package indirect enum PlannedOperation {
    /// Requests a new plan, because the preceding operations have changed the state that this plan was based on. The operations
    /// after this one are only a prediction, and aren't run.
    case planAgain
    case joinDomain
    case project(ProjectOperation)
    case makeDirectory(String)
    /// Stores a backup key for the volumes, and prints the notice.
    case storeKey(String, volumes: [String], notice: String?)
    case storeDirectory(String, digest: String)
    /// Sends archives, by their digests, to the hosts that may run their workloads, or to the managers.
    case offerFiles([String: [WorkloadName]], isForManagers: Bool)
    /// Writes the user's edits in a bind mount's directory to the volume that backs the mount.
    case deliverEdits(BindMountWithDataElsewhere)
    /// Submits deployment orders to the runner, which accepts all of them or none.
    case place([PlannedDeploymentOrder], DeploymentOrderScope)
    /// Sets a host's scheduling status (`duty`) and labels.
    case placeHost(String, duty: String, labels: [String: String], DeploymentOrderScope)
    case restartInstance(Slot)
    /// Unblocks the volumes of a workload's group, accepting their current content.
    case acceptVolumes(of: WorkloadName, DeploymentOrderScope, notice: String)
    case awaitState(WorkloadStartWait)
    /// Waits until no live host runs the workloads, and their ports are closed.
    case awaitEnd([WorkloadName], DeploymentOrderScope)
    /// Reports that a workload has stopped, or fails if an unreachable host may still be running it.
    case confirmEnd(WorkloadName, DeploymentOrderScope, report: OutcomeText, isRemark: Bool = false)
    case endRuns([OneOffRun], timeout: MonotonicTime.Duration)
    case awaitNeed(StartDependency, DeploymentOrderScope)
    /// Discards data on `host`, or on this host if `host` is nil.
    case discardData(ServiceDataDiscardRequest, host: String?)
    /// Waits until no host's status lists these volumes.
    case awaitDiscard([String])
    /// Removes the file archives of these replaced specs, except the archives that another spec refers to.
    case sweepArchives([WorkloadSpec])
    /// Removes the secrets, archives and logins of removed workloads.
    case removeFiles([WorkloadSpec])
    case report(WorkloadName, OutcomeText)
    case fail(WorkloadName, String, fix: String)
    /// Prints a message to standard error.
    case remark(String)
    /// Runs the operations unless one of the listed workloads has failed (any workload, if the list is nil). In that case
    /// `subject` is reported as failed.
    case unlessFailed([WorkloadName]?, subject: WorkloadName?, [PlannedOperation])
}

/// An operation that needs the command's files or its terminal.
package indirect enum ProjectOperation {
    /// Moves the files received over ssh from the staging directory to their permanent location.
    case installFiles
    case invite(hosts: Int)
    case stopDocker(DockerMigrationPlan)
    case copyFromDocker(DockerMigrationPlan)
    /// Writes the secrets and configs of the workloads.
    case writeFiles([WorkloadName])
    /// Stores the applied files for `mesh config export`, and the registry logins for `update:`.
    case keepSources
    case awaitSites([WorkloadName])
    case setAlerts
    /// Removes volumes, which are given as `NAMESPACE/NAME`.
    case removeData([String])
    case runOnce(PlannedRun)
}

package struct PlannedDeploymentOrder {
    /// Selects the deployment order that a later `mesh rollback` returns to.
    package enum RollbackTargetChoice {
        /// If the spec changes, the deployment order being replaced becomes the rollback target.
        case replaced
        /// The hosts restore the given deployment order automatically if the new version fails.
        case fallback(PlacementOrder.DeploymentAction)
        /// Keep the existing rollback target.
        case unchanged
        case earlier(PlacementOrder.DeploymentAction, issuedAt: WallTime)
    }

    package let name: WorkloadName
    package internal(set) var subject: PlacementOrder.DeploymentAction
    package internal(set) var former: RollbackTargetChoice = .replaced
    /// The deployment order that the planner saw. The runner rejects the batch if a different order is current.
    package internal(set) var expected: PlacementOrder.DeploymentAction?
    package let cause: String
    /// A stop timeout that overrides the workload's own. See `PlacementOrder`.
    package internal(set) var stopTimeout: MonotonicTime.Duration?
    package internal(set) var isUnstarted: Bool = false
    package internal(set) var restartsInPlace: Bool = false

    init(_ name: WorkloadName, _ subject: PlacementOrder.DeploymentAction, because cause: String) {
        self.name = name
        self.subject = subject
        self.cause = cause
    }
}

/// Describes a wait until a workload runs as its deployment order specifies, and how the result is reported.
package struct WorkloadStartWait {
    package enum WaitCause {
        /// The wait follows an apply of the workload. `isSame` is true if the deployment order is unchanged and the program
        /// should already be running.
        case applied(SpecChange, isSame: Bool)
        case restarted
        case rolledBack
        /// The workload belongs to another project and only gained network links, so nothing is reported.
        case linked
    }

    /// How an exit of the program affects the result of the wait.
    package enum ProgramExitHandling {
        case failsUnlessClean
        /// An exit is ignored: the wait succeeds once the program has been executed.
        case ignored
        case fails
    }

    package let name: WorkloadName
    package let scope: DeploymentOrderScope
    package let reason: WaitCause
    /// The version to wait for, or nil for the version that is current when the wait starts.
    package internal(set) var version: UInt64?
    /// Whether this is an update, in which case the wait requires an instance of the new version to work.
    package internal(set) var isChange: Bool = false
    package internal(set) var awaitsHealth: Bool = false
    package internal(set) var exitRule: ProgramExitHandling = .failsUnlessClean
    /// Whether the deployment order names a version to fall back to. Once the new version works, a second deployment order
    /// removes that fallback.
    package internal(set) var endsFallback: Bool = false
    /// Whether to accept a volume directory that was replaced, and unblock the volume, if no host has a copy to compare the
    /// directory with.
    package internal(set) var acceptsOnlyInstance: Bool = false
    /// Whether the workload starts for the first time since it was created.
    package internal(set) var isFirstStart: Bool = false
    /// For a new workload, the bind mount directories that never existed or that the user has removed.
    package internal(set) var newDirectories: [String] = []
    /// Whether a bind mount's data is about to receive the user's edits, or differs from the user's directory. Reporting "nothing
    /// changed" would then be misleading.
    package internal(set) var hasOtherFiles: Bool = false
    /// The workloads that may be given another home host if their current home host rejects them. Empty if the awaited workload's
    /// home host is fixed.
    package internal(set) var movable: Set<WorkloadName> = []

    init(_ name: WorkloadName, _ scope: DeploymentOrderScope, _ reason: WaitCause) {
        self.name = name
        self.scope = scope
        self.reason = reason
    }

    /// Configures the wait from the command's options.
    ///
    /// - Parameter others: the specs of possible dependents. If one of them waits for this workload to complete, a clean exit of
    ///   this workload isn't a failure.
    mutating func configureWait(
        from options: LifecycleOptions, for spec: WorkloadSpec, possibleDependents others: [WorkloadSpec]
    ) {
        awaitsHealth = awaitsHealth || options.awaitsHealth
        guard options.followsCompose else { return }
        guard options.awaitsHealth else {
            // If the deployment has a fallback version, still wait for the new version to work. Without that wait, the previous
            // version would be restored.
            if !endsFallback { (exitRule, awaitsHealth, isChange) = (.ignored, false, false) }
            return
        }
        let isAwaited: Bool = others.contains {
            $0.needs.contains(StartDependency(workload: name, condition: .completed))
        }
        if !isAwaited, !spec.schedule.isSet { exitRule = .fails }
    }

    /// The line that `mesh apply --diff` prints, or nil if the wait isn't for an applied workload.
    package var preview: String? {
        guard case .applied(let change, let isSame) = reason else { return nil }
        if scope == .domain, change.needsStart, change != .new {
            return "would be updated, one instance at a time"
        }
        return change == .none && !isSame ? SpecChange.new.previewText : change.previewText
    }
}
