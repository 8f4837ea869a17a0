// The result that a command asks for, with its files read and its names resolved.

import Applications
import Identity
import Orders
import Primitives
import Workloads

package indirect enum Intent {
    /// `mesh apply` and `mesh up`.
    case apply(Project, ApplyOptions)
    /// The current orders of these workloads get newer images.
    case update([WorkloadSpec], OrderScope)
    /// This host's own workloads become the domain's.
    case share
    /// A group of new workloads needs another home, because these hosts have refused it.
    case rehome(WorkloadName, movable: Set<WorkloadName>, refused: Set<String>)
    /// A workload has failed to start, perhaps because its user has replaced its directories.
    case reset(AwaitedState)
    /// Starts the services that were stopped or have crashed. A job runs again only if it is among the `named` ones.
    case start([WorkloadName], named: Set<WorkloadName>, LifecycleOptions = LifecycleOptions())
    case change(LifecycleChange, WorkloadSelection, LifecycleOptions = LifecycleOptions())
    /// Removes those of the services that exist, and then the volumes, which are given as `NAMESPACE/NAME`.
    case down([WorkloadName], volumes: [String], LifecycleOptions = LifecycleOptions())
    /// Removes those of the services that exist, and gives up their data on all hosts.
    case discard([WorkloadName], ServiceData, LifecycleOptions)
    case run(RunIntent)
}

package enum LifecycleChange: String, Sendable, CaseIterable {
    case stop, restart, remove, rollback
}

package struct LifecycleOptions {
    /// Replaces the services' own timeouts for this command. With 0 they are killed, all at once.
    package var stopTimeout: MonotonicTime.Duration?
    /// Whether a program counts only once it is healthy. Under mesh's own rules a domain waits for that in any case.
    package var awaitsHealth: Bool = false
    /// docker compose's rules: jobs that have ended run again, and a start has succeeded once the program was executed.
    package var followsCompose: Bool = false
    /// The namespace whose one-off runs a `down` ends too.
    package var endsRunsIn: String?
    /// The directory of the compose file that the command has read, for `EditedFiles`.
    package var checkout: String?

    package init() {}
}

package struct WorkloadSelection {
    /// The workloads of each argument. A file or a pattern may stand for several.
    package var groups: [[WorkloadName]]
    /// Arguments such as `shop/web.2`.
    package var instances: [Slot] = []
    /// If set, only the orders of this scope change.
    package var scope: OrderScope?

    package init(groups: [[WorkloadName]]) { self.groups = groups }

    package init(_ names: [WorkloadName], in scope: OrderScope? = nil) {
        groups = names.map { [$0] }
        self.scope = scope
    }
}

/// The workloads of one command's files, with their images and the roles of their mounts.
package struct Project {
    package var workloads: [AppliedWorkload]
    /// The volumes of binds that a wider bind takes in, each with the wider path.
    package var absorbed: [String: String] = [:]
    /// The project's services that its files no longer name.
    package var departed: [WorkloadName] = []
    /// The project's services that another file may still define.
    package var ofOtherFiles: Set<WorkloadName> = []
    /// Workloads of other projects that share a network with this one.
    package var neighbours: [WorkloadName] = []
    /// The directories in the project that docker would create for each workload's binds.
    package var bindDirectories: [WorkloadName: [String]] = [:]
    package var hasAlerts: Bool = false
    /// Whether the files were sent by ssh, and are not in their place yet.
    package var isStaged: Bool = false
    /// Whether the files were sent by ssh.
    package var isReceived: Bool = false

    package init(_ workloads: [AppliedWorkload]) { self.workloads = workloads }
}

package struct ApplyOptions {
    /// The workloads to apply; nil for all.
    package var selection: Set<WorkloadName>?
    package var lifecycle = LifecycleOptions()
    package var removesOrphans: Bool = false
    /// These get their images' files afresh, even if nothing has changed.
    package var recreated: Set<WorkloadName> = []
    /// Whether existing workloads keep their specs, apart from the number of instances.
    package var keepsExisting: Bool = false
    /// If false, new and changed workloads stay stopped.
    package var starts: Bool = true
    /// Whether a workload starts without the dependencies that aren't selected and don't run.
    package var ignoresMissingNeeds: Bool = false
    /// For each workload, the dependencies whose replacement restarts it.
    package var follows: [WorkloadName: [WorkloadName]] = [:]
    /// The command ends once these are met, too.
    package var awaitedNeeds: [Need] = []
    /// The number of hosts to invite first.
    package var invitations: Int = 0
    /// The project in docker, if its data is to be moved here first.
    package var docker: MovingProject?

    package init() {}
}

package struct RunIntent {
    /// The service as its file or its order has it.
    package var workload: AppliedWorkload
    /// The rest of the file; nil if no file has the service.
    package var project: Project?
    /// Whether a typed command replaces the service's.
    package var hasCommand: Bool = false
    /// The option `--host`.
    package var host: String?
    /// The option `--local`.
    package var isLocal: Bool = false

    /// Whether the run belongs on the host that has its volumes, or that may get them. Only the domain knows that host.
    package var followsData: Bool { project != nil && !isLocal && !workload.dataVolumes.isEmpty }

    package init(_ workload: AppliedWorkload, of project: Project?) {
        self.workload = workload
        self.project = project
    }
}
