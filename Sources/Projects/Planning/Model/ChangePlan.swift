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
    /// Sends file archives to the hosts that may run the workloads that use them. The keys are the archives' digests. With
    /// `isForManagers`, sends the archives only to one host that may deploy those workloads.
    case offerFiles([String: [WorkloadName]], isForManagers: Bool)
    /// Copies the user's edits in a bind-mounted directory to the volume that now holds that directory's data.
    case deliverEdits(BindMountWithDataElsewhere)
    /// Submits a batch of deployment changes to this host's runner process, which accepts all of them or none. A runner of an
    /// earlier release gets the changes one at a time.
    case place([PlannedDeploymentOrder], DeploymentOrderScope)
    /// Sets a host's scheduling status (`duty`) and labels.
    case placeHost(String, duty: String, labels: [String: String], DeploymentOrderScope)
    case restartInstance(Slot)
    /// Treats the current content of a workload's volumes as valid, so that programs may start on them again. Includes the
    /// volumes that are copied and moved together with them.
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
    /// Waits for a few seconds at most, until no live host's status lists these volumes.
    case awaitDiscard([String])
    /// Removes the file archives that these replaced workload configs used, except the archives that another config still refers to.
    case sweepArchives([WorkloadSpec])
    /// Removes the secrets, file archives and registry logins of workloads that have been removed.
    case removeFiles([WorkloadSpec])
    case report(WorkloadName, OutcomeText)
    case fail(WorkloadName, String, fix: String)
    /// Prints a message to standard error.
    case remark(String)
    /// Runs the nested operations unless one of the listed workloads has failed. A nil list stands for all workloads. If one has
    /// failed, `subject` is reported as failed instead.
    case unlessFailed([WorkloadName]?, subject: WorkloadName?, [PlannedOperation])
}

/// An operation that needs the project files that the `mesh` command has read, or the user's terminal.
package indirect enum ProjectOperation {
    /// Moves the files received over ssh from the staging directory to their permanent location.
    case installFiles
    case invite(hosts: Int)
    case stopDocker(DockerMigrationPlan)
    case copyFromDocker(DockerMigrationPlan)
    /// Writes the secrets and configs of the workloads.
    case writeFiles([WorkloadName])
    /// Stores the applied files for `mesh config export`. Also stores the registry logins that the `update:` setting needs.
    case keepSources
    case awaitSites([WorkloadName])
    case setAlerts
    /// Removes volumes, which are given as `NAMESPACE/NAME`.
    case removeData([String])
    case runOnce(PlannedRun)
}

package struct PlannedDeploymentOrder {
    /// Selects the earlier deployment that a later `mesh rollback` returns to.
    package enum RollbackTargetChoice {
        /// If the workload's config changes, a rollback returns to the deployment that is being replaced.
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
    /// The workload's deployment at the time when the plan was made. If the deployment has changed since, the runner rejects all
    /// changes that are submitted together with this one.
    package internal(set) var expected: PlacementOrder.DeploymentAction?
    package let cause: String
    /// How long the program is given to stop, overriding the timeout in the workload's config. See `PlacementOrder`.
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
        /// The command waits because the workload was applied. `isSame` is true if the deployment is unchanged and the program
        /// should already be running.
        case applied(SpecChange, isSame: Bool)
        case restarted
        case rolledBack
        /// The workload isn't being applied, and only gained access rules for workloads that share its networks. The result isn't
        /// reported.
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
    /// Whether the deployment names a version that the hosts restore if the new version fails. Once the new version works, the
    /// command deploys again to remove that fallback.
    package internal(set) var endsFallback: Bool = false
    /// Whether the workload may start on a volume directory that was replaced, even if no host has a copy of the volume to
    /// compare it with. The directory's current content then counts as valid.
    package internal(set) var acceptsOnlyInstance: Bool = false
    /// Whether the workload starts for the first time since it was created.
    package internal(set) var isFirstStart: Bool = false
    /// The bind-mounted directories inside a new workload's project that are missing, because they never existed or the user has
    /// removed them. If the workload was created but not started, empty directories count too.
    package internal(set) var newDirectories: [String] = []
    /// Whether a bind mount's data is about to receive the user's edits, or differs from the user's directory. Reporting "nothing
    /// changed" would then be misleading.
    package internal(set) var hasOtherFiles: Bool = false
    /// The workloads whose data may be placed on another host if the chosen host rejects them. Empty if the workload that is
    /// being waited for can't change hosts.
    package internal(set) var movable: Set<WorkloadName> = []

    init(_ name: WorkloadName, _ scope: DeploymentOrderScope, _ reason: WaitCause) {
        self.name = name
        self.scope = scope
        self.reason = reason
    }

    /// Configures how to wait for the workload's start, from the command's options.
    ///
    /// - Parameter others: the workloads that may depend on this one. If one of them waits for this workload to complete, a clean
    ///   exit of this workload isn't a failure.
    mutating func configureWait(
        from options: LifecycleOptions, for spec: WorkloadSpec, possibleDependents others: [WorkloadSpec]
    ) {
        awaitsHealth = awaitsHealth || options.awaitsHealth
        guard options.followsCompose else { return }
        guard options.awaitsHealth else {
            // If the deployment rolls back automatically, still wait for the new version to work. Without that wait, the rollback
            // would stay armed, and the previous version would be restored.
            if !endsFallback { (exitRule, awaitsHealth, isChange) = (.ignored, false, false) }
            return
        }
        let isAwaited: Bool = others.contains {
            $0.needs.contains(StartDependency(workload: name, condition: .completed))
        }
        if !isAwaited, !spec.schedule.isSet { exitRule = .fails }
    }

    /// The line that `mesh apply --diff` prints for the workload. Nil if the wait has another cause than an apply, such as a restart.
    package var preview: String? {
        guard case .applied(let change, let isSame) = reason else { return nil }
        if scope == .domain, change.needsStart, change != .new {
            return "would be updated, one instance at a time"
        }
        return change == .none && !isSame ? SpecChange.new.previewText : change.previewText
    }
}
