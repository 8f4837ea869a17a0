// The result that a command requests from the planner, after its files have been read and its names resolved.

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
    /// Transfers this host's standalone workloads to the domain.
    case share
    /// Chooses another home host for a group of new workloads, because the hosts in `refused` have rejected the group.
    case rehome(WorkloadName, movable: Set<WorkloadName>, refused: Set<String>)
    /// Retries a workload that failed to start, if mesh blocked its volumes because the user has emptied or replaced their directories.
    case reset(WorkloadStartWait)
    /// Starts the services that were stopped or have crashed. A job that has exited runs again only if it is in `named`.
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
    /// Whether to wait until each program is healthy. In a domain, mesh's own commands always do.
    package var awaitsHealth: Bool = false
    /// Whether to follow docker compose's rules: finished jobs run again, and a start succeeds as soon as the program has been
    /// executed.
    package var followsCompose: Bool = false
    /// If set, `down` also stops the one-off runs (`mesh run`) in this namespace.
    package var endsRunsIn: String?
    /// The directory of the compose file that the command has read, for `DeployedFileRefresher`.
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

/// The workloads of one command's files, with their images and the roles of their mounts.
package struct ResolvedProject {
    package var workloads: [WorkloadToApply]
    /// The existing bind mounts that now lie inside another bind mount. Maps each inner mount's volume to the path of the
    /// enclosing mount.
    package var absorbed: [String: String] = [:]
    /// The project's deployed services that are no longer in its files.
    package var departed: [WorkloadName] = []
    /// The project's services that may still be defined in a file that this command didn't read.
    package var ofOtherFiles: Set<WorkloadName> = []
    /// Workloads of other projects that share a network with this one.
    package var neighbours: [WorkloadName] = []
    /// The directories inside the project that docker would create for each workload's bind mounts.
    package var bindDirectories: [WorkloadName: [String]] = [:]
    package var hasAlerts: Bool = false
    /// Whether the files were received over ssh, and are still in the staging directory.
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
    /// Whether existing workloads keep their specs, apart from the number of instances.
    package var keepsExisting: Bool = false
    /// If false, new and changed workloads stay stopped.
    package var starts: Bool = true
    /// Whether a workload may start without dependencies that are neither selected nor running.
    package var ignoresMissingNeeds: Bool = false
    /// Maps each workload to some of its dependencies. The workload is restarted when one of these is replaced.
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
    /// The service as defined by its file or by its deployment order.
    package var workload: WorkloadToApply
    /// The project that the service belongs to, or nil if no file defines the service.
    package var project: ResolvedProject?
    /// Whether a command given on the command line replaces the service's command.
    package var hasCommand: Bool = false
    /// The value of the `--host` option.
    package var host: String?
    /// Whether the `--local` option was given.
    package var isLocal: Bool = false

    /// Whether the run must take place on the host that has, or may get, its volumes. Finding that host requires the domain's state.
    package var mustRunOnDataHost: Bool { project != nil && !isLocal && !workload.dataVolumes.isEmpty }

    package init(_ workload: WorkloadToApply, of project: ResolvedProject?) {
        self.workload = workload
        self.project = project
    }
}
