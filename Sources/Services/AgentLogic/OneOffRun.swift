import Identity

/// A program that `mesh run` has started, and that still runs.
package struct OneOffRun: Hashable, Sendable {
    package let workload: WorkloadName
    /// 64 hexadecimal digits, as a container's id has.
    package let id: String
    /// The named volumes that the program mounts, as `NAMESPACE/NAME`.
    package var volumes: [String] = []
    package var image: String = ""
    /// In seconds since 1970.
    package var startedAt: Int = 0
    /// Nil for this host.
    package var host: String?

    package init(workload: WorkloadName, id: String) {
        self.workload = workload
        self.id = id
    }
}

/// The one-off runs of a project on all hosts.
package struct OneOffRuns {
    package var all: [OneOffRun] = []
    /// The hosts that were asked, and haven't answered.
    package var silentHosts: Set<String> = []

    package init() {}
}
