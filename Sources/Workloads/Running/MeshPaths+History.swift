// Where a host keeps the history of its domain, and its alerts.

extension MeshPaths {
    package var historyFolder: String { state + "/history" }
    /// A file for each page of this host's journal.
    package var ownHistoryFolder: String { historyFolder + "/own" }
    /// A folder for each other host, with its pages as they came.
    package var otherHistoriesFolder: String { historyFolder + "/hosts" }
    /// Launchers add a line for each refused call, and the runner takes the file: milliseconds since 1970, workload, text.
    package var refusedCallsFile: String { historyFolder + "/refused" }
    package var alertsFolder: String { state + "/alerts" }
    /// With the addresses and passwords of the receivers.
    package var alertSettingsFile: String { alertsFolder + "/settings" }
    package var alertStatusFile: String { alertsFolder + "/status" }
}
