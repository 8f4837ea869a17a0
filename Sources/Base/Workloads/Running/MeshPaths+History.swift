// Where a host keeps the history of its domain, and its alerts.

extension MeshPaths {
    package var historyDirectory: String { state + "/history" }
    /// A file for each page of this host's journal.
    package var ownHistoryDirectory: String { historyDirectory + "/own" }
    /// A directory for each other host, with its pages as they came.
    package var otherHistoriesDirectory: String { historyDirectory + "/hosts" }
    /// Launchers add a line for each refused call, and the runner takes the file: milliseconds since 1970, workload, text.
    package var refusedCallsFile: String { historyDirectory + "/refused" }
    package var alertsDirectory: String { state + "/alerts" }
    /// With the addresses and passwords of the receivers.
    package var alertSettingsFile: String { alertsDirectory + "/settings" }
    package var alertStatusFile: String { alertsDirectory + "/status" }
}
