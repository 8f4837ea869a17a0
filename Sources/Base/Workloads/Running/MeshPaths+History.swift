// The paths at which a host stores its domain's event history and its alerts.

extension MeshPaths {
    package var historyDirectory: String { state + "/history" }
    /// The directory with one file per page of this host's journal.
    package var ownHistoryDirectory: String { historyDirectory + "/own" }
    /// The directory with one subdirectory per other host, which holds that host's journal pages as received.
    package var otherHistoriesDirectory: String { historyDirectory + "/hosts" }
    /// The file to which the launchers of managed workloads append refused calls, at a limited rate, and which the runner
    /// consumes. A line has the milliseconds since 1970, the workload and a text.
    package var refusedCallsFile: String { historyDirectory + "/refused" }
    package var alertsDirectory: String { state + "/alerts" }
    /// The file with the alert settings, including the receivers' addresses and passwords.
    package var alertSettingsFile: String { alertsDirectory + "/settings" }
    package var alertStatusFile: String { alertsDirectory + "/status" }
}
