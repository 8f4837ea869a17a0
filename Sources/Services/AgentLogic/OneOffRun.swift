import Identity

/// A program that `mesh run` has started, and that still runs.
package struct OneOffRun: Hashable, Sendable {
    package let workload: WorkloadName
    /// The run's ID: 64 hexadecimal digits, like a container ID.
    package let id: String
    /// The named volumes that the program mounts, as `NAMESPACE/NAME`.
    package var volumes: [String] = []
    package var image: String = ""
    /// The start time, in seconds since 1970.
    package var startedAt: Int = 0
    /// The host on which the program runs; nil for this host.
    package var host: String?

    package init(workload: WorkloadName, id: String) {
        self.workload = workload
        self.id = id
    }
}

/// The one-off runs of a project on all hosts.
package struct OneOffRunList {
    package var all: [OneOffRun] = []
    /// The hosts that were queried but didn't respond.
    package var silentHosts: Set<String> = []

    package init() {}
}
