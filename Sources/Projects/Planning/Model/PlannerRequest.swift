// A command's request to the planner. The request describes the desired result, and is built after the command has read its files
// and resolved the workload names.

import Applications
import Identity
import Orders
import Primitives
import Workloads

package indirect enum PlannerRequest {
    /// Deploys a project, for `mesh apply` and `mesh up`.
    case apply(ResolvedProject, ApplyOptions)
    /// Redeploys these workloads with newer images, by updating their current deployment orders.
    case update([WorkloadSpec], DeploymentOrderScope)
    /// Moves the workloads that are deployed on this host alone into the domain.
    case share
    /// Chooses another host to store the volumes of a group of new workloads, because the hosts in `refused` have rejected the group.
    case rehome(WorkloadName, movable: Set<WorkloadName>, refused: Set<String>)
    /// Retries a failed start. Applies if mesh blocked the workload's volumes because the user had emptied or replaced their
    /// directories.
    case reset(WorkloadStartWait)
    /// Starts the services that were stopped or have crashed. A job that has exited, but wasn't stopped, runs again only if it is
    /// in `named`.
    case start([WorkloadName], named: Set<WorkloadName>, LifecycleOptions = LifecycleOptions())
    case change(LifecycleAction, WorkloadSelection, LifecycleOptions = LifecycleOptions())
    /// Removes the listed services that exist, and then the volumes, which are given as `NAMESPACE/NAME`.
    case down([WorkloadName], volumes: [String], LifecycleOptions = LifecycleOptions())
    /// Removes the listed services that exist, and discards their data on all hosts.
    case discard([WorkloadName], RemovedServiceData, LifecycleOptions)
    case run(OneOffRunRequest)
}

package enum LifecycleAction: String, Sendable, CaseIterable {
    case stop, restart, remove, rollback
}

package struct LifecycleOptions {
    /// Overrides the services' stop timeouts for this command. Zero kills all of them at the same time.
    package var stopTimeout: MonotonicTime.Duration?
    /// Whether to wait until each program is healthy. For workloads in a domain, a command without `followsCompose` waits anyway.
    package var awaitsHealth: Bool = false
    /// Whether to follow docker compose's rules: finished jobs run again, and a start normally succeeds as soon as the program
    /// has been executed.
    package var followsCompose: Bool = false
    /// If set, `down` also stops the one-off runs (`mesh run`) in this namespace.
    package var endsRunsIn: String?
    /// The directory of the compose file that the command has read. `DeployedFileRefresher` uses it to update a restarted
    /// workload's embedded files.
    package var checkout: String?

    package init() {}
}

package struct WorkloadSelection {
    /// The workloads selected by each command-line argument. A file or a pattern may select several.
    package var groups: [[WorkloadName]]
    /// The single instances selected by arguments such as `shop/web.2`.
    package var instances: [Slot] = []
    /// If set, only the deployment orders of this scope (this host alone, or the whole domain) are changed.
    package var scope: DeploymentOrderScope?

    package init(groups: [[WorkloadName]]) { self.groups = groups }

    package init(_ names: [WorkloadName], in scope: DeploymentOrderScope? = nil) {
        groups = names.map { [$0] }
        self.scope = scope
    }
}

/// The workloads defined in the files that a command has read, with their images resolved and their mounts classified.
package struct ResolvedProject {
    package var workloads: [WorkloadToApply]
    /// The bind mounts that were already deployed, and whose paths now lie inside another bind mount. Maps the name of the volume
    /// that stores each inner mount to the path of the outer mount.
    package var absorbed: [String: String] = [:]
    /// The project's deployed services that are no longer in its files.
    package var departed: [WorkloadName] = []
    /// The deployed services of this project that may come from another compose file, which this command didn't read.
    package var ofOtherFiles: Set<WorkloadName> = []
    /// Workloads of other projects that share a network with this one.
    package var neighbours: [WorkloadName] = []
    /// The directories inside the project that docker would create for each workload's bind mounts.
    package var bindDirectories: [WorkloadName: [String]] = [:]
    package var hasAlerts: Bool = false
    /// Whether the project's files were received over ssh, and are still in the temporary directory where they arrived.
    package var isStaged: Bool = false
    /// Whether this host received the project's files from a client over ssh.
    package var isReceived: Bool = false

    package init(_ workloads: [WorkloadToApply]) { self.workloads = workloads }
}

package struct ApplyOptions {
    /// The workloads to apply; nil for all.
    package var selection: Set<WorkloadName>?
    package var lifecycle = LifecycleOptions()
    package var removesOrphans: Bool = false
    /// The workloads to recreate with fresh files from their images, even if nothing has changed.
    package var recreated: Set<WorkloadName> = []
    /// Whether existing workloads keep their specs, apart from the number of instances and the dependencies.
    package var keepsExisting: Bool = false
    /// If false, new and changed workloads stay stopped.
    package var starts: Bool = true
    /// Whether a workload may start without dependencies that are neither selected nor already met.
    package var ignoresMissingNeeds: Bool = false
    /// For each workload, the dependencies whose replacement also restarts that workload.
    package var follows: [WorkloadName: [WorkloadName]] = [:]
    /// Additional dependency conditions that must be met before the command returns.
    package var awaitedNeeds: [StartDependency] = []
    /// The number of hosts to invite to the domain before deploying.
    package var invitations: Int = 0
    /// The same project in docker, if its data is to be moved to mesh before deploying.
    package var docker: ComposeProjectToImport?

    package init() {}
}

package struct OneOffRunRequest {
    /// The service to run. The definition comes from the service's file, or from its current deployment.
    package var workload: WorkloadToApply
    /// The project that the service belongs to, or nil if no file defines the service.
    package var project: ResolvedProject?
    /// Whether a command given on the command line replaces the service's command.
    package var hasCommand: Bool = false
    /// The value of the `--host` option.
    package var host: String?
    /// Whether the `--local` option was given.
    package var isLocal: Bool = false

    /// Whether `mesh run` must run on the host that stores the service's volumes, or may come to store them. Finding that host
    /// requires the domain's state.
    package var mustRunOnDataHost: Bool { project != nil && !isLocal && !workload.dataVolumes.isEmpty }

    package init(_ workload: WorkloadToApply, of project: ResolvedProject?) {
        self.workload = workload
        self.project = project
    }
}
